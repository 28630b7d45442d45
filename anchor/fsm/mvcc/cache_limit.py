"""Sizes a reader's cache of decoded history records.

A small cache suits a reader that passes each record once. But the values that a range deletion
removed are all in its record, so a reader of the earlier puts returns to that record for each of
them. It may be larger than the whole cache, and there may be several.
"""

from __future__ import annotations

from collections import deque

LARGE_RECORD_BYTES = 64 << 10
"""A smaller history record is cheap to load and decode again."""

MAX_GROWN_BYTES = 128 << 20
_REMEMBERED_RECORDS = 32


class CacheLimit:
    """A size limit that grows by each large record that is decoded again soon after an eviction."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self._decoded: deque[int] = deque(maxlen=_REMEMBERED_RECORDS)

    def note_miss(self, last_revision: int, size_bytes: int) -> None:
        """Note that a record was not cached, and takes ``size_bytes`` when decoded."""
        if size_bytes >= LARGE_RECORD_BYTES:
            if last_revision in self._decoded:
                self.size_bytes = min(self.size_bytes + size_bytes, MAX_GROWN_BYTES)
            self._decoded.append(last_revision)
