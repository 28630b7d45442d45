"""Tells whether a directory is on one of this host's own disks.

It never accesses another kind of file system, because a call to a hung mount cannot be interrupted.
"""

from __future__ import annotations

import re
from pathlib import Path

MOUNTS = Path("/proc/self/mounts")
_LOCAL_FILE_SYSTEMS = frozenset(
    {"bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "devtmpfs", "xfs",
     "zfs"}
)  # fmt: skip
_MAX_STEPS = 1000  # symbolic links can form a loop


def is_on_local_disk(directory: str) -> bool:
    """Return True only if the directory exists and is certainly local (Linux)."""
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
