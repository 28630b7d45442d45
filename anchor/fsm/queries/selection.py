"""The keys that a query selects, and how to find them whether or not they still exist."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from heapq import merge
from itertools import groupby, repeat, takewhile
from operator import itemgetter
from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import HISTORY_PREFIX, KEY_PREFIX
from anchor.fsm.mvcc.key_counts import END_OF_KEYS
from anchor.fsm.mvcc.records import (
    history_key,
    last_revision_of,
    mod_revision_of,
    revoked_session,
    tombstone_revision,
    tombstoned_key,
)
from anchor.fsm.mvcc.revocations import attached_keys, purged_key
from anchor.fsm.store import ITEM_KEY
from anchor.fsm.transaction import prefix_end

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from anchor.fsm.queries.source import HistoryRecord, HistorySource, Search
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
        self.has_all_keys = self._bounds == [KEY_PREFIX, END_OF_KEYS]
        bounds = self._bounds or [KEY_PREFIX, KEY_PREFIX]
        self.prefix = _shared_prefix(bounds[0], bounds[-1])

    def __contains__(self, stored_key: bytes) -> bool:
        return bisect_right(self._bounds, stored_key) % 2 == 1

    def may_be_in(self, record: bytes) -> bool:
        """Return False if a history record certainly lists none of the keys."""
        return len(record) > _MAX_SEARCHED_BYTES or self.prefix in record

    def changes_in(self, record: HistoryRecord, first: int, last: int) -> Iterator[list[Position]]:
        """Yield a record's changes of the keys in a range of revisions, a few at a time."""
        bounds = self._bounds
        for step in record.steps(first, last, self.prefix):
            yield [change for change in step if bisect_right(bounds, change[1]) % 2]

    def last_changes(self, source: HistorySource, start: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield the present and the deleted keys from ``start`` on, with their last revisions."""
        for first, end in self._ranges_from(start):
            streams = [_deleted_keys(source, head, first, end) for head in source.tombstone_heads]
            streams.append(_present_keys(source, first, end))
            for session, revision in source.unpurged_sessions:
                keys = _attached_keys(source, session, first, end)
                streams.append(zip(keys, repeat(revision)))
            for stored_key, changes in groupby(merge(*streams), itemgetter(ITEM_KEY)):
                yield stored_key, max(changes)[1]

    def changing_keys(self, source: HistorySource) -> Iterator[tuple[bytes, int]]:
        """Like ``last_changes``, in no order and with repetitions, while the store changes.

        The tombstones come last, so that a key cannot be missed because it is deleted meanwhile.
        An item with revision 0 only ends a step.
        """
        for start, end in self._ranges:
            if end == start + b"\0":
                yield start, source.last_change(start)
                continue
            for stored_key, revision in source.stored_keys(_shared_prefix(start, end), start):
                if stored_key >= end:
                    break
                yield stored_key, revision
            for head in source.read_tombstone_heads():
                yield from _deleted_keys(source, head, start, end)
                yield start, 0

    def attached_to(self, source: HistorySource, session: bytes, start: bytes) -> Iterator[bytes]:
        """Yield the keys from ``start`` on that the end of a large session has deleted."""
        for first, end in self._ranges_from(start):
            yield from _attached_keys(source, session, first, end)

    def _ranges_from(self, start: bytes) -> list[tuple[bytes, bytes]]:
        return [(max(first, start), end) for first, end in self._ranges if start < end]


def _shared_prefix(start: bytes, end: bytes) -> bytes:
    """Return the longest prefix of ``start`` that all keys up to ``end`` have."""
    sizes = range(1, len(start) + 1)  # The bounds of a watch may fill a whole request.
    return start[: bisect_left(sizes, True, key=lambda size: end > prefix_end(start[:size]))]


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


def next_changes(
    source: HistorySource, selection: Selection, revisions: dict[bytes, int], start: int
) -> dict[bytes, int]:
    """Return the first change of each key after its revision. Keys without one are omitted.

    The keys are in ``selection``, and none of those changes is before revision ``start``.

    The history stores a record with the change that replaced it, so this is a search for each key's
    next change. It returns revisions rather than records, which may be too large to hold together.
    """
    pending, found = dict(revisions), dict[bytes, int]()
    source.race(_scan(source, selection, pending, found, start), _follow(source, pending, found))
    return found


def record_before(source: HistorySource, stored_key: bytes, revision: int | None) -> bytes | None:
    """Return the record that a key's change replaced, or for None its current record."""
    return source.get(stored_key) if revision is None else source.previous(stored_key, revision)


def _follow(
    source: HistorySource, pending: dict[bytes, int], found: dict[bytes, int]
) -> Search[None]:
    for stored_key, after in [*pending.items()]:
        later, revision = 0, source.last_change(stored_key) if stored_key in pending else 0
        while revision > after and stored_key in pending:
            later, revision = revision, source.change_before(stored_key, revision)
            yield
        if pending.pop(stored_key, None) is not None and later:
            found[stored_key] = later
        yield


def _scan(
    source: HistorySource,
    selection: Selection,
    pending: dict[bytes, int],
    found: dict[bytes, int],
    start: int,
) -> Search[None]:
    for step in changes_from(source, selection, pending, start):
        for revision, stored_key in step:
            if revision > pending.get(stored_key, revision):
                found[stored_key] = revision
                del pending[stored_key]
        if not pending:
            return
        yield


def changes_from(
    source: HistorySource, selection: Selection, keys: Collection[bytes], start: int
) -> Iterator[list[Position]]:
    """Yield the changes from a revision on in short steps, at least those of ``keys``."""
    for key, stored in source.iterate(HISTORY_PREFIX, history_key(start)):
        last = last_revision_of(key)
        if revoked_session(stored):
            for stored_key in [*keys]:
                is_deleted = source.get(purged_key(last, stored_key)) is not None
                yield [(last, stored_key)] if is_deleted else []
        elif selection.may_be_in(stored):
            yield from selection.changes_in(source.decode(key, stored), start, last)
        yield []
