"""Reads the changes of a key range in order, for a watcher that is behind.

Theory of operation
===================

A scan of the history records finds the changes. Whatever it spends on the changes of other keys,
the chains of the watched keys may spend too. Once they are complete, the scan visits only the
revisions that they name. So a quiet range costs about twice its chains, however long the history
is, and a busy one costs only the scan.

The value that a change wrote is stored with the key's next change. The scan therefore runs ahead
of the output, and competes with a search for that one value.

A watcher may take hours, so it holds no snapshot, and entries are applied between two steps. That
is safe because the history only grows at its end, and the caller checks for a compaction before it
continues. A :class:`CatchUp` is only a cache: a new one can start at any revision.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict, deque
from typing import TYPE_CHECKING, TypeAlias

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
    from anchor.fsm.queries.source import HistorySource, Search
    from anchor.fsm.transaction import KeyRange

Progress: TypeAlias = "tuple[int, list[Change] | RevokedChanges]"
"""The revision up to which the output is complete, and the changes since the previous output."""

MAX_AHEAD_BYTES = 8 << 20
"""The scan runs ahead by this much, or by one history record."""

MAX_CHAIN_REVISIONS = 16_384
"""With more, the later half is dropped, and the chains are followed again when it is needed."""

MAX_SUSPENDED_BYTES = 32 << 20
"""The limit for each pool of ``SuspendedCatchUps``."""

SMALL_SEARCH_BYTES = 64 << 10
"""A catch-up up to this size has found few changes, as that of a quiet range has."""

LINK_COST = 30
"""What a chain spends on one change, in the microseconds of ``HistorySource.charge``."""

_BASE_BYTES, _CHANGE_BYTES, _REVISION_BYTES = 16 << 10, 300, 40  # of the Python objects


class _Chains:
    """Lists the revisions up to ``until`` that changed some keys."""

    def __init__(self, until: int) -> None:
        self.until = until
        self.revisions: list[int] = []

    def add(self, revision: int) -> None:
        if revision <= self.until:
            self.revisions.append(revision)
            if len(self.revisions) > MAX_CHAIN_REVISIONS:
                self.revisions = sorted(set(self.revisions))
                self.until = self.revisions[len(self.revisions) // 2]
                del self.revisions[bisect_right(self.revisions, self.until) :]


class CatchUp:
    """The changes after revision ``since``, up to ``until``, which ends a history record.

    ``steps`` yields after a fraction of a millisecond, and raises MalformedStateError. ``live``
    hides revoked keys. Always ``close`` it.
    """

    def __init__(
        self,
        source: HistorySource,
        live: ReadableStore,
        key_range: KeyRange,
        since: int,
        until: int,
    ) -> None:
        self._source, self._live = source, live
        self._selection = Selection([key_range])
        self.revision = self._read_to = since  # of the output, and of the scan
        self._until = until
        self._ahead: deque[StoredChange | RevokedChanges] = deque()
        self._written: dict[tuple[int, bytes], bytes] = {}  # by the changes ahead, if known
        self._held_bytes = 0
        self._chains = _Chains(until)
        self._credit = TURN_COST  # what the chains may spend
        self._reading = self._read()
        self.steps = self._output()

    @property
    def size_bytes(self) -> int:
        """An estimate of the memory that it holds."""
        return _BASE_BYTES + self._held_bytes + _REVISION_BYTES * len(self._chains.revisions)

    def close(self) -> None:
        """End the generators, which refer back to this object."""
        del self.steps, self._reading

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
        began = previous_cost = source.cost
        for _ in self._reading:
            source.charge(1)
            cost = source.cost
            self._credit += cost - previous_cost
            if cost >= began + TURN_COST:
                return
            previous_cost = cost

    def _read(self) -> Search[None]:
        while self._read_to < self._until:
            self._chains = chains = _Chains(self._until)
            yield from self._scan_during(self._follow(chains))
            chains.revisions.sort(reverse=True)
            while chains.revisions:
                if (revision := chains.revisions.pop()) > self._read_to:
                    self._read_to = revision - 1
                    yield from self._add_record(*self._source.stored_record(revision))
                yield
            self._read_to = max(self._read_to, chains.until)

    def _scan_during(self, following: Search[None]) -> Search[None]:
        """Scan until the chains are complete or unnecessary.

        The scan begins, because after a restore no chain may enter the oldest record.
        """
        source = self._source
        for key, stored in source.iterate(HISTORY_PREFIX, history_key(self._read_to + 1)):
            yield from self._add_record(key, stored)
            if self._read_to >= self._until:
                return
            yield
            while self._credit > 0:
                began = source.cost
                try:
                    next(following)
                except StopIteration:
                    return
                self._credit -= 2 * (source.cost - began + 1)  # ``_read_ahead`` adds it once.
                yield
        raise MalformedStateError(f"the change of revision {self._read_to + 1} is missing")

    def _follow(self, chains: _Chains) -> Search[None]:
        source = self._source
        for stored_key, last_change in self._selection.changing_keys(source):
            revision = last_change
            while revision > self._read_to:
                chains.add(revision)
                _, previous = source.stored_change(stored_key, revision)
                revision = source.written_at(stored_key, previous, revision)
                yield
            yield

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

    def _add(self, change: StoredChange) -> None:
        self._ahead.append(change)
        self._held_bytes += _size_of(change)
        self._credit -= LINK_COST
        _, stored_key, _, previous = change
        if previous is not None and (written_at := mod_revision_of(previous)) > self.revision:
            self._written[written_at, stored_key] = previous


def _size_of(change: StoredChange) -> int:
    return _CHANGE_BYTES + len(change.stored_key) + len(change.previous or b"")


_Cursor: TypeAlias = "tuple[KeyRange, int]"


class _Pool:
    """Some suspended catch-ups, the least recently used first."""

    def __init__(self) -> None:
        self.catch_ups: OrderedDict[_Cursor, CatchUp] = OrderedDict()
        self.size_bytes = 0

    def add(self, cursor: _Cursor, catch_up: CatchUp) -> None:
        self.catch_ups[cursor] = catch_up
        self.size_bytes += catch_up.size_bytes

    def pop(self, cursor: _Cursor) -> CatchUp:
        catch_up = self.catch_ups.pop(cursor)
        self.size_bytes -= catch_up.size_bytes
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
