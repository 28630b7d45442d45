"""Recognizes a mount point whose file system is not mounted.

It looks like an empty directory. A record in it would be on one host's own disk.
"""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from pathlib import Path

from anchor.node.witness.stores.interface import WitnessError
from anchor.system import shared_directory
from anchor.system.fsync import sync_directory

FSTAB = Path("/etc/fstab")
MOUNTS = Path("/proc/self/mounts")


def check_mounted(location: Path) -> None:
    """Raise WitnessError if fstab(5) has a file system for this path that is not mounted."""
    try:
        absent = _mount_points(FSTAB) - _mount_points(MOUNTS)
    except OSError:
        return
    resolved = Path(os.path.realpath(location))
    for path in (resolved, *resolved.parents[:-1]):
        if path in absent:
            raise WitnessError(f"{path} is in {FSTAB} but is not mounted; mount it")


def make_directory(location: Path) -> None:
    """Create the last component of the path, unless its parent may be an unused mount point."""
    check_mounted(location)
    if location.exists():
        return
    parent = location.parent
    if not parent.exists() or not (parent.resolve().is_mount() or any(parent.iterdir())):
        state = "is empty" if parent.exists() else "does not exist"
        raise WitnessError(f"{parent} {state}; mount the shared storage, or create {location}")
    with suppress(FileExistsError):
        shared_directory.make_directory(
            location, 0o770 if parent.stat().st_mode & stat.S_IWGRP else 0o700
        )
    with suppress(OSError):  # not all network file systems support it
        sync_directory(parent)


def _mount_points(table: Path) -> set[Path]:
    lines = (line.split() for line in table.read_text(errors="replace").splitlines())
    return {
        Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), fields[1]))
        for fields in lines
        if len(fields) > 1 and not fields[0].startswith("#")
    }
