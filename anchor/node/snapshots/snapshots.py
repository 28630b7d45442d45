"""Takes snapshots of this node's state, keeps them while they are read, and truncates the log.

Slow file operations run in a native thread, one at a time: creating a snapshot, reclaiming the
space of dropped entries, closing a replaced state, and scrubbing. Changes to the log take a few µs
on the event loop.
"""

from __future__ import annotations

import logging
import shutil
import sys
import time
from collections import Counter
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Self

import gevent
from gevent.lock import BoundedSemaphore

from anchor.event_loop import aligned_timers
from anchor.node.recorders.timing import Histogram
from anchor.replica.errors import Stopping
from anchor.storage import CorruptionError, DiskFullError, StorageError
from anchor.storage.log.rocks_log import max_log_bytes
from anchor.system.file_status import exists

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.node.events import Events
    from anchor.raft import Configuration, Raft, SnapshotMetadata
    from anchor.storage import DataDirectory, Snapshot


CHECK_SECONDS = 0.2
# After a crash, a node applies again what it had not flushed. Renewals are so small that minutes of
# them fit into a memtable, and their leases would expire during that replay.
MAX_REPLAY_SECONDS = 1.0
# Snapshots take at most this fraction of the time, but the pause after one is capped.
TIME_SHARE = 0.1
MAX_REST_SECONDS = 30.0
DISK_FULL_SECONDS = 10.0  # retry interval after a full disk
DEMAND_SECONDS = 10.0  # much longer than a heartbeat interval
MIN_TAIL_BYTES = 4 << 20  # log kept for slow members, however small the state is
RECLAIM_SECONDS = 10.0  # how long dropped entries may wait to be reclaimed with the next ones
CHEAP_RECLAIM_BYTES = 4 << 20  # a log of this size is rewritten without waiting


def pause_seconds(elapsed: float) -> float:
    """Return how long to pause after a file operation that took ``elapsed`` seconds."""
    return min(elapsed / TIME_SHARE, MAX_REST_SECONDS)


class HeldSnapshot:
    """A snapshot whose files are kept until ``release`` or the end of a ``with`` block."""

    def __init__(self, snapshots: SnapshotManager, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._snapshots: SnapshotManager | None = snapshots

    def release(self) -> None:
        """Allow the snapshot to be deleted. This is idempotent."""
        if self._snapshots is not None:
            self._snapshots.release(self.snapshot)
            self._snapshots = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


class SnapshotManager:
    """Takes snapshots and compacts the log. Start ``run`` in its own greenlet."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        directory: DataDirectory,
        raft: Raft,
        thresholds: Thresholds,
        events: Events,
        *,
        die: Callable[[StorageError], None],
        before_taking: Callable[[], None] = lambda: None,
        apply_seconds: Callable[[], float] = lambda: 0.0,
        archived_index: Callable[[], int] = lambda: sys.maxsize,
    ) -> None:
        """``die`` is called with a storage error from which the node cannot recover.

        ``before_taking`` is called before each snapshot, and must take at most a few ms.
        ``apply_seconds`` returns the total time that the node has spent on applying entries.
        """
        self._directory = directory
        self._events = events
        self._die = die
        self._stopped = False
        self._raft = raft
        self._configured_thresholds = thresholds
        self._lock = BoundedSemaphore(1)
        self._thread_job: Any = None  # the current or last job in the native thread
        self._scrubber = directory.scrub()
        # by member: the index after which the log is retained
        self._retained_after: dict[str, int] = {}
        self._paused_until = 0.0
        self._disk_was_full = False
        self._dropped_at = float("-inf")
        self._is_reclaim_pending = directory.log.has_reclaimable_entries()
        self._before_taking = before_taking
        self._apply_seconds = apply_seconds
        self._flushed_apply_seconds = 0.0
        self.archived_index = archived_index  # later entries are retained
        self._demand_until = 0.0
        self._installed_by: int | None = None  # number of the Ready that installed a snapshot
        self.taken_at: float | None = self._read_time()
        self.save_durations = Histogram()
        self.sent: Counter[str] = Counter()  # by recipient
        self.failed: Counter[str] = Counter()

    def take(self) -> HeldSnapshot:
        """Return a held snapshot that includes everything applied so far. Blocks this greenlet.

        Raises StorageError (DiskFullError for a full disk) or Stopping.
        """
        with self._lock:
            newest, snapshot = self.newest, None
            if newest and newest.last_included_index == self._raft.last_applied:
                snapshot = self._find(newest)
            if snapshot is None:
                self._directory.check_flush_space()
                started_at = time.monotonic()
                self._before_taking()
                snapshot = self._in_thread(self._directory.create_snapshot)
                self.save_durations.add(time.monotonic() - started_at)
                self._record(snapshot.metadata)
            self._directory.snapshots.hold(snapshot)
            return HeldSnapshot(self, snapshot)

    def find(self, metadata: SnapshotMetadata) -> HeldSnapshot | None:
        """Return and hold the snapshot with this metadata, if it exists. Blocks this greenlet."""
        with self._lock:
            snapshot = self._find(metadata)
            if snapshot is None:
                return None
            self._directory.snapshots.hold(snapshot)
            return HeldSnapshot(self, snapshot)

    def _find(self, metadata: SnapshotMetadata) -> Snapshot | None:
        """Return the snapshot, or None. A snapshot with a corrupt manifest is discarded."""
        try:
            return self._directory.snapshots.find(metadata)
        except CorruptionError as error:
            message = f"discarding a corrupt snapshot: {error.path}: {error.detail}"
            self._events.emit("snapshot", message, logging.WARNING)
            self._directory.snapshots.discard(metadata)
            return None

    def release(self, snapshot: Snapshot) -> None:
        self._directory.snapshots.release(snapshot)

    def discard(self, metadata: SnapshotMetadata) -> None:
        """Delete a corrupt snapshot."""
        self.run_exclusive(lambda: self._directory.snapshots.discard(metadata))

    def run_exclusive[T](self, call: Callable[[], T]) -> T:
        """Run ``call`` in a native thread, excluding other file operations.

        Blocks this greenlet.
        """
        with self._lock:
            return self._in_thread(call)

    def reopen_state(self) -> bool:
        """Reopen the state, which blocks the node for a few ms; False if it is being read."""
        with self._lock:
            if self._thread_job is not None:
                self._thread_job.wait()
            if self._stopped or self._directory.state.views:
                return False
            self._scrubber.close()
            self._directory.state.reopen()
            self._scrubber = self._directory.scrub()
        self._events.emit("disk", "reopened the state after a compaction ran out of disk space")
        return True

    def expect_demand(self) -> None:
        """Keep the newest snapshot for now, because the core will request it on a heartbeat."""
        self._demand_until = time.monotonic() + DEMAND_SECONDS

    def retain_log(self, member_id: str, index: int) -> None:
        """Retain the entries after ``index`` for this member."""
        self._retained_after[member_id] = index

    def release_log(self, member_id: str) -> None:
        """Stop retaining entries for this member."""
        self._retained_after.pop(member_id, None)

    def limit_retained_log(self, member_id: str, state_bytes: int) -> None:
        """Stop retaining entries for a member once they are larger than the state.

        A new snapshot would arrive sooner, and a slow link must not fill this disk.
        """
        index = self._retained_after.get(member_id)
        limit = max(state_bytes, self._thresholds.size_bytes)
        if index is not None and self._directory.log.sizes.bytes_after(index) > limit:
            self.release_log(member_id)

    @property
    def _thresholds(self) -> Thresholds:
        return self._configured_thresholds.within(self._directory.spare_bytes())

    @property
    def newest(self) -> SnapshotMetadata | None:
        """The metadata of the newest snapshot."""
        return self._directory.log.snapshot()

    def is_old(self) -> bool:
        """Return whether enough log follows the newest snapshot to justify a new one."""
        newest = self.newest
        index = newest.last_included_index if newest else 0
        return (
            self._raft.last_applied - index > self._thresholds.tail_entries
            or self._applied_bytes_after(index) > self._thresholds.tail_bytes // 8
        )

    def _applied_bytes_after(self, index: int) -> int:
        """Return the size of the applied entries after ``index``."""
        sizes = self._directory.log.sizes
        return sizes.bytes_after(index) - sizes.bytes_after(self._raft.last_applied)

    def run(self) -> None:
        """Take snapshots when they are due and truncate the log, until the node stops."""
        while not self._stopped:
            gevent.sleep(aligned_timers.until(CHECK_SECONDS))
            try:
                self.free_space()
                if self._is_due():
                    self._compact()
                self.limit_replay()
                if self._directory.can_flush():
                    self._drop_prefix(at_least=self._thresholds.tail_entries // 2 + 1)
                if self._is_reclaim_due():
                    self._reclaim()
            except DiskFullError as error:
                self._wait_for_space(error)

    def limit_replay(self) -> None:
        """Flush the state if a restart would take long to apply the log. Blocks this greenlet."""
        seconds = self._apply_seconds()
        if seconds - self._flushed_apply_seconds >= MAX_REPLAY_SECONDS:
            self._flushed_apply_seconds = seconds
            with self._lock:
                if not self._directory.is_short_of_space():
                    self._in_thread(self._directory.state.flush)

    def _is_due(self) -> bool:
        if self._raft.is_removed:
            return False  # after a restart only the log shows the removal, and it no longer grows
        newest = self.newest
        snapshot_index = newest.last_included_index if newest else 0
        size_bytes = self._applied_bytes_after(snapshot_index)
        return self._may_begin(size_bytes) and self._thresholds.are_exceeded(
            stagger_of(self._raft.id, self._raft.configuration),
            snapshot_index,
            self._raft.last_applied,
            size_bytes,
        )

    def _may_begin(self, size_bytes: int) -> bool:
        """Return whether the pause is over, or the log is too large for the disk to wait."""
        if time.monotonic() >= self._paused_until:
            return True
        max_bytes = 2 * max_log_bytes(self._directory.spare_bytes())
        return size_bytes > max_bytes and not self._disk_was_full

    def _compact(self) -> None:
        started_at = time.monotonic()
        self._flushed_apply_seconds = self._apply_seconds()
        is_kept = self._is_in_demand() or not self._directory.is_short_of_space()
        metadata = self._take_one() if is_kept else self._flush()
        self._drop_prefix(at_least=1)
        elapsed = time.monotonic() - started_at
        self._paused_until = time.monotonic() + pause_seconds(elapsed)
        self._disk_was_full = False
        index, first_index = metadata.last_included_index, self._directory.log.first_index()
        self._events.emit(
            "snapshot",
            f"{'took a snapshot of' if is_kept else 'the state is durable up to'} entry {index} "
            f"in {elapsed:.3f} s; the log starts at {first_index}",
            logging.DEBUG,
            last_included_index=index,
        )

    def _take_one(self) -> SnapshotMetadata:
        with self.take() as held:
            return held.snapshot.metadata

    def _flush(self) -> SnapshotMetadata:
        """Flush the state, so that the log can be truncated without creating a snapshot.

        A snapshot would pin all tables that compactions replace afterwards.
        """
        with self._lock:
            self._directory.check_flush_space()
            self._before_taking()
            metadata: SnapshotMetadata = self._directory.state_metadata()
            self._in_thread(self._directory.state.flush)
            self._record(metadata)
        return metadata

    def _record(self, metadata: SnapshotMetadata) -> None:
        newest = self.newest
        # A leader's snapshot may have replaced the state meanwhile.
        if newest is None or metadata.last_included_index > newest.last_included_index:
            self._directory.log.record_snapshot(metadata)
            self.taken_at = time.time()

    def shorten_log(self) -> None:
        """Drop the applied entries now, except for a tail that is no larger than the state.

        A member that is further behind catches up faster from a snapshot. Blocks this greenlet.
        Raises StorageError.
        """
        if self._raft.is_removed:
            return
        if self._is_in_demand():
            self._take_one()
        else:
            self._flush()
        tail_bytes = max(MIN_TAIL_BYTES, self._directory.state.table_bytes())
        self._drop_prefix(at_least=1, max_tail_bytes=tail_bytes)
        if self._is_reclaim_pending:
            self._reclaim()

    def drop_log(self, index: int) -> None:
        """Drop the entries up to ``index``, even if a member needs them. Non-blocking.

        Call ``shorten_log`` first, once that entry is applied. Raises Stopping on a removed member.
        """
        newest = self.newest
        if newest is None or newest.last_included_index < index:
            raise Stopping("the node was removed from the cluster")
        self._raft.log.evict(index)  # The cache would pass them on to a member that joins later.
        if index >= self._directory.log.first_index():
            self._directory.log.drop_prefix(index)

    def _drop_prefix(self, *, at_least: int, max_tail_bytes: int = sys.maxsize) -> None:
        """Drop the entries that no member needs, if there are at least ``at_least`` of them."""
        log, thresholds, newest = self._directory.log, self._thresholds, self.newest
        if newest is None:
            return
        end, tail_bytes = newest.last_included_index, min(thresholds.tail_bytes, max_tail_bytes)
        last_dropped = max(end - thresholds.tail_entries, log.sizes.first_after(tail_bytes, end))
        last_dropped = min(last_dropped, end, *self._retained_after.values())
        last_dropped = min(last_dropped, self.archived_index())
        if last_dropped - log.first_index() + 1 >= at_least:
            log.drop_prefix(last_dropped)
            self._is_reclaim_pending = True
            is_cheap = log.sizes.bytes_after(last_dropped) <= CHEAP_RECLAIM_BYTES
            is_postponed = not is_cheap and self._can_postpone_reclaim()
            self._dropped_at = time.monotonic()
            if not is_postponed:
                self._reclaim()

    def _can_postpone_reclaim(self) -> bool:
        """Return whether dropped entries can wait, because more will be dropped soon.

        Reclaiming rewrites all remaining entries. Under sustained large writes, doing so after
        every snapshot wrote 1.74 bytes for each byte of half-random 20 KB entries instead of 1.59.
        """
        is_busy = time.monotonic() < self._dropped_at + RECLAIM_SECONDS
        return is_busy and self._directory.log.can_postpone_reclaim(self._directory.spare_bytes())

    def _is_reclaim_due(self) -> bool:
        """Return whether a postponed reclaim should run now, and its output fits on the disk."""
        if not self._is_reclaim_pending or self._can_postpone_reclaim():
            return False
        directory = self._directory
        needed_bytes = directory.disk.flush_reserve_bytes + directory.log.sizes.bytes_after(0)
        return directory.free_bytes() > needed_bytes

    def _reclaim(self) -> None:
        self._is_reclaim_pending = False
        self.run_exclusive(self._directory.log.reclaim)

    def free_space(self) -> None:
        """If disk space is low, delete all snapshots that no member is about to receive.

        Blocks this greenlet, but does not take the file lock, because writes may be waiting for
        this. A snapshot that is being created is not recorded yet, and stays.
        """
        if self.newest is not None and self._directory.is_short_of_space():
            self.remove_unneeded()

    def remove_unneeded(self) -> None:
        """Remove the snapshots that no member is getting or about to get. Blocks this greenlet."""
        directory, newest = self._directory, self.newest
        if newest is not None and not self._is_in_demand():
            for path in directory.snapshots.set_aside(newest):
                gevent.get_hub().threadpool.apply(shutil.rmtree, (path,), {"ignore_errors": True})

    def remove(self, paths: set[Path]) -> bool:
        """Remove these snapshots unless they are held; True once all are gone. Blocks the greenlet.

        Those that are gone are taken out of ``paths``, because a new one may get the same name.
        """
        newest = self.newest
        removed = self._directory.snapshots.set_aside(newest, paths) if newest else []
        paths.update(removed)
        paths.intersection_update([path for path in paths if exists(path)])
        for path in removed:
            gevent.get_hub().threadpool.apply(shutil.rmtree, (path,), {"ignore_errors": True})
        return not paths

    def _is_in_demand(self) -> bool:
        return bool(self._retained_after) or time.monotonic() < self._demand_until

    def _wait_for_space(self, error: DiskFullError) -> None:
        if not self._disk_was_full:
            message = f"cannot take a snapshot, so the log grows: {error}"
            self._events.emit("snapshot", message, logging.WARNING)
        self._disk_was_full = True
        self._paused_until = time.monotonic() + DISK_FULL_SECONDS

    def _read_time(self) -> float | None:
        newest = self.newest
        snapshot = self._find(newest) if newest else None
        return snapshot.path.stat().st_mtime if snapshot else None

    def on_installed(self, number: int) -> None:
        """Record that the Ready with this number replaced the state with a leader's snapshot."""
        self._installed_by = number
        self.taken_at = time.time()

    def on_synced(self, number: int) -> None:
        """Record that all Readys up to this number are durable; clean up after an installation."""
        if self._installed_by is not None and number >= self._installed_by:
            self._installed_by = None
            self._directory.switch_is_durable()
            gevent.spawn(self._clean_up)

    def _clean_up(self) -> None:
        try:
            self.run_exclusive(self._retire)
        except Stopping:
            pass  # the next start cleans up
        except StorageError as error:
            self._die(error)

    def _retire(self) -> None:
        self._scrubber.close()
        self._directory.retire()
        self._scrubber = self._directory.scrub()
        # A member that only receives snapshots never creates one, which is when old ones are
        # deleted.
        self._directory.snapshots.remove_old()
        self._directory.log.reclaim()

    def scrub(self) -> bool:
        """Verify the next slice of the data on disk; return True at the end of a pass.

        Blocks this greenlet. Raises CorruptionError.
        """
        return self.run_exclusive(self._scrub_slice)

    def _scrub_slice(self) -> bool:
        return self._scrubber.step()

    def check_running(self) -> None:
        """Raise Stopping after ``halt``."""
        if self._stopped:
            raise Stopping("the node is stopping")

    def halt(self) -> None:
        """Start no further file operations."""
        self._stopped = True

    def stop(self, timeout_seconds: float) -> bool:
        """Release the directory; False if a file operation is still running. Kill ``run`` first."""
        self.halt()
        if self._thread_job is not None and not self._thread_job.ready():
            self._thread_job.wait(timeout_seconds)
            if not self._thread_job.ready():
                return False
        self._scrubber.close()
        return True

    def _in_thread[T](self, call: Callable[[], T]) -> T:
        # The previous job may still be running if the greenlet that waited for it was killed.
        if self._thread_job is not None:
            self._thread_job.wait()
        self.check_running()
        self._thread_job = gevent.get_hub().threadpool.spawn(call)
        result: T = self._thread_job.get()
        return result


# This fraction of a threshold stays in the log before the newest snapshot, so that slow members can
# catch up without a snapshot.
TAIL_SHARE = 0.25
_SPREAD = 0.25  # of the byte threshold


@dataclass(frozen=True, slots=True)
class Thresholds:
    """How much log may follow a snapshot before the next one is due.

    All members apply the same entries, so they would all take snapshots at the same time. Each one
    therefore offsets its schedule by its rank among the members. The offsets spread evenly over the
    entry threshold, and over a quarter of the byte threshold.
    """

    entries: int
    size_bytes: int

    @property
    def tail_entries(self) -> int:
        """The number of entries that are kept for slow members."""
        return int(self.entries * TAIL_SHARE)

    @property
    def tail_bytes(self) -> int:
        """The size limit of the entries that are kept for slow members."""
        return int(self.size_bytes * TAIL_SHARE)

    def within(self, spare_bytes: int) -> Thresholds:
        """Return these thresholds, lowered if necessary to fit the spare disk space."""
        max_bytes = max_log_bytes(spare_bytes)
        return self if self.size_bytes <= max_bytes else replace(self, size_bytes=max_bytes)

    def are_exceeded(
        self, stagger: float, snapshot_index: int, applied_index: int, size_bytes: int
    ) -> bool:
        """Return whether a snapshot is due. ``size_bytes`` is the log size since the last one."""
        if applied_index <= snapshot_index:
            return False
        phase = int(self.entries * stagger)
        by_entries = (applied_index + phase) // self.entries
        return by_entries > (
            snapshot_index + phase
        ) // self.entries or size_bytes >= self.size_bytes * (1 - _SPREAD * stagger)


def stagger_of(member_id: str, configuration: Configuration) -> float:
    """Return the member's rank as a fraction: 0 for the first, below 1 for the last."""
    ids = sorted(configuration.members)
    return ids.index(member_id) / len(ids) if member_id in ids else 0.0
