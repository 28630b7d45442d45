"""The reads that cover more than the current value of one key: ranges, listings and backups.

Each call waits for the requested consistency with a barrier read, then reads from the local state.
It blocks its greenlet, and raises a NodeError if it cannot complete.
"""

from __future__ import annotations

import time
from contextlib import closing, contextmanager
from functools import partial
from typing import TYPE_CHECKING, TypeVar
from weakref import WeakSet

import gevent

from anchor.fsm import KEY_PREFIX, PurgeNeededError
from anchor.fsm.batches import Scan
from anchor.fsm.queries import HistorySource
from anchor.node.consistency import Consistency
from anchor.node.reads.caches import KEEP_SECONDS, ReadCaches
from anchor.node.reads.context import MAX_WAIT_SECONDS, SPARE_BYTES, check_cancelled
from anchor.node.reads.counting import RangeCounter
from anchor.node.reads.downloads import BackupStream, Downloads
from anchor.node.reads.history import PAGE_SECONDS, HistoryView
from anchor.node.reads.listing import (
    EntryStream,
    KeyPage,
    KeysView,
    LockPage,
    ReadPosition,
    read_locks,
    read_page,
    with_yields,
    yielding,
)
from anchor.node.reads.sessions import sessions_from
from anchor.node.reads.snapshot import ReadSnapshot, read_at_once
from anchor.replica.errors import Compacted, FutureRevision
from anchor.storage.state.view import StateView, scan_keys
from anchor.system import aligned_timers
from anchor.system.request_trace import Queueing, current_requester
from anchor.system.yielding import Slots, Yielder

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.client.history.points import Point
    from anchor.fsm import KeyRange, KeyValue, ListQuery, SessionInfo, Transaction
    from anchor.fsm.batches import Batch
    from anchor.fsm.queries import Difference, LoggedChange
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.counting import Steps
    from anchor.node.reads.history import HistoryPage, HistoryRequest, ResolvedPoint
    from anchor.node.reads.pinned_state import PinnedState
    from anchor.node.reads.sessions import ListedSession
    from anchor.node.work_loop import WorkLoop

_T = TypeVar("_T")

MAX_LISTINGS = 8
"""This many pages of keys or locks are read at a time. Each pins blocks of the state in memory."""

_MAX_KEYS_AT_ONCE = 250  # of a session; more are read from a snapshot
_MAX_STEPS_AT_ONCE = 4  # of a query of the count index; more need a scan slot
_PURGE_POLL_SECONDS = 0.01


class Reads:
    """The part ``reads`` of a store. ``read`` is the node's blocking read of one key."""

    def __init__(
        self,
        loop: WorkLoop,
        dependencies: NodeDependencies,
        read: Callable[[bytes, Consistency, float], object],
    ) -> None:
        self._read = read
        self._loop = loop
        self._machine = dependencies.machine
        self._directory = dependencies.directory
        self._backups = Downloads(dependencies.directory, dependencies.version)
        self._counter = RangeCounter(
            self._machine, lambda *span: scan_keys(self._directory.state, *span)
        )
        self._caches = ReadCaches(self._machine, SPARE_BYTES)
        self._listings = Slots(MAX_LISTINGS)
        self._scanning: WeakSet[ReadContext] = WeakSet()

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        """Read a key at a revision, once that is applied here; return None if it did not exist."""
        self._await_revision(revision, consistency, timeout_seconds)
        with self._reading_storage():
            return self._machine.get_as_of(key, revision)

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        """Read a key at a revision that is applied here and not compacted."""
        with self._loop.read_guard:
            return self._machine.get_as_of(key, revision)

    def last_deletion(self, key: bytes, revision: int) -> int | None:
        """Return the revision of a key's last deletion up to ``revision``; None if compacted."""
        with self._loop.read_guard:
            return self._machine.last_deletion(key, revision)

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return the keys that changed at a revision, in order, with their previous records."""
        with self._loop.read_guard:
            return self._machine.replaced_at(revision)

    def _await_readable(
        self, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> None:
        if revision:
            self._await_revision(revision, consistency, timeout_seconds)
        else:
            self._read(b"", consistency, timeout_seconds)

    def _catch_up(self, revision: int, consistency: Consistency, timeout_seconds: float) -> None:
        """Wait for the consistency, and for a revision that only the leader may have so far."""
        self._read(b"", consistency, timeout_seconds)
        if revision > self._machine.revision and consistency is not Consistency.LINEARIZABLE:
            self._read(b"", Consistency.LINEARIZABLE, timeout_seconds)

    def _await_revision(
        self, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> None:
        """Wait until a revision is applied here. Raises FutureRevision or Compacted."""
        self._catch_up(revision, consistency, timeout_seconds)
        machine = self._machine
        if revision > machine.revision:
            raise FutureRevision(f"the newest revision is {machine.revision}")
        if revision < machine.compacted:
            raise Compacted(machine.compacted)

    def keys(
        self,
        query: ListQuery,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        """List keys from one snapshot, or at a revision. The page may be shorter than the limit."""
        self._await_readable(revision, consistency, timeout_seconds)
        with self._listings, self._reading_storage():
            self._check_listing()
            if 0 < revision < self._machine.compacted:  # The request may have waited.
                raise Compacted(self._machine.compacted)
            machine, prefix = self._machine, KEY_PREFIX + query.prefix
            changed = machine.changed_keys.since(revision, prefix) if revision else None
            keys = KeysView(
                self._directory.state, changed, yielding(self._check_listing), fill_cache=True
            )
            position = ReadPosition(machine.applied_index, machine.revision, revision)
            return read_page(keys, query, limit, position, self._check_listing)

    def _check_listing(self) -> None:
        """Raise a NodeError if the node stops or the client of a listing has given up."""
        self._loop.check_serving()
        check_cancelled(current_requester.get(), others_wait=self._listings.locked())

    def resolve_point(
        self, point: Point | None, consistency: Consistency, timeout_seconds: float
    ) -> ResolvedPoint:
        """Return the revision of a point in history, or the current one."""
        revision = None if point is None else point.revision
        with self._history(revision, consistency, timeout_seconds) as history:
            return history.resolve(point)

    def history_changes(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[LoggedChange]:
        """Read a page of changes from one snapshot. It may be short or empty before the end."""
        with self._history(request.highest_revision, consistency, timeout_seconds) as history:
            return history.changes(request)

    def history_differences(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[Difference]:
        """Read a page of differences from one snapshot. It may be short or empty before the end."""
        with self._history(request.highest_revision, consistency, timeout_seconds) as history:
            return history.differences(request)

    @contextmanager
    def _history(
        self, revision: int | None, consistency: Consistency, timeout_seconds: float
    ) -> Iterator[HistoryView]:
        """Open a snapshot that has ``revision`` if the cluster does. It counts as a listing."""
        self._catch_up(revision or 0, consistency, timeout_seconds)
        with self._listings, self._reading_storage():
            self._check_listing()
            yielder, deadline = Yielder(), time.monotonic() + PAGE_SECONDS

            def pause(_skipped: bytes = b"") -> bool:
                if yielder.maybe_yield():
                    self._check_listing()
                return time.monotonic() >= deadline

            with closing(StateView(self._directory.state, pause, fill_cache=True)) as view:
                source = HistorySource(view, pause, self._caches.history_windows)
                leader_now_ms = self._loop.replica.wall_clock.leader_time_ms()
                yield HistoryView(source, time.time() * 1000, leader_now_ms)

    def between(
        self,
        key_range: KeyRange,
        revision: int,
        context: ReadContext,
        limit: int = 0,
        *,
        keys_only: bool = False,
    ) -> Iterable[tuple[bytes, bytes]]:
        """Return the keys of a range with their records, as of a revision that is applied here.

        At most ``limit`` keys are read, unless that is 0. A short range is returned as a list. For
        a longer one this waits for a scan slot, gives the context a snapshot and returns a
        ``Scan``. With ``keys_only``, a record may end anywhere after its header. Raises a
        NodeError, also during the iteration.
        """
        head: Batch = []
        if context.snapshot is None:
            with self._loop.read_guard:
                found = read_at_once(
                    self._machine, key_range, revision, context, limit, head, keys_only=keys_only
                )
            if found is not None:
                return found
            self._take_scan_slot(revision, context, head)
        snapshot = context.snapshot or self._open_snapshot(revision, context)
        scan = snapshot.between(key_range, revision, limit, head, keys_only=keys_only)
        return Scan(self._checked(scan.batches))

    def _take_scan_slot(self, revision: int, context: ReadContext, held: Batch) -> None:
        # Without a history, the revision could be gone after the wait.
        if context.after_write or revision <= self._machine.compacted:
            self._open_snapshot(revision, context)
        if not context.try_scan_slot():
            held.clear()  # A request that waits holds nothing.
            context.take_scan_slot()

    def read_caches(self, key_range: KeyRange) -> ReadCaches:  # noqa: ARG002
        """Return the caches. With ``--secure``, the wrapper of this part checks the range."""
        return self._caches

    def count(self, key_range: KeyRange, revision: int, context: ReadContext) -> int | None:
        """Count the keys of a range from the index, or return None if that needs a scan.

        If it takes long, this waits for a scan slot and gives the context a snapshot.
        """
        return self._run_steps(self._counter.count(key_range, revision), revision, context)

    def start_of_last(
        self, key_range: KeyRange, revision: int, keys: int, context: ReadContext
    ) -> bytes:
        """Estimate where the last ``keys`` keys of a range begin. It may wait as ``count`` does."""
        steps = self._counter.start_of_last(key_range, revision, keys)
        return self._run_steps(steps, revision, context)

    def _run_steps(self, steps: Steps[_T], revision: int, context: ReadContext) -> _T:
        steps_at_once = _MAX_STEPS_AT_ONCE
        while True:
            try:
                with self._loop.read_guard:
                    next(steps)
            except StopIteration as stop:
                result: _T = stop.value
                return result
            steps_at_once -= 1
            if steps_at_once > 0:
                continue
            if context.snapshot is None:
                self._take_scan_slot(revision, context, [])
            if context.snapshot is None:
                self._open_snapshot(revision, context)
            context.yielder.maybe_yield()
            self._loop.check_serving()
            context.check_cancelled()

    def maintain_counts(self) -> None:
        """Keep the count index up to date while the node serves."""
        self._counter.maintain(lambda: self._loop.is_serving)

    def trim_caches(self) -> None:
        """Discard unused cache entries periodically, forever."""
        while True:
            gevent.sleep(aligned_timers.until(KEEP_SECONDS))
            self._caches.discard_unused()

    def authorize_reads(self, transaction: Transaction) -> None:
        """Allow every read. With ``--secure``, the wrapper of this part checks them."""

    def _open_snapshot(self, oldest: int, context: ReadContext) -> ReadSnapshot:
        def check_serving() -> None:
            self._loop.check_serving()
            context.check_cancelled()

        check_serving()
        with self._loop.read_guard:
            open_view = partial(
                StateView, self._directory.state, yielding(check_serving), fill_cache=True
            )
            context.snapshot = ReadSnapshot(self._machine, open_view, oldest, check_serving)
        self._scanning.add(context)
        return context.snapshot

    def _checked(self, items: Iterator[_T]) -> Iterator[_T]:
        """Yield the items, and stop the node if they find the state unreadable."""
        with self._loop.read_guard:
            yield from items

    def get_first(self, prefix: bytes) -> bytes | None:
        """Return the first key with ``prefix`` in the local state, or None."""
        while True:
            try:
                with self._loop.read_guard:
                    return self._machine.get_first(prefix)
            except PurgeNeededError:
                self._await_purge()

    def sessions(self) -> list[SessionInfo]:
        """Return all sessions in the local state, in order of expiry."""
        return self._machine.sessions()

    def sessions_from(self, start: bytes) -> Iterator[ListedSession]:
        """Yield the sessions in the local state, in order from an id on."""
        return sessions_from(self._machine, start)

    def keys_of_session(self, session: bytes, context: ReadContext) -> Iterable[bytes]:
        """Return the keys attached to the session with this id, in order.

        For a long list this waits for a scan slot and gives the context a snapshot.
        """
        with self._loop.read_guard:
            keys = self._machine.keys_of_session(session, limit=_MAX_KEYS_AT_ONCE + 1)
        if len(keys) <= _MAX_KEYS_AT_ONCE:
            return keys
        context.take_scan_slot()
        snapshot = self._open_snapshot(self._machine.revision, context)
        return self._checked(snapshot.keys_of_session(session))

    def first_key_of_session(self, session: bytes, start: bytes) -> bytes | None:
        """Return the first key from ``start`` on that is attached to a session, or None."""
        with self._loop.read_guard:
            return next(iter(self._machine.keys_of_session(session, start, 1)), None)

    def locks(
        self, query: ListQuery, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        """List locks from one snapshot."""
        self._read(b"", consistency, timeout_seconds)
        with self._listings, self._reading_storage():
            self._check_listing()
            moment = ReadPosition(self._machine.applied_index, self._machine.revision)
            return read_locks(self._directory, query, limit, moment, self._check_listing)

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> EntryStream:
        """Start reading all keys with a prefix, from one snapshot or at a revision.

        Like a long range, an export waits while too many others run.
        """
        deadline = time.monotonic() + MAX_WAIT_SECONDS
        self._await_purge()
        self._await_readable(revision, consistency, timeout_seconds)
        while self._backups.is_full:
            with Queueing():
                if not self._backups.await_close(deadline - time.monotonic()):
                    break
            check_cancelled(current_requester.get(), others_wait=self._backups.is_full)
            self._await_readable(revision, consistency, timeout_seconds)
        moment = ReadPosition(self._machine.applied_index, self._machine.revision, revision)
        with self._reading_storage():
            stream = self._backups.begin_entries(prefix, moment)
            for _ in with_yields(stream.load_history(), self._loop.check_serving):
                pass
            return stream

    def backup(self, consistency: Consistency, timeout_seconds: float) -> BackupStream:
        """Start a backup of the whole state."""
        self._read(b"", consistency, timeout_seconds)
        self._await_purge()
        with self._reading_storage():
            return self._backups.begin()

    def pin_state(self) -> PinnedState:
        """Return the whole local state. It counts as a backup until it is closed."""
        self._loop.check_serving()
        with self._reading_storage():
            return self._backups.pin(self._loop.read_guard)

    def _await_purge(self) -> None:
        """Wait until the keys of ended sessions are purged, but not longer than a scan would wait.

        A download would otherwise skip all of them between two chunks, without yielding.
        """
        deadline = time.monotonic() + MAX_WAIT_SECONDS
        while self._machine.revocations and time.monotonic() < deadline:
            gevent.sleep(_PURGE_POLL_SECONDS)
            self._loop.check_serving()

    def close(self, timeout_seconds: float) -> None:
        """End the reads that still use the data directory, so that it can be closed."""
        for context in list(self._scanning):
            context.close()
        self._caches.close()
        self._backups.abort_all(timeout_seconds)

    @contextmanager
    def _reading_storage(self) -> Iterator[None]:
        """Flush the write buffer, so that the block can read the database directly."""
        with self._loop.read_guard:
            self._machine.flush()
            yield
