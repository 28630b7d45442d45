"""Measures the fsync latency of a disk, and finds out whether a path is on a local one."""

from __future__ import annotations

import math
import re
import tempfile
import time
from itertools import pairwise
from pathlib import Path
from typing import Any

import gevent

from anchor.system import fsync

SYNCS = 5
WAIT_SECONDS = 1.5  # a report does not wait longer for a slow disk
REUSE_SECONDS = 0.5  # limits the syncs that callers can cause
_BLOCK = bytes(4096)


class DiskProbe:
    """Appends to an unnamed file in the data directory. At most one measurement runs at a time."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._running: Any = None  # the result of the native thread
        self._marks: list[float] = []  # the start, and the end of each sync
        self._finished_at = -math.inf

    def median_seconds(self) -> float | None:
        """Return the median latency, or None if the file cannot be written. Blocks the greenlet.

        A sync that is still running counts with its time so far.
        """
        is_idle = self._running is None or self._running.ready()
        if is_idle and time.monotonic() - self._finished_at >= REUSE_SECONDS:
            self._marks = []
            self._running = gevent.get_hub().threadpool.spawn(self._measure, self._marks)
        running, marks = self._running, self._marks
        running.wait(WAIT_SECONDS)
        times = [*marks] if running.ready() else [*marks, time.monotonic()]
        durations = sorted(end - start for start, end in pairwise(times))
        return durations[len(durations) // 2] if durations else None

    def _measure(self, marks: list[float]) -> None:
        try:
            with tempfile.TemporaryFile(dir=self._directory, buffering=0) as file:
                marks.append(time.monotonic())
                for _ in range(SYNCS):
                    file.write(_BLOCK)
                    fsync.sync(file.fileno())
                    marks.append(time.monotonic())
        except OSError:  # the disk is full, which another check reports
            marks.clear()
        self._finished_at = time.monotonic()


# Tells whether a directory is on one of this host's own disks.
#
# It never accesses another kind of file system, because a call to a hung mount cannot be
# interrupted.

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
