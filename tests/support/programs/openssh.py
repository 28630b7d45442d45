"""Fetches OpenSSH and ``sudo``, for machines that an administrator manages remotely."""

from __future__ import annotations

from pathlib import Path

from tests.support.programs.debian import require_packages


def unpack() -> Path:
    """Return a directory to copy over a machine's ``/``, because the programs have fixed paths."""
    libraries = "libwrap0", "libnsl2"
    return require_packages("bookworm", "openssh-server", "openssh-client", "sudo", *libraries)
