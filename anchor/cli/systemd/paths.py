"""The service's installation paths. ``SETTINGS_FILE`` is in :mod:`anchor.cli.config.options`."""

from __future__ import annotations

from pathlib import Path

NAME = "anchor"
"""The name of the service and of its user."""

PROGRAM = Path("/usr/local/bin/anchor.pyz")
UNIT = Path("/etc/systemd/system/anchor.service")
CERTIFICATE_DIRECTORY = Path("/etc/anchor/secure")
DATA_DIRECTORY = Path("/var/lib/anchor/data")
AWS_FILE = Path("/etc/anchor/aws.env")
REPLACE_FILE = Path("/run/anchor-replace.env")
STATE = Path("/var/lib/anchor")
CACHE = Path("/var/cache/anchor")
"""systemd creates STATE and CACHE for the service user."""

HIDDEN = (Path("/home"), Path("/root"), Path("/run/user"), Path("/tmp"), Path("/var/tmp"))  # noqa: S108 - nothing is written there
"""Directories that the unit hides from the service (ProtectHome, PrivateTmp)."""

SYSTEM = (Path("/usr"), Path("/boot"), Path("/efi"), Path("/etc"))
"""Directories that are read-only even with ProtectSystem=full."""


def is_system_path(path: Path) -> bool:
    """Return whether the service can write to the path only if the unit names it."""
    return any(map(path.resolve().is_relative_to, SYSTEM))


def is_hidden(path: Path) -> bool:
    """Return whether the path is inaccessible to the service."""
    return any(path.is_relative_to(directory) for directory in HIDDEN)


def tree_without_links(directory: Path) -> list[Path]:
    """Return a directory and its contents. Links are omitted, because they could lead anywhere."""
    return [directory, *(path for path in directory.rglob("*") if not path.is_symlink())]
