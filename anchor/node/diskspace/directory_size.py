"""Keeps the size of the data directory current, without blocking the node or an idle machine."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent

from anchor.storage.file_usage import measure_files

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.node.diskspace.monitor import DiskSpaceMonitor

BUSY_SECONDS, IDLE_SECONDS = 2.0, 30.0
_START_SECONDS = 0.5  # by then a new directory has its ballast
_MAX_TIME_SHARE = 1 / 500  # lengthens the interval for a directory with many files


class DirectorySize:
    """Updates ``directory_bytes`` of a monitor, more often while entries are being applied."""

    def __init__(self, path: Path, space: DiskSpaceMonitor) -> None:
        self._path = path
        self._space = space
        self._measured_at = time.monotonic() - BUSY_SECONDS + _START_SECONDS
        self._interval = BUSY_SECONDS
        self._applied_index = -1

    def is_due(self, applied_index: int) -> bool:
        """Return whether to call ``measure`` now. Nothing is due again until that has finished."""
        is_idle = applied_index == self._applied_index
        interval = max(self._interval, IDLE_SECONDS if is_idle else BUSY_SECONDS)
        if time.monotonic() < self._measured_at + interval:
            return False
        self._measured_at, self._applied_index = float("inf"), applied_index
        return True

    def measure(self) -> None:
        """Measure in a native thread. Blocks the greenlet."""
        self._space.directory_bytes, seconds = gevent.get_hub().threadpool.apply(self._measure)
        self._measured_at, self._interval = time.monotonic(), seconds / _MAX_TIME_SHARE

    def _measure(self) -> tuple[int, float]:
        started = time.thread_time()
        return sum(measure_files(self._path)), time.thread_time() - started
