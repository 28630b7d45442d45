"""Measures the fsync latency of a disk."""

from __future__ import annotations

import math
import tempfile
import time
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import gevent

from anchor.system import fsync

if TYPE_CHECKING:
    from pathlib import Path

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
