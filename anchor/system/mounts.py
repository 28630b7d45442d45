"""Finds out from the mount tables whether a path is mounted, and whether it is on a local disk.

A mount point without its file system looks like an ordinary directory, but what is written there
stays on this host's own disk.
"""

from __future__ import annotations

import errno
import os
import re
from pathlib import Path

FSTAB = Path("/etc/fstab")
MOUNTS = Path("/proc/self/mounts")
_LOCAL_FILE_SYSTEMS = frozenset(
    {"bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "devtmpfs", "xfs",
     "zfs"}
)  # fmt: skip
_MAX_STEPS = 1000  # symbolic links can form a loop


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


def is_on_local_disk(directory: str) -> bool:
    """Return True only if the directory exists and is certainly local (Linux).

    No other kind of file system is accessed, because a call to a hung mount cannot be interrupted.
    """
    try:
        others = _other_mount_points()
        current, remaining = Path("/"), list(Path(directory).parts)
        for _ in range(_MAX_STEPS):
            if not remaining:
                return current.is_dir()
            name = remaining.pop(0)
            path = current.parent if name == ".." else current / name
            if path in others:
                return False
            if path.is_symlink():
                remaining[:0] = path.readlink().parts
            else:
                current = path
    except OSError:
        pass
    return False


def _other_mount_points() -> set[Path]:
    rows = (line.split() for line in MOUNTS.read_text(errors="replace").splitlines())
    kinds = {row[1]: row[2] for row in rows}  # a later mount hides an earlier one
    return {
        Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), point))
        for point, kind in kinds.items()
        if kind not in _LOCAL_FILE_SYSTEMS
    }
