"""Reads the history for one page of a query, in short steps whose cost it adds up."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple, TypeAlias, TypeVar

from anchor.fsm.encoding.records import (
    APPLIED_KEY,
    HISTORY_PREFIX,
    TOMBSTONE_PREFIX,
    decode_applied,
)
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.mvcc.clock_runs import to_ms
from anchor.fsm.mvcc.reader import mod_revision_of
from anchor.fsm.mvcc.records import (
    decode_history_header,
    history_key,
    last_revision_of,
    times_of,
    tombstone_key,
    tombstone_prefix,
    tombstone_revision,
)
from anchor.fsm.mvcc.revocations import LiveKeys, load_revocations, purged_key
from anchor.fsm.queries.record import HistoryRecord
from anchor.fsm.queries.window import WindowCache
from anchor.fsm.transaction import prefix_end

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from anchor.fsm.attribution import Stamp
    from anchor.fsm.mvcc.revocations import ReadableStore

_T = TypeVar("_T")

Search: TypeAlias = "Generator[None, None, _T]"
"""Yields after each short step, and returns its result."""

MAX_CACHED_RECORDS, MAX_CACHE_BYTES = 32, 8 << 20
"""The limits of the cached history records. A single larger one may exceed the size limit."""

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


class KeyChange(NamedTuple):
    """A change as stored: with the record that it replaced, but not the one that it wrote."""

    is_deletion: bool
    previous: bytes | None
    stamp: Stamp


class HistorySource:
    """A store's keys and history. The store must not change while this is used.

    ``pause`` is called after each fraction of a millisecond of work, and may yield or raise. Once
    it returns True, a page that is not full ends as soon as it has made progress.
    """

    def __init__(
        self,
        store: ReadableStore,
        pause: Callable[[], bool] = bool,
        windows: WindowCache | None = None,
    ) -> None:
        self.windows = windows or WindowCache()
        self.is_overdue = False
        self.cost = 0
        self._pause, self._pause_at = pause, TURN_COST
        revocations = load_revocations(store)
        self._store = LiveKeys(store, revocations, lambda _: self.charge(RECORD_COST))
        self.unpurged_sessions = [
            (session, each.revision)
            for session, each in revocations.items()
            if not each.is_compacted
        ]
        applied = decode_applied(store.get(APPLIED_KEY) or b"")
        self.revision, self.compacted = applied.revision, applied.compacted
        self._records: list[HistoryRecord] = []
        self._changes: dict[tuple[int, bytes], KeyChange] = {}
        self._cached_bytes = self._changes_bytes = 0

    def charge(self, cost: int) -> None:
        """Account for work that was done, and pause if it is time."""
        self.cost += cost
        if self.cost >= self._pause_at:
            self._pause_at = self.cost + TURN_COST
            self.is_overdue = self._pause()

    def race(self, scan: Search[_T], chains: Search[_T]) -> _T:
        """Advance two searches in turns, and return the result of the first to finish."""
        lead = 0  # how much more than their share the chains have cost
        while True:
            search, began = scan if lead >= 0 else chains, self.cost
            try:
                while self.cost < began + TURN_COST:
                    next(search)
                    self.charge(1)
            except StopIteration as stop:
                result: _T = stop.value
                return result
            lead += (self.cost - began) * (-CHAIN_SHARE if search is scan else 1)

    # ----------------------------------------------------------------- the store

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
        count, has_more = 1, True
        while has_more:
            batch, size_bytes, has_more = [], 0, False
            count = min(2 * count, MAX_BATCH_RECORDS)  # Many iterations end after a few records.
            for item in self._store.iterate(prefix, start):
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
        heads: list[bytes] = []
        while found := self.first(TOMBSTONE_PREFIX, prefix_end(heads[-1]) if heads else b""):
            heads.append(found[0][:_TOMBSTONE_HEAD_BYTES])
        return heads

    # ----------------------------------------------------------------- history records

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

    def record_of(self, revision: int) -> HistoryRecord:
        """Return the history record that has a revision. Raises MalformedStateError."""
        records = self._records
        for record in reversed(records):
            if record.first <= revision <= record.last:
                return record
        found = self.first(HISTORY_PREFIX, history_key(revision))
        if found is None:
            raise MalformedStateError(f"the change of revision {revision} is missing")
        record = self.decode(*found)
        self._cached_bytes += record.size_bytes
        while records and (
            self._cached_bytes > MAX_CACHE_BYTES or len(records) == MAX_CACHED_RECORDS
        ):
            self._cached_bytes -= records.pop(0).size_bytes
        records.append(record)
        return record

    # ----------------------------------------------------------------- the chain of a key

    def change(self, stored_key: bytes, revision: int) -> KeyChange:
        """Return a key's change at a revision. Raises MalformedStateError."""
        if known := self._changes.get((revision, stored_key)):
            return known
        record = self.record_of(revision)
        if record.session:
            is_deletion, previous = True, self.get(purged_key(revision, stored_key))
            if previous is None:
                raise MalformedStateError(f"a change of revision {revision} is missing")
        else:
            is_deletion, previous = record.change(stored_key, revision)
        change = KeyChange(is_deletion, previous, record.stamp(revision, previous))
        size_bytes = _CHANGE_BYTES + len(previous or b"") + len(change.stamp.message)
        if self._changes_bytes + size_bytes <= MAX_KEPT_CHANGES_BYTES:
            self._changes_bytes += size_bytes
            self._changes[revision, stored_key] = change
        self.charge(CHANGE_COST)
        return change

    def last_change(self, stored_key: bytes) -> int:
        """Return the revision of a key's last change, or 0 if none is retained."""
        return self._written_at(stored_key, self.get(stored_key), self.revision + 1)

    def change_before(self, stored_key: bytes, revision: int) -> int:
        """Return the revision of the change that precedes a key's change, or 0 as above."""
        return self._written_at(stored_key, self.change(stored_key, revision).previous, revision)

    def _written_at(self, stored_key: bytes, record: bytes | None, before: int) -> int:
        if record is not None:
            return mod_revision_of(record)
        found = self.first(tombstone_prefix(stored_key), tombstone_key(stored_key, before - 1))
        return 0 if found is None else tombstone_revision(found[0])
