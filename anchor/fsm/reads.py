"""Reads of keys, ranges and changes, at the current or an earlier revision.

The records of a range are grouped into batches, so that later stages do no work for each key.
"""

from __future__ import annotations

import math
from itertools import chain
from typing import TYPE_CHECKING

from anchor.fsm.bodies import with_value
from anchor.fsm.encoding import records
from anchor.fsm.mvcc.key_counts import END_OF_KEYS
from anchor.fsm.mvcc.records import CHANGE_KEY, CHANGE_REVISION, mod_revision_of
from anchor.fsm.mvcc.revocations import LiveKeys, PurgeNeededError, SkipLimit, without_revoked
from anchor.fsm.mvcc.skip_index import Span
from anchor.fsm.queries.catch_up import CatchUp
from anchor.fsm.queries.old_records import record_at
from anchor.fsm.store import ITEM_KEY, ITEM_RECORD
from anchor.fsm.transaction import prefix_end
from anchor.fsm.write_buffer import merge_changes

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Sequence

    from anchor.fsm.encoding.records import KeyValue
    from anchor.fsm.mvcc.recent_changes import RecentChanges
    from anchor.fsm.mvcc.revocations import Revocation
    from anchor.fsm.queries.catch_up import Progress, SuspendedCatchUps
    from anchor.fsm.queries.quiet_spans import QuietSpans
    from anchor.fsm.queries.source import HistorySource
    from anchor.fsm.store import Items
    from anchor.fsm.transaction import KeyRange
    from anchor.fsm.write_buffer import WriteBuffer

MAX_RANGE_KEYS, MAX_RANGE_BYTES = 500, 1 << 20
"""``get_range`` reads no further batch once it has more keys or bytes than this."""

MIN_SCAN_KEYS = 100
"""A page with this limit or more is read with ``StateStore.scan``."""

MAX_FILTERED_REVISIONS = 1000
"""A watcher that is further behind reads the history, which can skip the changes of other keys."""


class KeyReader:
    """The read methods of ``StateMachine``, which keeps the attributes current.

    Recent revisions are served from memory, and older ones from the history in the store.
    """

    _store: WriteBuffer
    _live: LiveKeys  # the store without revoked keys
    _history: HistorySource
    _catch_ups: SuspendedCatchUps
    _quiet_spans: QuietSpans
    revocations: dict[bytes, Revocation]
    recent: RecentChanges
    revision: int
    compacted: int

    def get(self, key: bytes) -> KeyValue | None:
        """Return the current value and metadata of ``key``, or None. Takes a few µs."""
        record = (self._live if self.revocations else self._store).get(b"k" + key)
        return None if record is None else records.decode_value(record)

    def get_records(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the raw records of keys, for ``decode_value``. Takes 1 µs per key."""
        if self.revocations:
            return [self._live.get(b"k" + key) for key in keys]
        return self._store.get_many([b"k" + key for key in keys])

    def last_deletion(self, key: bytes, revision: int) -> int | None:
        """Return the key's last deletion at or before ``revision``; None if none is retained."""
        return self._history.written_at(b"k" + key, None, revision + 1) or None

    def get_first(self, prefix: bytes) -> bytes | None:
        """Return the first key with ``prefix``, or None. Raises PurgeNeededError."""
        live = LiveKeys(self._store, self.revocations, SkipLimit())
        found = next(live.iterate(b"k" + prefix), None)
        return None if found is None else found[ITEM_KEY][1:]

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        """Return the value of ``key`` at an uncompacted revision. A distant one may take long."""
        record = self.record_as_of(key, revision)
        return None if record is None else records.decode_value(record)

    def record_as_of(self, key: bytes, revision: int, max_cost: float = math.inf) -> bytes | None:
        """Like ``get_as_of``, but return the raw record.

        Raises LongSearchError if it takes more than about ``max_cost`` microseconds.
        """
        stored_key = b"k" + key
        if revision < self.recent.since:
            return self._history.finish(record_at(self._history, stored_key, revision), max_cost)
        record = (self._live if self.revocations else self._store).get(stored_key)
        if record is not None and mod_revision_of(record) <= revision:
            return record
        # Undo the key's changes since that revision, if there are any.
        if changes := self.recent.within(revision, stored_key, stored_key + b"\0"):
            _, _, _, previous = changes[-1]
            return with_value(stored_key, previous, self._store.get)
        return record

    def get_range(  # noqa: PLR0913 - a range and its limits
        self,
        key_range: KeyRange,
        revision: int,
        limit: int = 0,
        found: Batch | None = None,
        *,
        keys_only: bool = False,
        max_bytes: int = 0,
    ) -> Batched | None:
        """Return the keys and records in a range as of a revision, within a millisecond.

        Reads at most ``limit`` keys, unless that is 0. Returns None if the range is too large or
        the revision is older than the recent changes. The empty list ``found`` then has the first
        records of the range, so that a scan can continue after them. With ``keys_only``, a record
        may end anywhere after its header. ``max_bytes`` replaces ``MAX_RANGE_BYTES``.
        """
        if revision < self.recent.since:
            return None
        prefix = records.KEY_PREFIX
        first_key, end_key = key_range
        start = prefix + first_key
        end = END_OF_KEYS if end_key is None else prefix + end_key
        if end == prefix_end(start):
            prefix = start  # The store then does not look for the first key after the range.
        is_long, max_bytes = keys_only or limit >= MIN_SCAN_KEYS, max_bytes or MAX_RANGE_BYTES
        items = self._store.read_range(prefix, start, end, is_long=is_long, keys_only=keys_only)
        if self.revocations:
            items = without_revoked(items, self.revocations, SkipLimit(), end)
        if revision < self.revision:
            undone = self.recent.previous_records(revision, start, end)
            items = merge_changes(items, undone, sorted(undone))
        found, size_bytes = [] if found is None else found, 0
        batches: list[Batch] = []
        try:
            for batch in stored_batches(items, end, limit):
                found += batch
                batches.append(batch)
                size_bytes += record_bytes(batch)
                is_large = len(found) > MAX_RANGE_KEYS or size_bytes > max_bytes
                if is_large and len(found) != limit:
                    return None
        except PurgeNeededError:
            return None
        return Batched(found, batches, size_bytes)

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return the keys that changed at a revision, in order, with their previous records.

        That revision and the one before it must be readable.
        """
        if revision > self.recent.since:
            return [(key[1:], before) for _, key, _, before in self.recent.at(revision)]
        changes = self._history.changes_at(revision) if self._history.has_revision(revision) else ()
        return [(key[1:], with_value(key, old, self._store.get)) for _, key, _, old in changes]

    def can_read(self, revision: int) -> bool:
        """Return whether this member can read the revision, perhaps only from recent changes."""
        return revision >= min(self.compacted, self.recent.since)

    def has_changes_after(self, revision: int) -> bool:
        """Return whether all changes after ``revision`` are available.

        The changes at the compaction revision itself may still be stored.
        """
        if self.can_read(revision) or revision + 1 != self.compacted:
            return self.can_read(revision)
        return self._history.has_revision(self.compacted)

    def changes_after(self, revision: int, key_range: KeyRange) -> Generator[Progress]:
        """Yield the changes of a range after ``revision``, never splitting a revision.

        Each step is short, and may make no progress. Close the generator before an entry is
        applied: a call with the revision that it has reached then continues its search.
        """
        is_distant = self.compacted <= revision < self.revision - MAX_FILTERED_REVISIONS
        if is_distant or revision < self.recent.since:
            return self._stored_changes_after(revision, key_range)
        return self._recent_changes_after(revision, key_range)

    def _stored_changes_after(self, revision: int, key_range: KeyRange) -> Generator[Progress]:
        spans = self._quiet_spans
        spans.note_compaction(self.compacted)
        while revision < self.revision:
            catch_up = self._catch_ups.resume(key_range, revision) or CatchUp(
                self._history, self._live, spans, key_range, Span(revision, self.revision)
            )
            has_output = False
            try:
                for reached, changes in catch_up.steps:
                    has_output = has_output or bool(changes)
                    yield reached, changes
            except GeneratorExit:
                self._catch_ups.suspend(key_range, catch_up, has_output=has_output)
                raise
            revision = catch_up.revision
            catch_up.close()

    def _recent_changes_after(self, revision: int, key_range: KeyRange) -> Generator[Progress]:
        first_key, end_key = key_range
        start, end = b"k" + first_key, END_OF_KEYS if end_key is None else b"k" + end_key
        for changes in reversed(list(self.recent.after(revision))):
            later = [
                each
                for each in changes
                if each[CHANGE_REVISION] > revision and start <= each[CHANGE_KEY] < end
            ]
            yield changes[-1][CHANGE_REVISION], later


type Batch = list[tuple[bytes, bytes]]
"""Keys with their stored records. A batch is never empty."""

BATCH_BYTES = 64 << 10
"""A batch ends when it reaches this size. Reading and encoding it takes 0.1 to 0.3 ms."""

_RECORD_COST_BYTES = 448  # the CPU time of a record and its key, expressed in bytes


class Scan:
    """Records that are read while they are consumed: once, either one by one or as ``batches``."""

    __slots__ = ("_records", "batches")

    def __init__(self, batches: Iterator[Batch]) -> None:
        self.batches = batches
        self._records = chain.from_iterable(batches)

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        return self._records


class Batched(list[tuple[bytes, bytes]]):
    """A list of records that keeps the ``batches`` in which it was read. It must not be changed."""

    __slots__ = ("batches", "record_bytes")

    def __init__(self, records: Batch, batches: list[Batch], record_bytes: int) -> None:
        super().__init__(records)
        self.batches = batches
        self.record_bytes = record_bytes


def record_bytes(batch: Batch) -> int:
    """Return the size of the records, without their keys."""
    return sum([len(record) for _, record in batch])


def stored_batches(items: Items, end: bytes | None, limit: int = 0) -> Iterator[Batch]:
    """Group the items before the stored key ``end``, and remove ``KEY_PREFIX`` from their keys.

    At most ``limit`` items are read, unless that is 0.
    """
    batch: Batch = []
    size_bytes, end = 0, end or b"\xff"
    for stored_key, record in items:
        if stored_key >= end:
            break
        batch.append((stored_key[1:], record))
        size_bytes += len(stored_key) + len(record) + _RECORD_COST_BYTES
        limit -= 1
        if not limit:
            break
        if size_bytes >= BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def batches_of(records: Iterable[tuple[bytes, bytes]]) -> Iterator[Batch]:
    """Return any records in batches. Those of a ``Scan`` or ``Batched`` are grouped already."""
    return iter(records.batches) if isinstance(records, Scan | Batched) else _group(records)


def _group(records: Iterable[tuple[bytes, bytes]]) -> Iterator[Batch]:
    batch: Batch = []
    size_bytes = 0
    for each in records:
        batch.append(each)
        size_bytes += len(each[ITEM_KEY]) + len(each[ITEM_RECORD]) + _RECORD_COST_BYTES
        if size_bytes >= BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch
