"""The keys that a query selects, and how to find them whether or not they still exist."""

from __future__ import annotations

from bisect import bisect_right
from heapq import merge
from itertools import groupby, repeat, takewhile
from operator import itemgetter
from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import KEY_PREFIX
from anchor.fsm.mvcc.key_counts import END_OF_KEYS
from anchor.fsm.mvcc.reader import mod_revision_of
from anchor.fsm.mvcc.records import tombstone_revision, tombstoned_key
from anchor.fsm.mvcc.revocations import attached_keys
from anchor.fsm.transaction import prefix_end

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.fsm.queries.record import HistoryRecord
    from anchor.fsm.queries.source import HistorySource
    from anchor.fsm.queries.window import Position
    from anchor.fsm.transaction import KeyRange

_MAX_SEARCHED_BYTES = 8 << 10  # In a larger record, it is faster to search only the keys.
_REVISION_BYTES = 8


class Selection:
    """The stored keys of some key ranges, which are in order and do not overlap."""

    def __init__(self, key_ranges: Sequence[KeyRange]) -> None:
        self._ranges = [
            (KEY_PREFIX + start, END_OF_KEYS if end is None else KEY_PREFIX + end)
            for start, end in key_ranges
        ]
        self._bounds = [bound for stored_range in self._ranges for bound in stored_range]
        bounds = self._bounds or [KEY_PREFIX, KEY_PREFIX]
        self._prefix = _shared_prefix(bounds[0], bounds[-1])

    def may_be_in(self, record: bytes) -> bool:
        """Return False if a history record certainly lists none of the keys."""
        return len(record) > _MAX_SEARCHED_BYTES or self._prefix in record

    def changes_in(self, record: HistoryRecord, first: int, last: int) -> Iterator[list[Position]]:
        """Yield a record's changes of the keys in a range of revisions, a few at a time."""
        bounds = self._bounds
        for step in record.steps(first, last, self._prefix):
            yield [change for change in step if bisect_right(bounds, change[1]) % 2]

    def last_changes(self, source: HistorySource, start: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield the present and the deleted keys from ``start`` on, with their last revisions."""
        for first, end in self._ranges_from(start):
            streams = [_deleted_keys(source, head, first, end) for head in source.tombstone_heads]
            streams.append(_present_keys(source, first, end))
            for session, revision in source.unpurged_sessions:
                keys = _attached_keys(source, session, first, end)
                streams.append(zip(keys, repeat(revision)))
            for stored_key, changes in groupby(merge(*streams), itemgetter(0)):
                yield stored_key, max(changes)[1]

    def attached_to(self, source: HistorySource, session: bytes, start: bytes) -> Iterator[bytes]:
        """Yield the keys from ``start`` on that the end of a large session has deleted."""
        for first, end in self._ranges_from(start):
            yield from _attached_keys(source, session, first, end)

    def _ranges_from(self, start: bytes) -> list[tuple[bytes, bytes]]:
        return [(max(first, start), end) for first, end in self._ranges if start < end]


def _shared_prefix(start: bytes, end: bytes) -> bytes:
    """Return the longest prefix of ``start`` that all keys up to ``end`` have."""
    longest = range(len(start), len(KEY_PREFIX) - 1, -1)
    return next(start[:size] for size in longest if end <= prefix_end(start[:size]))


def _present_keys(source: HistorySource, start: bytes, end: bytes) -> Iterator[tuple[bytes, int]]:
    for stored_key, record in source.iterate(_shared_prefix(start, end), start):
        if stored_key >= end:
            return
        yield stored_key, mod_revision_of(record)


def _deleted_keys(
    source: HistorySource, head: bytes, start: bytes, end: bytes
) -> Iterator[tuple[bytes, int]]:
    """Yield the deleted keys of one length, whose tombstones begin with ``head``."""
    prefix, position = head + _shared_prefix(start, end), head + start
    while (found := source.first(prefix, position)) is not None:
        tombstones = found[0][:-_REVISION_BYTES]
        stored_key = tombstoned_key(tombstones)
        if stored_key >= end:
            return
        if stored_key >= start:  # A shorter key sorts after ``start`` with its revision appended.
            yield stored_key, tombstone_revision(found[0])
        position = prefix_end(tombstones)


def _attached_keys(
    source: HistorySource, session: bytes, start: bytes, end: bytes
) -> Iterator[bytes]:
    return takewhile(end.__gt__, attached_keys(source, session, _shared_prefix(start, end), start))
