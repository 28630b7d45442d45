"""What clients ask of a node: writes and reads, listings and backups.

Each call blocks its greenlet until there is an answer, and raises a NodeError if there is none in
time, or none to give.
"""

from __future__ import annotations

import time
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from gevent.lock import BoundedSemaphore

from anchor.fsm import BatchOutcome, FsmError
from anchor.node.consistency import Consistency
from anchor.node.reads.context import INLINE_BYTES, MAX_WAIT_SECONDS, check_cancelled
from anchor.node.reads.listing import (
    EntryStream,
    KeyPage,
    LockPage,
    ReadPosition,
    read_locks,
    read_page,
    with_yields,
)
from anchor.node.reads.snapshot import ReadSnapshot, read_at_once
from anchor.node.snapshots.backups import BackupStream, Downloads
from anchor.node.sync import Waiter
from anchor.raft import Role
from anchor.replica.errors import (
    Compacted,
    FutureRevision,
    NodeError,
    PartialBatchError,
    PermissionsChanged,
    Stalled,
    StalledWrite,
    Stopping,
)
from anchor.storage import StorageError
from anchor.storage.backup.writer import StateView
from anchor.system.requester import current_requester
from anchor.system.time_slice import TimeSlice

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import KeyRange, KeyValue, ListQuery, Result, SessionResult
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.monitoring.requests import RequestStats
    from anchor.node.node import Node
    from anchor.node.reads.context import ReadContext

MAX_READ_BYTES_PER_STEP = 4 << 20

MAX_LISTINGS = 8
"""This many pages of keys or locks are read at a time. Each pins blocks of the state in memory."""


class Serving:
    """Serves the clients of one node."""

    def __init__(self, node: Node, parts: NodeDependencies, requests: RequestStats) -> None:
        self._node = node
        self._replica = node.replica
        self._machine = parts.machine
        self._directory = parts.directory
        self._alone = (
            node.membership.single_node
        )  # looked at with each request: a call would be dear
        self._requests = requests
        self._backups = Downloads(parts.directory, parts.version)
        self._large_bytes = 0  # of the large values read since a reader last yielded
        self._time_slice = TimeSlice()
        self._listings = BoundedSemaphore(MAX_LISTINGS)
        self._scanning: WeakSet[ReadContext] = WeakSet()

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Have one serialized command applied, which writes a key or none; raises a NodeError.

        CommitUnknown says that nobody knows; all others promise that nothing happened.
        """
        node = self._node
        waiter = Waiter(time.monotonic() + timeout_seconds)
        try:
            if key is None and (renewed := self._renew(command, waiter.deadline, timeout_seconds)):
                return renewed
            if node.space.needs_cleanup:
                self._hold_back([command], timeout_seconds)
            node.check_serving()
            if self._alone.reason:
                node.check_cluster()
            if node.space.rejects_writes:
                node.space.check(command)
            if node.apply_stall.reason:
                raise StalledWrite(node.apply_stall.reason)
            self._replica.write(command, key, waiter)
            node.attend()
            result: Result | SessionResult = waiter.wait()
        except NodeError as error:
            self._requests.write_failed(error)
            raise
        self._requests.writes.add(time.monotonic() - waiter.deadline + timeout_seconds)
        return result

    def _renew(
        self, command: bytes, deadline: float, timeout_seconds: float
    ) -> SessionResult | None:
        """Return the leader's result for a renewal; None if it takes an ordinary write."""
        self._node.check_serving()
        renewed = self._node.forwarding.renewals.renew(command, deadline)
        if renewed is not None:
            self._requests.writes.add(time.monotonic() - deadline + timeout_seconds)
        return renewed

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        """Have serialized commands applied as one entry, in their order; the last one's revision.

        Raises a NodeError, which is about all of them, as ``write`` does.
        """
        writes = self._replica.writes
        outcome: BatchOutcome = self._gather(
            commands, timeout_seconds, lambda waiter: writes.add_batch(commands, waiter)
        )
        return outcome.revision

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Have one serialized command applied that writes these keys, or any; as ``write``."""
        writes = self._replica.writes
        result: Result | SessionResult = self._gather(
            [command], timeout_seconds, lambda waiter: writes.add_transaction(command, keys, waiter)
        )
        return result

    def _gather(
        self, commands: list[bytes], timeout_seconds: float, add: Callable[[Waiter], None]
    ) -> Any:  # noqa: ANN401 - what was asked decides what comes back
        node = self._node
        waiter = Waiter(time.monotonic() + timeout_seconds)
        try:
            if node.space.needs_cleanup:
                self._hold_back(commands, timeout_seconds)
            node.check_serving()
            if self._alone.reason:
                node.check_cluster()
            if node.space.rejects_writes:
                for command in commands:
                    node.space.check(command)
            if node.apply_stall.reason:
                raise StalledWrite(node.apply_stall.reason)
            add(waiter)
            node.attend()
            result = waiter.wait()
            if isinstance(result, BatchOutcome) and (refused := result.first_aborted()):
                raise PartialBatchError(*refused)
        except NodeError as error:
            self._requests.write_failed(error, len(commands))
            raise
        seconds = time.monotonic() - waiter.deadline + timeout_seconds
        self._requests.writes.add(seconds, len(commands))
        return result

    def _hold_back(self, commands: list[bytes], timeout_seconds: float) -> None:
        """Let whoever writes values wait until the node has tidied up its disk."""
        self._node.check_serving()
        access_version = self._machine.access_version
        self._node.space.wait_for_cleanup(commands, timeout_seconds)
        if self._machine.access_version != access_version:
            # They were judged before that, and the queue cannot know.
            raise PermissionsChanged("rights have changed meanwhile; nothing was written")

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        """Read a key, as fresh as asked; None where it is not there. Raises a NodeError."""
        self._node.check_serving()
        if self._alone.reason and consistency is not Consistency.STALE:
            self._node.check_cluster()
        if consistency is not Consistency.STALE and not (
            consistency is Consistency.LEASE and self.lease_covers_now()
        ):
            if self._node.apply_stall.reason:
                raise Stalled(self._node.apply_stall.reason)
            waiter = Waiter(time.monotonic() + timeout_seconds)
            self._replica.read(waiter, lease=consistency is Consistency.LEASE)
            if not waiter.is_decided:
                self._node.attend()
            waiter.wait()
            self._requests.reads.add(time.monotonic() - waiter.deadline + timeout_seconds)
            if self._large_bytes > MAX_READ_BYTES_PER_STEP:
                self._time_slice.wait()  # One read index can wake many readers of large values.
                self._large_bytes = 0
                self._node.check_serving()
        else:
            self._requests.count_immediate_read()
        try:
            found = self._machine.get(key)
        except (StorageError, FsmError) as error:
            self._node.die(str(error))
            raise Stopping("the node is stopping; nothing was read") from None
        if found is not None and len(found.value) > INLINE_BYTES:
            self._large_bytes += len(found.value)
        return found

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        """Read what a key was; None where it was not there. Raises a NodeError."""
        self._await_revision(revision, consistency, timeout_seconds)
        with self._reading():
            return self._machine.get_as_of(key, revision)

    def _await_moment(
        self, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> None:
        if revision:
            self._await_revision(revision, consistency, timeout_seconds)
        else:
            self.read(b"", consistency, timeout_seconds)

    def _await_revision(
        self, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> None:
        """Wait until this node has it, if any does; raises a NodeError if nobody has, or has it."""
        self.read(b"", consistency, timeout_seconds)
        machine = self._machine
        if revision > machine.revision and consistency is not Consistency.LINEARIZABLE:
            self.read(b"", Consistency.LINEARIZABLE, timeout_seconds)
        if revision > machine.revision:
            raise FutureRevision(f"the newest revision is {machine.revision}")
        if revision < machine.compacted:
            raise Compacted(machine.compacted)

    def keys(
        self,
        asked: ListQuery,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        """List keys as of one moment, as fresh as asked, or as they were. Raises a NodeError."""
        self._await_moment(revision, consistency, timeout_seconds)
        with self._listings, self._reading():
            self._check_listing()
            if 0 < revision < self._machine.compacted:  # The request may have waited.
                raise Compacted(self._machine.compacted)
            return read_page(
                self._directory,
                asked,
                limit,
                ReadPosition(self._machine.applied_index, self._machine.revision, revision),
                self._check_listing,
            )

    def _check_listing(self) -> None:
        """Raise a NodeError if the node stops or the client of a listing has given up."""
        self._node.check_serving()
        check_cancelled(current_requester.get(), others_wait=self._listings.locked())

    def between(
        self, span: KeyRange, revision: int, context: ReadContext
    ) -> Iterable[tuple[bytes, bytes]]:
        """Return the keys of a range with their records, as of a revision that is applied here.

        A short range is returned as a list. For a longer one this waits for a scan slot and gives
        the context a snapshot. Raises a NodeError, also during the iteration.
        """
        if context.snapshot is None:
            with self._looking():
                found = read_at_once(self._machine, span, revision, context)
            if found is not None:
                return found
            # Without a history, the revision could be gone after the wait.
            if context.after_write or revision <= self._machine.compacted:
                self._open_snapshot(revision, context)
            context.take_scan_slot()
        return self._scan(
            context.snapshot or self._open_snapshot(revision, context), span, revision
        )

    def _open_snapshot(self, oldest: int, context: ReadContext) -> ReadSnapshot:
        def check_serving() -> None:
            self._node.check_serving()
            context.check_cancelled()

        check_serving()
        with self._looking():
            open_view = partial(StateView, self._directory.state)
            context.snapshot = ReadSnapshot(self._machine, open_view, oldest, check_serving)
        self._scanning.add(context)
        return context.snapshot

    def _scan(
        self, snapshot: ReadSnapshot, span: KeyRange, revision: int
    ) -> Iterator[tuple[bytes, bytes]]:
        with self._looking():
            yield from snapshot.between(span, revision)

    def keys_of_session(self, session: bytes) -> list[bytes]:
        """Give the keys that end with the session of this id, in order. Raises a NodeError."""
        with self._looking():
            return self._machine.keys_of_session(session)

    def locks(
        self, asked: ListQuery, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        """List locks as of one moment, as fresh as asked. Raises a NodeError."""
        self.read(b"", consistency, timeout_seconds)
        with self._listings, self._reading():
            self._check_listing()
            moment = ReadPosition(self._machine.applied_index, self._machine.revision)
            return read_locks(self._directory, asked, limit, moment, self._check_listing)

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> EntryStream:
        """Begin to read all keys below a prefix, in the same way. Raises a NodeError.

        Like a long range, an export waits for its turn while too many others run.
        """
        deadline = time.monotonic() + MAX_WAIT_SECONDS
        self._await_moment(revision, consistency, timeout_seconds)
        while self._backups.is_full and self._backups.await_close(deadline - time.monotonic()):
            check_cancelled(current_requester.get(), others_wait=self._backups.is_full)
            self._await_moment(revision, consistency, timeout_seconds)
        moment = ReadPosition(self._machine.applied_index, self._machine.revision, revision)
        with self._reading():
            stream = self._backups.begin_entries(prefix, moment)
            for _ in with_yields(stream.load_history(), self._node.check_serving):
                pass
            return stream

    def backup(self, consistency: Consistency, timeout_seconds: float) -> BackupStream:
        """Begin a backup of all there is, as fresh as asked. Raises a NodeError."""
        self.read(b"", consistency, timeout_seconds)  # it waits for what the backup has to hold
        with self._reading():
            return self._backups.begin()

    def stop(self, timeout_seconds: float) -> None:
        """End what still reads from the directory, before that is closed."""
        for context in list(self._scanning):
            context.close()
        self._backups.abort_all(timeout_seconds)

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Look into the store itself, which has all then."""
        with self._looking():
            self._machine.flush()
            yield

    @contextmanager
    def _looking(self) -> Iterator[None]:
        """Stop rather than go on with a store that cannot be read."""
        try:
            yield
        except (StorageError, FsmError) as error:
            self._node.die_of(error)
            raise Stopping("the node is stopping; nothing was read") from None

    def lease_covers_now(self) -> bool:
        """Whether a lease read may be answered at once."""
        node = self._node
        if node.raft.role is not Role.LEADER:
            return False
        node.catch_up_with_time()
        return self._replica.lease_covers_now()
