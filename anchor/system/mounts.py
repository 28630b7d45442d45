"""Recognizes a mount point whose file system is not mounted.

It looks like an ordinary directory, but what is written there stays on this host's own disk.
"""

from __future__ import annotations

import errno
import os
import re
from pathlib import Path

FSTAB = Path("/etc/fstab")
MOUNTS = Path("/proc/self/mounts")


def check_mounted(location: Path) -> None:
    """Raise OSError if fstab(5) has a file system for this path that is not mounted."""
    try:
        absent = _mount_points(FSTAB) - _mount_points(MOUNTS)
    except OSError:
        return
    resolved = Path(os.path.realpath(location))
    for path in (resolved, *resolved.parents[:-1]):
        if path in absent:
            reason = f"{path} is in {FSTAB} but is not mounted; mount it"
            raise OSError(errno.ENODEV, reason, str(location))


def _mount_points(table: Path) -> set[Path]:
    lines = (line.split() for line in table.read_text(errors="replace").splitlines())
    return {
        Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), fields[1]))
        for fields in lines
        if len(fields) > 1 and not fields[0].startswith("#")
    }
