"""Lets an iteration skip the deleted keys that an earlier one has already stepped over.

RocksDB steps over each deleted key until a compaction drops it. The deletion of a prefix proceeds
in pages, and each page starts at the prefix, so its cost would grow with the square of the keys.
The same holds for a queue's consumer, which asks for the first key again and again.

A slow seek proves that no key lies between its start and the key that it finds. That stays true
until a key is written there, so every write shortens the ranges that it touches.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rocksdict import RdictIter

SLOW_SEEK_SECONDS = 0.001
MAX_RANGES = 8
UNUSED_SECONDS = 10.0  # after which the ranges are dropped, so that writes no longer pay for them


class EmptyRanges:
    """The ranges of one state that have no key. Calls must not overlap."""

    def __init__(self) -> None:
        self._ends: dict[bytes, bytes] = {}  # by their starts, in the order of their last use
        self._used_at = 0.0

    def seek(self, iterator: RdictIter, start: bytes) -> None:
        """Move to the first key from ``start`` on. The iterator must be newer than all writes."""
        known_end, began = self._ends.pop(start, None), monotonic()
        iterator.seek(known_end or start)
        now = monotonic()
        if (known_end or now - began > SLOW_SEEK_SECONDS) and (end := iterator.key() or known_end):
            self._ends[start], self._used_at = end, now
            if len(self._ends) > MAX_RANGES:
                del self._ends[next(iter(self._ends))]

    def note_write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """End each range at the first key that these changes put into it."""
        if self._ends and monotonic() - self._used_at > UNUSED_SECONDS:
            self._ends.clear()
        for start, end in self._ends.items():
            inside = (key for key in changes if start <= key < end and changes[key] is not None)
            self._ends[start] = min(inside, default=end)
