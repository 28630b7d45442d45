"""Acts on the disk space measurements.

The manager trims the history, rejects queued writes that no longer fit, transfers leadership to a
member with more free space, and starts compactions that reclaim the space of deleted data.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from gevent.event import AsyncResult
from gevent.lock import BoundedSemaphore

from anchor.node.diskspace.compactor import StateCompactor
from anchor.node.diskspace.history_trim import HistoryTrimmer
from anchor.node.diskspace.monitor import DirectorySize, DiskSpaceMonitor
from anchor.node.diskspace.periodic import PeriodicChecks
from anchor.node.diskspace.quota import QuotaThrottle, QuotaUsage, rough_data_bytes
from anchor.node.diskspace.quota_reserve import QuotaReserve
from anchor.node.diskspace.reclaim import SpaceReclaimer
from anchor.node.diskspace.wal_guard import WriteAheadLogGuard
from anchor.raft import Role
from anchor.replica.errors import DiskFull, NodeError, Stopping
from anchor.storage import DiskFullError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.inspection import Inspection
    from anchor.node.membership.leader_transfer import LeaderTransfer
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.replica.replica import Replica


class DiskSpaceManager:
    """Owns the disk space components and starts their background work."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        deps: NodeDependencies,
        replica: Replica,
        snapshots: SnapshotManager,
        leader_transfer: LeaderTransfer,
        spawn: Callable[[Callable[[], None]], object],
        *,
        inspection: Inspection,
    ) -> None:
        """``spawn`` runs a slow function in a new greenlet."""
        machine, writes = deps.machine, replica.writes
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
        self._checks = PeriodicChecks(deps.directory.path, deps.events)
        self._machine = machine
        self._raft = deps.raft
        self._writes = writes
        self._leader_transfer = leader_transfer
        self._spawn = spawn
        self._grace_seconds = deps.election_timeout_seconds
        self.history_trimmer = HistoryTrimmer(
            replica, self.space, inspection, deps.events, dead_bytes=self._compactor.dead_bytes
        )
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
        self._checks.run(self._poll)

    def _start(self, task: Callable[[], None]) -> None:
        self._spawn(partial(self._checks.run, task))

    def _poll(self) -> None:
        space, raft = self.space, self._raft
        space.poll()
        raft.set_free_space(space.level)
        if space.is_full:
            self._writes.reject_queued(space.admit_or_reject)
        if space.is_full and raft.role is Role.LEADER and not self._is_transferring:
            self._is_transferring = True
            self._spawn(self._transfer_leadership)
        if space.needs_cleanup and not self._is_cleaning_up:
            self._is_cleaning_up = True
            self._start(self._clean_up)
        if space.accepts_deletions and self._log_guard.is_due():  # a flush needs the same space
            self._start(self._log_guard.repair)
        if self.history_trimmer.is_due():
            self._spawn(self.history_trimmer.check_majority)
        applied_index = self._machine.applied_index
        if self._directory_size.is_due(applied_index):
            self._spawn(self._directory_size.measure)
        if self._compactor.is_due(applied_index):
            self._start(lambda: self._compactor.free_space(applied_index))
        elif self._compactor.is_history_due():
            self._start(self._compactor.compact_history_range)
        elif self.reclaimer.is_due():
            self._start(self.reclaimer.check)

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
