"""Acts on the disk space measurements.

The manager trims the history, rejects queued writes that no longer fit, transfers leadership to a
member with more free space, and starts compactions that reclaim the space of deleted data.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import gevent
from gevent.event import AsyncResult
from gevent.lock import BoundedSemaphore

from anchor.fsm import Compact, encode_command
from anchor.node.diskspace.monitor import DiskSpaceMonitor
from anchor.node.diskspace.quota import QuotaThrottle, QuotaUsage, rough_data_bytes
from anchor.node.diskspace.quota_reserve import QuotaReserve
from anchor.node.diskspace.reclaim import SpaceReclaimer, StateCompactor
from anchor.raft import Role
from anchor.replica.errors import DiskFull, NodeError, Overloaded, Stopping
from anchor.storage import DiskFullError
from anchor.storage.file_usage import measure_files

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.fsm import StateMachine
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.membership.leader_transfer import LeaderTransfer
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.replica.writes import WriteQueue


class DiskSpaceManager:
    """Owns the disk space components and starts their background work."""

    def __init__(
        self,
        deps: NodeDependencies,
        writes: WriteQueue,
        snapshots: SnapshotManager,
        leader_transfer: LeaderTransfer,
        spawn: Callable[[Callable[[], None]], object],
    ) -> None:
        """``spawn`` runs a slow function in a new greenlet."""
        machine = deps.machine
        usage = reserve = None
        if deps.quota_bytes:
            reserve = QuotaReserve(deps.directory, machine, deps.quota_bytes)
            usage = QuotaUsage(
                deps.directory, machine, deps.quota_bytes, spawn, snapshots.check_running
            )
        data_bytes = usage.measure if usage else partial(rough_data_bytes, deps.directory, machine)
        self.space = DiskSpaceMonitor(
            deps.directory,
            deps.quota_bytes,
            deps.events,
            data_bytes=data_bytes,
            quota_reserve=reserve,
        )
        self._compactor = StateCompactor(deps.directory, self.space, snapshots, machine)
        self.space.dead_blob_bytes = self._compactor.dead_blob_bytes
        self.space.is_compacting = lambda: self._compactor.is_running
        if usage:
            writes.round_bytes = QuotaThrottle(self.space, usage, deps.directory, deps.raft, writes)
        self._machine = machine
        self._raft = deps.raft
        self._writes = writes
        self._leader_transfer = leader_transfer
        self._spawn = spawn
        self._grace_seconds = deps.election_timeout_seconds
        self._history_trimmer = HistoryTrimmer(machine, self.space, writes)
        self.reclaimer = SpaceReclaimer(deps.directory, snapshots, self._compactor, machine)
        self._directory_size = DirectorySize(deps.directory.path, self.space)
        self._log_guard = WriteAheadLogGuard(deps, snapshots)
        self._is_transferring = False
        self._is_cleaning_up = False
        self._snapshots = snapshots
        self._defragmenting = BoundedSemaphore()
        self._next_defragmentation: AsyncResult[bool] | None = None

    def poll(self) -> None:
        """Measure the disk space and start whatever work is due.

        Non-blocking; call periodically.
        """
        space, raft = self.space, self._raft
        space.poll()
        raft.set_free_space(space.level)
        if space.is_full:
            self._writes.reject_queued(space.rejection_for)
        if space.is_full and raft.role is Role.LEADER and not self._is_transferring:
            self._is_transferring = True
            self._spawn(self._transfer_leadership)
        if space.needs_cleanup and not self._is_cleaning_up:
            self._is_cleaning_up = True
            self._spawn(self._clean_up)
        if space.accepts_deletions and self._log_guard.is_due():  # a flush needs the same space
            self._spawn(self._log_guard.repair)
        self._history_trimmer.poll()
        applied_index = self._machine.applied_index
        if self._directory_size.is_due(applied_index):
            self._spawn(self._directory_size.measure)
        if self._compactor.is_due(applied_index):
            self._spawn(lambda: self._compactor.free_space(applied_index))
        elif self._compactor.is_history_due():
            self._spawn(self._compactor.compact_history_range)
        elif self.reclaimer.is_due():
            self._spawn(self.reclaimer.check)

    def defragment(self) -> None:
        """Reclaim all dead space now, and wait for that. Raises a NodeError.

        Concurrent callers share a pass, but only one that starts after their call.
        """
        if self._next_defragmentation is None:
            self._next_defragmentation = AsyncResult()
            self._spawn(partial(self._defragment, self._next_defragmentation))
        if not self._next_defragmentation.get():
            raise DiskFull("there is not enough free disk space to rewrite the data")

    def _defragment(self, result: AsyncResult[bool]) -> None:
        with self._defragmenting:
            self._next_defragmentation = None
            try:
                is_complete = self.reclaimer.reclaim_now()
                self.space.poll()
                result.set(is_complete)
            except DiskFullError:
                result.set(False)
            except NodeError as error:
                result.set_exception(error)
            finally:
                if not result.ready():
                    result.set_exception(Stopping("the node is stopping"))

    def _clean_up(self) -> None:
        try:
            with suppress(DiskFullError):  # a later poll tries again
                self._snapshots.free_space()
        finally:
            self._is_cleaning_up = False

    def _transfer_leadership(self) -> None:
        try:
            self._leader_transfer.transfer_for_disk_space(self._grace_seconds)
        finally:
            self._is_transferring = False


# --------------------------------------------------------------------- deleted write-ahead log
# A job that frees disk space by deleting ``*.log`` also deletes RocksDB's write-ahead log. Writes
# to the open file still succeed, but a restart would not find them. They are all still in memory,
# so a flush saves them.

LOG_CHECK_SECONDS = 1.0


class WriteAheadLogGuard:
    """Makes the Raft log durable again after its write-ahead log was deleted."""

    def __init__(self, deps: NodeDependencies, snapshots: SnapshotManager) -> None:
        self._directory = deps.directory
        self._events = deps.events
        self._snapshots = snapshots
        self._check_at = 0.0
        self._is_repairing = self._is_reported = False

    def is_due(self) -> bool:
        """Return whether ``repair`` must be called now."""
        if self._is_repairing or time.monotonic() < self._check_at:
            return False
        self._check_at = time.monotonic() + LOG_CHECK_SECONDS
        self._is_repairing = self._directory.log.lacks_write_ahead_log()
        self._is_reported &= self._is_repairing
        return self._is_repairing

    def repair(self) -> None:
        """Save the writes, and warn once."""
        try:
            with suppress(DiskFullError):  # a later poll tries again
                self._snapshots.run_exclusive(self._directory.log.flush)
                if not self._is_reported:
                    self._is_reported = True
                    self._events.emit(
                        "disk",
                        f"a write-ahead log in {self._directory.path} was deleted, and the Raft "
                        "log was saved from memory; let no job delete *.log files there",
                        logging.WARNING,
                    )
        finally:
            self._is_repairing = False


# --------------------------------------------------------------------- directory size
# Keeps the size of the data directory current, without blocking the node or an idle machine.

BUSY_SECONDS, IDLE_SECONDS = 2.0, 30.0
_START_SECONDS = 0.5  # by then a new directory has its ballast
_MAX_TIME_SHARE = 1 / 500  # lengthens the interval for a directory with many files


class DirectorySize:
    """Updates ``directory_bytes`` of a monitor, more often while entries are being applied."""

    def __init__(self, path: Path, space: DiskSpaceMonitor) -> None:
        self._path = path
        self._space = space
        self._measured_at = time.monotonic() - BUSY_SECONDS + _START_SECONDS
        self._interval = BUSY_SECONDS
        self._applied_index = -1

    def is_due(self, applied_index: int) -> bool:
        """Return whether to call ``measure`` now. Nothing is due again until that has finished."""
        is_idle = applied_index == self._applied_index
        interval = max(self._interval, IDLE_SECONDS if is_idle else BUSY_SECONDS)
        if time.monotonic() < self._measured_at + interval:
            return False
        self._measured_at, self._applied_index = float("inf"), applied_index
        return True

    def measure(self) -> None:
        """Measure in a native thread. Blocks the greenlet."""
        self._space.directory_bytes, seconds = gevent.get_hub().threadpool.apply(self._measure)
        self._measured_at, self._interval = time.monotonic(), seconds / _MAX_TIME_SHARE

    def _measure(self) -> tuple[int, float]:
        started = time.thread_time()
        return sum(measure_files(self._path)), time.thread_time() - started


# --------------------------------------------------------------------- history trim
# Compacts the MVCC history when disk space is low, so that history never blocks writes.
#
# Each node checks its own disk, but the compaction goes through the Raft log. All members therefore
# keep the same history: as much as fits on the member with the least free space.

POLL_SECONDS = 1.0
PROPOSAL_TIMEOUT_SECONDS = 5.0  # timeout of a proposed compaction, which is then retried
FREE_SPACE_DIVISOR = 2  # the history may use 1/N of the free space above the reserve
URGENT_EXCESS_BYTES = 4 << 20  # with more to remove, compactions follow each other without a pause


def history_room_bytes(space: DiskSpaceMonitor) -> int:
    """Return the size of the largest history that this node's disk allows."""
    return max(1, (space.free_bytes - space.reserve_bytes) // FREE_SPACE_DIVISOR)


class HistoryTrimmer:
    """Limits the size of the history according to this node's free disk space."""

    def __init__(
        self,
        machine: StateMachine,
        space: DiskSpaceMonitor,
        writes: WriteQueue,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._machine = machine
        self._space = space
        self._writes = writes
        self._clock = clock
        self._next_poll_at = float("-inf")
        self._is_proposing = False
        self.deadline = 0.0  # for the ``replica.writes.Pending`` protocol

    def poll(self) -> None:
        """Propose a compaction if the history is too large. Checks once a second, in a few µs."""
        if not self._machine.revision or self._clock() < self._next_poll_at or self._is_proposing:
            return
        self._next_poll_at = self._clock() + POLL_SECONDS
        limits = Compact(kept_bytes=self._max_bytes())
        if self._machine.would_compact(limits):
            self.deadline = self._clock() + PROPOSAL_TIMEOUT_SECONDS
            self._is_proposing = True
            try:
                self._writes.add(encode_command(self._machine.resolve_limits(limits)), None, self)
            except Overloaded:
                self._is_proposing = False

    def _max_bytes(self) -> int:
        return history_room_bytes(self._space)

    def resolve(self, outcome: object) -> None:
        """Handle the proposal's result: check again soon, in case more must be compacted.

        A compaction removes at most 1,000 records, and the history may have millions.
        """
        self._is_proposing = False
        self._next_poll_at = float("-inf")
        if isinstance(outcome, NodeError):
            return
        if self._machine.history_bytes() > self._max_bytes() + URGENT_EXCESS_BYTES:
            self.poll()
