"""Reads the changes of a key range in order, for a watcher that is behind.

Theory of operation
===================

A scan reads the history records in order, and skips the spans of revisions in which the range is
known to be quiet. All watchers of the range share those spans. They come from earlier scans, and
from a search that lists the range's keys and follows their *chains*: each key's changes, from the
newest to the oldest (:mod:`anchor.fsm.queries.quiet_spans`).

Which way is cheaper is not known in advance. So whenever a scan has spent time on a record of other
keys, it gives the same time to the search. For example, if the search takes 10 ms, the watchers
together scan for 10 ms, and then all skip to the range's changes, however long the history is. If
most records change the range, the search gets no time, and only the scan runs.

The value that a change wrote is stored with the key's next change. The scan therefore runs ahead
of the output, and competes with a search for that one value.

A watcher may take hours, so it holds no snapshot, and entries are applied between two steps. That
is safe because the history only grows at its end, and the caller checks for a compaction before it
continues. A :class:`CatchUp` is only a cache: a new one can start at any revision.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import TYPE_CHECKING

from anchor.fsm.bodies import with_value
from anchor.fsm.encoding.records import HISTORY_PREFIX
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.mvcc.records import (
    StoredChange,
    history_key,
    last_revision_of,
    mod_revision_of,
    revoked_session,
    single_change,
    single_previous,
)
from anchor.fsm.mvcc.revoked_changes import RevokedChanges
from anchor.fsm.queries.old_records import record_at
from anchor.fsm.queries.selection import Selection
from anchor.fsm.queries.source import TURN_COST

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.mvcc.records import Change
    from anchor.fsm.mvcc.revocations import ReadableStore
    from anchor.fsm.mvcc.skip_index import Span
    from anchor.fsm.queries.quiet_spans import ChainSearch, QuietSpans
    from anchor.fsm.queries.source import HistorySource, Search
    from anchor.fsm.transaction import KeyRange

type Progress = tuple[int, list[Change] | RevokedChanges]
"""The revision up to which the output is complete, and the changes since the previous output."""

MAX_AHEAD_BYTES = 8 << 20
"""The scan runs ahead by this much, or by one history record."""

MIN_SKIPPED_REVISIONS = 8
"""A shorter quiet span is cheaper to scan than to skip with a seek."""

MAX_SUSPENDED_BYTES = 32 << 20
"""The limit for each pool of ``SuspendedCatchUps``."""

SMALL_SEARCH_BYTES = 64 << 10
"""A catch-up up to this size has found few changes, as that of a quiet range has."""

SCAN_COST, SCANNED_BYTES_PER_COST = 5, 500
"""What the scan spends on a record of other keys, in the same unit as ``LINK_COST``."""

LINK_COST = 30
"""What a chain spends on one change, in the microseconds of ``HistorySource.charge``.

Each change that the scan finds takes this from the search's time, as a chain would be no faster.
"""

_BASE_BYTES, _CHANGE_BYTES = 16 << 10, 300  # of the Python objects


class CatchUp:
    """The changes of a range in some ``revisions``, the last of which ends a history record.

    ``steps`` yields after a fraction of a millisecond, and raises MalformedStateError. ``live``
    hides revoked keys. Always ``close`` it.
    """

    def __init__(
        self,
        source: HistorySource,
        live: ReadableStore,
        spans: QuietSpans,
        key_range: KeyRange,
        revisions: Span,
    ) -> None:
        since, until = revisions
        self._source, self._live = source, live
        self._spans, self._key_range = spans, key_range
        self._selection = Selection([key_range])
        self.revision = self._read_to = since  # of the output, and of the scan
        self._until = until
        self._ahead: deque[StoredChange | RevokedChanges] = deque()
        self._written: dict[tuple[int, bytes], bytes] = {}  # by the changes ahead, if known
        self._held_bytes = 0
        self._quiet_since = since  # The scan has found no change after this revision.
        self._search: ChainSearch | None = None
        self._credit = 0  # the time that the search may still take
        self._reading = self._read()
        self.steps = self._output()

    @property
    def size_bytes(self) -> int:
        """An estimate of the memory that it holds."""
        return _BASE_BYTES + self._held_bytes + (self._search.size_bytes if self._search else 0)

    def close(self) -> None:
        """End the generators, which refer back to this object."""
        del self.steps, self._reading, self._search

    def _output(self) -> Iterator[Progress]:
        ahead = self._ahead
        while self.revision < self._until:
            changes: list[Change] | RevokedChanges = []
            if not ahead or ahead[0].revision > self._read_to:
                self._read_ahead()
                if not ahead:
                    self.revision = self._read_to
            elif not isinstance(first := ahead[0], RevokedChanges):
                changes = []
                for _ in self._complete(first.revision, changes):
                    yield self.revision, []
                self.revision = first.revision
            elif self.revision < first.revision - 1:  # A chunk that is read again may end between.
                self.revision = first.revision - 1
            else:
                self.revision, changes = ahead.popleft().revision, first
            yield self.revision, changes

    def _complete(self, revision: int, changes: list[Change]) -> Search[None]:
        """Move the changes of the next revision to ``changes``, with both of their records."""
        ahead, get, size_bytes = self._ahead, self._source.get, 0
        while ahead and isinstance(first := ahead[0], StoredChange) and first.revision == revision:
            if changes:
                yield
            ahead.popleft()
            _, key, is_deletion, previous = first
            record = self._written.pop((revision, key), None)
            if record is None and not is_deletion:
                record = yield from self._find_written(revision, key)
            record, previous = with_value(key, record, get), with_value(key, previous, get)
            changes.append((revision, key, record, previous))
            self._held_bytes += len(record or b"")
            size_bytes += _size_of(first) + len(record or b"")
        self._held_bytes -= size_bytes
        for _, key, _, _ in changes:  # The scan may have found them after the search.
            self._written.pop((revision, key), None)

    def _find_written(self, revision: int, stored_key: bytes) -> Search[bytes | None]:
        search = record_at(self._source, stored_key, revision)
        while (revision, stored_key) not in self._written:
            try:
                next(search)
            except StopIteration as stop:
                record: bytes | None = stop.value
                return record
            yield
            if self._held_bytes < MAX_AHEAD_BYTES:
                self._read_ahead()
        return self._written[revision, stored_key]

    def _read_ahead(self) -> None:
        source = self._source
        began = source.cost
        for _ in self._reading:
            source.charge(1)
            if source.cost >= began + TURN_COST:
                break
        self._spans.add(self._key_range, self._quiet_since, self._read_to)

    def _read(self) -> Search[None]:
        while True:
            quiet_until = self._spans.quiet_until(self._key_range, self._read_to)
            self._read_to = min(quiet_until, self._until)
            if self._read_to == self._until:
                return
            yield from self._scan()

    def _scan(self) -> Search[None]:
        """Read records up to the last revision, or up to a quiet span that is worth a seek."""
        source, quiet_until = self._source, self._read_to
        for key, stored in source.iterate(HISTORY_PREFIX, history_key(self._read_to + 1)):
            quiet_since = self._quiet_since
            yield from self._add_record(key, stored)
            if self._read_to >= self._until:
                return
            # The search could have saved a record of other keys that no span has covered.
            if self._quiet_since == quiet_since and self._read_to > quiet_until:
                self._credit += SCAN_COST + len(stored) // SCANNED_BYTES_PER_COST
            yield
            while self._credit > 0:
                self._advance_search()
                yield
            quiet_until = self._spans.quiet_until(self._key_range, self._read_to)
            if quiet_until >= self._read_to + MIN_SKIPPED_REVISIONS:
                return
        raise MalformedStateError(f"the change of revision {self._read_to + 1} is missing")

    def _advance_search(self) -> None:
        """Give the search a turn in advance, or less if the rest of the scan is short."""
        source, began = self._source, self._source.cost
        if self._search is None:
            self._search = self._spans.search(source, self._key_range, self._read_to, self._until)
        self._search.advance(min(TURN_COST, self._until - self._read_to))
        self._credit -= source.cost - began
        if self._search.is_done:
            self._search, self._credit = None, 0

    def _add_record(self, key: bytes, stored: bytes) -> Search[None]:
        source, selection, last = self._source, self._selection, last_revision_of(key)
        if single := single_change(stored):
            stored_key, net_deletions = single
            if stored_key in selection:
                self._add(
                    StoredChange(last, stored_key, net_deletions > 0, single_previous(stored))
                )
        elif session := revoked_session(stored):
            if any(selection.attached_to(source, session, b"")):
                self._ahead.append(RevokedChanges(self._live, session, last))
                self._end_quiet_span(last)
        elif selection.may_be_in(stored):
            self._held_bytes += len(stored)
            for step in source.decode(key, stored).changes(
                self._read_to + 1, last, selection.prefix
            ):
                for change in step:
                    if change.stored_key in selection:
                        self._add(change)
                yield
            self._held_bytes -= len(stored)
        self._read_to = last

    def _end_quiet_span(self, changed_at: int) -> None:
        self._spans.add(self._key_range, self._quiet_since, changed_at - 1)
        self._quiet_since = changed_at

    def _add(self, change: StoredChange) -> None:
        self._end_quiet_span(change.revision)
        self._ahead.append(change)
        self._held_bytes += _size_of(change)
        self._credit -= LINK_COST
        _, stored_key, _, previous = change
        if previous is not None and (written_at := mod_revision_of(previous)) > self.revision:
            self._written[written_at, stored_key] = previous


def _size_of(change: StoredChange) -> int:
    return _CHANGE_BYTES + len(change.stored_key) + len(change.previous or b"")


type _Cursor = tuple[KeyRange, int]


class _Pool:
    """Some suspended catch-ups, the least recently used first."""

    def __init__(self) -> None:
        # Each has its size when it was added, because other watchers may advance its search.
        self.catch_ups: OrderedDict[_Cursor, tuple[CatchUp, int]] = OrderedDict()
        self.size_bytes = 0

    def add(self, cursor: _Cursor, catch_up: CatchUp) -> None:
        size_bytes = catch_up.size_bytes
        self.catch_ups[cursor] = catch_up, size_bytes
        self.size_bytes += size_bytes

    def pop(self, cursor: _Cursor) -> CatchUp:
        catch_up, size_bytes = self.catch_ups.pop(cursor)
        self.size_bytes -= size_bytes
        return catch_up


class SuspendedCatchUps:
    """Keeps catch-ups between two reads.

    One that has produced changes may wait long for its client, so it makes way for newer ones. One
    that is still searching does not, or else many of them could keep each other from finishing.
    Small searches have their own pool, because four busy ranges can fill the other for minutes.
    """

    def __init__(self) -> None:
        self._pools = self._sending, self._small, self._large = _Pool(), _Pool(), _Pool()
        self._unused: set[_Cursor] = set()

    def resume(self, key_range: KeyRange, revision: int) -> CatchUp | None:
        """Remove and return the catch-up that has reached a revision, if there is one."""
        cursor = key_range, revision
        self._unused.discard(cursor)
        return next((pool.pop(cursor) for pool in self._pools if cursor in pool.catch_ups), None)

    def suspend(self, key_range: KeyRange, catch_up: CatchUp, *, has_output: bool) -> None:
        """Keep a catch-up, or close it if there is no space or another is at the same revision."""
        cursor = key_range, catch_up.revision
        searching = self._small if catch_up.size_bytes <= SMALL_SEARCH_BYTES else self._large
        pool = self._sending if has_output else searching
        while has_output and pool.size_bytes > MAX_SUSPENDED_BYTES:
            pool.pop(next(iter(pool.catch_ups))).close()
        is_known = any(cursor in each.catch_ups for each in self._pools)
        if is_known or pool.size_bytes > MAX_SUSPENDED_BYTES:
            catch_up.close()
        else:
            pool.add(cursor, catch_up)

    def discard_unused(self) -> None:
        """Free those that were not resumed since the last call."""
        for pool in self._pools:
            for cursor in self._unused.intersection(pool.catch_ups):
                pool.pop(cursor).close()
        self._unused = {cursor for pool in self._pools for cursor in pool.catch_ups}
