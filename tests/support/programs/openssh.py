"""Fetches OpenSSH and ``sudo``, for machines that an administrator manages remotely."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.programs.debian import require_packages

if TYPE_CHECKING:
    from pathlib import Path


def unpack() -> Path:
    """Return a directory to copy over a machine's ``/``, because the programs have fixed paths."""
    libraries = "libwrap0", "libnsl2"
    return require_packages("bookworm", "openssh-server", "openssh-client", "sudo", *libraries)
