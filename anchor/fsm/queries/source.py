"""Reads the history in short steps whose cost it adds up."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from functools import cached_property
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.attribution import Stamp
from anchor.fsm.bodies import with_value
from anchor.fsm.encoding.records import (
    APPLIED_KEY,
    HISTORY_PREFIX,
    TOMBSTONE_PREFIX,
    applied_or_initial,
    expiry_of,
    session_of,
)
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.mvcc.cache_limit import CacheLimit
from anchor.fsm.mvcc.clock_runs import to_ms
from anchor.fsm.mvcc.records import (
    Stamps,
    StoredChange,
    decode_history_header,
    decode_layout,
    decode_previous,
    history_key,
    last_revision_of,
    mod_revision_of,
    revoked_session,
    stamp_trailer,
    times_of,
    tombstone_key,
    tombstone_prefix,
    tombstone_revision,
)
from anchor.fsm.mvcc.revocations import LiveKeys, load_revocations, purged_key
from anchor.fsm.queries.window import WindowCache
from anchor.fsm.transaction import prefix_end

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from anchor.fsm.mvcc.revocations import ReadableStore, Revocations


type Search[T] = Generator[None, None, T]
"""Yields after each short step, and returns its result."""

MAX_CACHED_RECORDS, MAX_CACHE_BYTES = 32, 8 << 20
"""The initial limits of the cached history records. A single record may exceed the size limit."""

MAX_KEPT_CHANGES_BYTES = 4 << 20
"""The changes that a search has read are kept up to this size, for the page to use."""

CHAIN_SHARE = 3
"""Chains get this many times the work of a scan, because queries of a few keys are interactive."""

MAX_BATCH_RECORDS, MAX_BATCH_BYTES = 256, 256 << 10
"""The most that an iteration reads ahead."""

# Costs in microseconds. Only their rough proportions matter.
SEEK_COST, RECORD_COST, BYTES_PER_COST = 15, 2, 4000
CHANGE_COST, TURN_COST = 10, 200

_CHANGE_BYTES = 500  # of the Python objects
_TOMBSTONE_HEAD_BYTES = len(tombstone_prefix(b""))


class LongSearchError(Exception):
    """A search is too long for a caller that cannot yield."""


class KeyChange(NamedTuple):
    """A change as stored: with the record that it replaced, but not the one that it wrote.

    That record may be a Stub: see ``HistorySource.previous``.
    """

    is_deletion: bool
    previous: bytes | None
    stamp: Stamp


class _Meter:
    """Adds up a query's cost. Cached records refer to it, and so form no reference cycle."""

    def __init__(self, pause: Callable[[], bool]) -> None:
        self.is_overdue = False
        self.cost = 0
        self._pause, self._pause_at = pause, TURN_COST

    def charge(self, cost: int) -> None:
        """Account for work that was done, and pause if it is time."""
        self.cost += cost
        if self.cost >= self._pause_at:
            self._pause_at = self.cost + TURN_COST
            self.is_overdue = self._pause()


class HistorySource:
    """A store's keys and history.

    ``pause`` is called after each fraction of a millisecond of work, and may yield or raise. Once
    it returns True, a page that is not full ends as soon as it has made progress.

    The store must not change during a query. Only ``old_records`` and ``catch_up`` can follow the
    store of a state machine, which then passes the ``revocations`` that it keeps current.
    """

    def __init__(
        self,
        store: ReadableStore,
        pause: Callable[[], bool] = bool,
        windows: WindowCache | None = None,
        revocations: Revocations | None = None,
    ) -> None:
        self.windows = windows or WindowCache()
        self._meter = meter = _Meter(pause)
        self.charge = meter.charge
        revocations = load_revocations(store) if revocations is None else revocations
        self._stored, self._revocations = store, revocations
        self._store = LiveKeys(store, revocations, lambda _: meter.charge(RECORD_COST))
        self.unpurged_sessions = [
            (session, each.revision)
            for session, each in revocations.items()
            if not each.is_compacted
        ]
        applied = applied_or_initial(store.get(APPLIED_KEY))
        self.revision, self.compacted = applied.revision, applied.compacted
        self._records: list[HistoryRecord] = []
        self._limit = CacheLimit(MAX_CACHE_BYTES)
        self._changes: dict[tuple[int, bytes], KeyChange] = {}
        self._cached_bytes = self._changes_bytes = 0

    @property
    def cost(self) -> int:
        """The sum of all charges."""
        return self._meter.cost

    @property
    def is_overdue(self) -> bool:
        """Whether the last pause has asked for the end of the page."""
        return self._meter.is_overdue

    def finish[T](self, search: Search[T], max_cost: float = math.inf) -> T:
        """Return the result of a search. Raises LongSearchError once it exceeds ``max_cost``."""
        max_cost += self.cost
        try:
            while self._meter.cost <= max_cost:
                next(search)
                self.charge(1)
        except StopIteration as stop:
            result: T = stop.value
            return result
        raise LongSearchError

    def race[T](self, scan: Search[T], chains: Search[T]) -> T:
        """Advance two searches in turns, and return the result of the first to finish."""
        return self.finish(self.take_turns(scan, chains))

    def take_turns[T](self, scan: Search[T], chains: Search[T], lead: int = 0) -> Search[T]:
        """Like ``race``, as a search. ``lead`` is what the chains have cost beyond their share."""
        while True:
            search, began = scan if lead >= 0 else chains, self.cost
            try:
                while self._meter.cost < began + TURN_COST:
                    next(search)
                    self.charge(1)
            except StopIteration as stop:
                result: T = stop.value
                return result
            lead += (self.cost - began) * (-CHAIN_SHARE if search is scan else 1)
            yield

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None."""
        record = self._store.get(key)
        self.charge(SEEK_COST + len(record or b"") // BYTES_PER_COST)
        return record

    def first(self, prefix: bytes, start: bytes) -> tuple[bytes, bytes] | None:
        """Return the first key with ``prefix`` from ``start`` on and its record, or None."""
        found = next(self._store.iterate(prefix, start), None)
        self.charge(SEEK_COST + (len(found[1]) // BYTES_PER_COST if found else 0))
        return found

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on. Other reads may intervene."""
        return self._in_batches(self._store, prefix, start)

    def stored_keys(self, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield the present and the unpurged keys, with the revisions of their last changes."""
        for stored_key, record in self._in_batches(self._stored, prefix, start):
            if session_of(record) in self._revocations:  # The key may have left it meanwhile.
                yield stored_key, self.last_change(stored_key)
            else:
                yield stored_key, mod_revision_of(record)

    def _in_batches(
        self, store: ReadableStore, prefix: bytes, start: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        count, has_more = 1, True
        while has_more:
            batch, size_bytes, has_more = [], 0, False
            count = min(2 * count, MAX_BATCH_RECORDS)  # Many iterations end after a few records.
            for item in store.iterate(prefix, start):
                batch.append(item)
                size_bytes += len(item[0]) + len(item[1])
                if len(batch) == count or size_bytes >= MAX_BATCH_BYTES:
                    start, has_more = item[0] + b"\0", True
                    break
            self.charge(SEEK_COST + RECORD_COST * len(batch) + size_bytes // BYTES_PER_COST)
            yield from batch

    @cached_property
    def tombstone_heads(self) -> list[bytes]:
        """One prefix of tombstones for each key length, by which they sort first."""
        return [*self.read_tombstone_heads()]

    def read_tombstone_heads(self) -> Iterator[bytes]:
        """Yield the ``tombstone_heads`` of a store that may have changed."""
        start = b""
        while found := self.first(TOMBSTONE_PREFIX, start):
            head = found[0][:_TOMBSTONE_HEAD_BYTES]
            yield head
            start = prefix_end(head)

    @cached_property
    def _oldest_record(self) -> HistoryRecord | None:
        """The record of the oldest readable revision, if it is still stored."""
        found = self.first(HISTORY_PREFIX, history_key(self.compacted))
        if found is None or decode_history_header(found[1]).first_revision > self.compacted:
            return None
        return self.decode(*found)

    @property
    def is_complete(self) -> bool:
        """Whether nothing was compacted since the store was created, restored or upgraded."""
        oldest = self._oldest_record
        return self.compacted == 1 or (oldest is not None and oldest.is_empty)

    @property
    def oldest_since(self) -> int:
        """The revision after which all changes are retained.

        As for a watch, those of the oldest readable revision count while they are stored.
        """
        return self.compacted - (self._oldest_record is not None and not self.is_complete)

    def time_of(self, revision: int) -> int | None:
        """Return the Unix time in ms of a readable revision, or None if it is not known."""
        found = self.first(HISTORY_PREFIX, history_key(revision))
        if found is None or decode_history_header(found[1]).first_revision > revision:
            return None
        times = times_of(found[1])
        return None if times is None else to_ms(times.time_us)

    def decode(self, key: bytes, record: bytes) -> HistoryRecord:
        """Return the history record that an iteration has found."""
        return HistoryRecord(last_revision_of(key), record, self.charge)

    def discard_records(self) -> None:
        """Free the cached history records."""
        self._records, self._cached_bytes, self._limit = [], 0, CacheLimit(MAX_CACHE_BYTES)

    def has_revision(self, revision: int) -> bool:
        """Return whether the changes of a revision are stored."""
        found = self.first(HISTORY_PREFIX, history_key(revision))
        return found is not None and decode_history_header(found[1]).first_revision <= revision

    def stored_record(self, revision: int) -> tuple[bytes, bytes]:
        """Return the key and the bytes of ``record_of``."""
        found = self.first(HISTORY_PREFIX, history_key(revision))
        if found is None:
            raise MalformedStateError(f"the change of revision {revision} is missing")
        return found

    def changes_at(self, revision: int) -> Iterator[StoredChange]:
        """Yield the changes that a stored revision lists, in order."""
        for step in self.record_of(revision).changes(revision, revision, b""):
            yield from step

    def record_of(self, revision: int) -> HistoryRecord:
        """Return the history record that has a revision. Raises MalformedStateError."""
        records = self._records
        for record in reversed(records):
            if record.first <= revision <= record.last:
                return record
        record = self.decode(*self.stored_record(revision))
        self._cached_bytes += record.size_bytes
        self._limit.note_miss(record.last, record.size_bytes)
        while records and (
            self._cached_bytes > self._limit.size_bytes or len(records) == MAX_CACHED_RECORDS
        ):
            self._cached_bytes -= records.pop(0).size_bytes
        records.append(record)
        return record

    def stored_change(self, stored_key: bytes, revision: int) -> tuple[bool, bytes | None]:
        """Return the first two fields of ``change``, without keeping them."""
        if known := self._changes.get((revision, stored_key)):
            return known.is_deletion, known.previous
        self.charge(CHANGE_COST)
        record = self.record_of(revision)
        if not record.session:
            return record.change(stored_key, revision)
        previous = self.get(purged_key(revision, stored_key))
        if previous is None:
            raise MalformedStateError(f"a change of revision {revision} is missing")
        return True, previous

    def change(self, stored_key: bytes, revision: int) -> KeyChange:
        """Return a key's change at a revision. Raises MalformedStateError."""
        if known := self._changes.get((revision, stored_key)):
            return known
        is_deletion, previous = self.stored_change(stored_key, revision)
        stamp = self.record_of(revision).stamp(revision, previous)
        change = KeyChange(is_deletion, previous, stamp)
        size_bytes = _CHANGE_BYTES + len(previous or b"") + len(change.stamp.message)
        if self._changes_bytes + size_bytes <= MAX_KEPT_CHANGES_BYTES:
            self._changes_bytes += size_bytes
            self._changes[revision, stored_key] = change
        return change

    def previous(self, stored_key: bytes, revision: int) -> bytes | None:
        """Return the whole record that a key's change replaced, or None."""
        _, previous = self.stored_change(stored_key, revision)
        return with_value(stored_key, previous, self.get)

    def last_change(self, stored_key: bytes) -> int:
        """Return the revision of a key's last change, or 0 if none is retained."""
        return self.written_at(stored_key, self.get(stored_key))

    def change_before(self, stored_key: bytes, revision: int) -> int:
        """Return the revision of the change that precedes a key's change, or 0 as above."""
        return self.written_at(stored_key, self.change(stored_key, revision).previous, revision)

    def written_at(self, stored_key: bytes, record: bytes | None, before: int = 2**64) -> int:
        """Return the revision that wrote a record or, for None, the last deletion or else 0."""
        if record is not None:
            return mod_revision_of(record)
        found = self.first(tombstone_prefix(stored_key), tombstone_key(stored_key, before - 1))
        return 0 if found is None else tombstone_revision(found[0])


STEP_CHANGES = 200
"""How many changes are decoded in one step."""

_INDEXED_CHANGE_BYTES = 50  # of the Python objects that may be created for a change
_DECODE_COST, _SUMMED_PER_COST = 4, 40  # in the microseconds of ``HistorySource.charge``


class HistoryRecord:
    """The changes from revision ``first`` to ``last``. ``charge`` receives the cost of each step.

    If the record is the end of a large session, it has that ``session`` and lists no changes.

    A chain reads one change of each record that it visits, and a record may have 100,000, so
    nothing is decoded in advance.
    """

    def __init__(self, last: int, record: bytes, charge: Callable[[int], None]) -> None:
        self._record, self._charge = record, charge
        self.last, self.session = last, revoked_session(record)
        layout = decode_layout(record)
        self.first, self._keys_at, self._key_sizes, self._previous_sizes, self._offsets = layout
        count = len(self._offsets)
        self.is_empty = not count and not self.session
        self.size_bytes = len(record) + _INDEXED_CHANGE_BYTES * count
        self._keys_end = self._keys_at + sum(self._key_sizes)
        self._previous_starts = [self._keys_end]  # of every ``STEP_CHANGES``-th change
        self._indexes: dict[int, dict[bytes, int]] = {}  # of revisions whose keys are not sorted
        # The change after the one that was read last, which a listing or a watcher reads next.
        self._next_index, self._next_start = 0, self._keys_end
        self._stamps: Stamps | None = None
        charge(_DECODE_COST + 2 * count // _SUMMED_PER_COST)

    @cached_property
    def _key_starts(self) -> list[int]:
        self._charge(2 * len(self._offsets) // _SUMMED_PER_COST)
        return [*accumulate(self._key_sizes, initial=self._keys_at)]

    def _key(self, index: int) -> bytes:
        return self._record[self._key_starts[index] : self._key_starts[index + 1]]

    def _span(self, first: int, last: int) -> range:
        """Return the indexes of the changes from one revision to another."""
        start = bisect_left(self._offsets, 2 * (first - self.first))
        return range(start, bisect_left(self._offsets, 2 * (last + 1 - self.first), start))

    def steps(self, first: int, last: int, prefix: bytes) -> Iterator[list[tuple[int, bytes]]]:
        """Yield the revisions and stored keys of the changes in a range, a few at a time.

        Those whose keys do not begin with ``prefix`` may be omitted.
        """
        record, offsets, base = self._record, self._offsets, self.first
        for step in self._step_indexes(first, last, prefix):
            starts = self._key_starts
            yield [(base + offsets[at] // 2, record[starts[at] : starts[at + 1]]) for at in step]

    def changes(self, first: int, last: int, prefix: bytes) -> Iterator[list[StoredChange]]:
        """Like ``steps``, with the whole changes."""
        offsets, base, key, previous = self._offsets, self.first, self._key, self._previous
        for step in self._step_indexes(first, last, prefix):
            self._charge(2 * len(step))
            yield [
                StoredChange(base + offsets[at] // 2, key(at), offsets[at] % 2 == 1, previous(at))
                for at in step
            ]

    def _step_indexes(self, first: int, last: int, prefix: bytes) -> Iterator[range | list[int]]:
        if self._record.find(prefix, self._keys_at, self._keys_end) < 0:
            return
        span = self._span(first, last)
        for begin in range(0, len(span), STEP_CHANGES):
            step = self._containing(prefix, span[begin : begin + STEP_CHANGES])
            self._charge(_DECODE_COST + len(step))
            yield step

    def _containing(self, text: bytes, step: range) -> range | list[int]:
        """Narrow down some changes to those whose keys contain a text, if they are few."""
        record, starts, found = self._record, self._key_starts, []
        start, end = starts[step.start], starts[step.stop]
        if 4 * record.count(text, start, end) > len(step):
            return step
        while (offset := record.find(text, start, end)) >= 0:
            found.append(bisect_right(starts, offset) - 1)
            start = starts[found[-1] + 1]
        return found

    def change(self, stored_key: bytes, revision: int) -> tuple[bool, bytes | None]:
        """Return whether a change deleted its key, and the key's record before it."""
        index = self._find(stored_key, revision)
        return self._offsets[index] % 2 == 1, self._previous(index)

    def _find(self, stored_key: bytes, revision: int) -> int:
        span = self._span(revision, revision)
        if len(span) == 1 and self._key_sizes[span.start] == len(stored_key):
            return span.start
        if self._next_index in span and self._key(self._next_index) == stored_key:
            return self._next_index
        index = span.start + bisect_left(span, stored_key, key=self._key)
        if index in span and self._key(index) == stored_key:  # The keys of a deletion are sorted.
            return index
        if revision not in self._indexes:
            keys = (key for step in self.steps(revision, revision, b"") for _, key in step)
            self._indexes[revision] = dict(zip(keys, span, strict=True))
        if stored_key not in self._indexes[revision]:
            raise MalformedStateError(f"a change of revision {revision} is missing")
        return self._indexes[revision][stored_key]

    def _previous(self, index: int) -> bytes | None:
        size = self._previous_sizes[index]
        if not size:
            return None
        start = self._next_start if index == self._next_index else self._previous_start(index)
        self._next_index, self._next_start = index + 1, start + size - 1
        return decode_previous(self._record[start : start + size - 1])

    def _previous_start(self, index: int) -> int:
        starts, step = self._previous_starts, index // STEP_CHANGES
        for begin in range((len(starts) - 1) * STEP_CHANGES, step * STEP_CHANGES, STEP_CHANGES):
            starts.append(starts[-1] + self._bytes_of(begin, begin + STEP_CHANGES))
        return starts[step] + self._bytes_of(step * STEP_CHANGES, index)

    def _bytes_of(self, start: int, end: int) -> int:
        """Return the size of the previous records of some changes."""
        sizes = [*self._previous_sizes[start:end]]  # each plus 1, or 0 if there is no record
        return sum(sizes) - len(sizes) + sizes.count(0)

    def stamp(self, revision: int, previous: bytes | None) -> Stamp:
        """Return the stamp of a revision, given the previous record of one of its changes."""
        if self._stamps is None:
            trailer = stamp_trailer(self._record)
            if not trailer:
                return Stamp()
            self._stamps = Stamps(trailer, self.last)
            self._charge(_DECODE_COST + len(trailer) // _SUMMED_PER_COST)
        if self._stamps.is_expiry(revision):
            return self._stamps.of_expiry(expiry_of(previous or b"").session)
        return self._stamps.of_command(revision)
