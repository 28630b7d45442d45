"""Estimates the size of the log after a given entry, to decide when to compact it."""

from __future__ import annotations

from collections import deque

_MARK_BYTES = 64 << 10

FREE_SPACE_DIVISOR = 8  # the log may use 1/N of the free space above the reserve
MIN_LOG_BYTES = 1 << 20


def max_log_bytes(spare_bytes: int) -> int:
    """Return the size limit of the log for this much free space above the reserve.

    A log that grew into the reserve would cause writes to be rejected needlessly.
    """
    return max(MIN_LOG_BYTES, spare_bytes // FREE_SPACE_DIVISOR)


class LogSizes:
    """Records the log's last index every 64 KiB, which takes a few KiB of memory in total."""

    def __init__(self) -> None:
        self._marks: deque[tuple[int, int]]  # (index, total bytes up to and including it)
        self._last_index: int
        self._total_bytes: int
        self.reset()

    def appended(self, first_index: int, last_index: int, size_bytes: int) -> None:
        """Count appended entries, which replace any existing ones from ``first_index`` on."""
        if first_index <= self._last_index:
            while len(self._marks) > 1 and self._marks[-1][0] >= first_index:
                self._marks.pop()
            self._total_bytes = self._marks[-1][1]  # too low by less than one mark interval
        self._total_bytes += size_bytes
        self._last_index = last_index
        if self._total_bytes - self._marks[-1][1] >= _MARK_BYTES:
            self._marks.append((last_index, self._total_bytes))

    def dropped(self, last_index: int) -> None:
        """Drop the marks of the entries up to ``last_index``."""
        while len(self._marks) > 1 and self._marks[1][0] <= last_index:
            self._marks.popleft()

    def reset(self) -> None:
        self._marks = deque([(0, 0)])
        self._last_index = self._total_bytes = 0

    def bytes_after(self, index: int) -> int:
        """Return the bytes after this entry, overestimated by up to one mark interval."""
        for marked_index, size_bytes in reversed(self._marks):
            if marked_index <= index:
                return self._total_bytes - size_bytes
        return self._total_bytes - self._marks[0][1]

    def first_after(self, size_bytes: int, last_index: int) -> int:
        """Return the lowest index that is at most ``size_bytes`` before ``last_index``."""
        end_bytes = self._total_bytes - self.bytes_after(last_index)
        for marked_index, marked_bytes in self._marks:
            if marked_bytes >= end_bytes - size_bytes:
                return min(marked_index, last_index)
        return last_index
