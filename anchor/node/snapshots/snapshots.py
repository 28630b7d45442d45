"""Snapshots of this node's own state: taken when due, held while somebody reads them.

Whatever takes its time runs in a native thread, one thing at a time: making a snapshot, giving the
space of dropped entries back, closing a state that was replaced, and the slices of the scrub. What
changes the log is a few µs on the hub.
"""

from __future__ import annotations

import logging
import shutil
import sys
import time
from collections import Counter
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Self, TypeVar

import gevent
from gevent.lock import BoundedSemaphore

from anchor.node.monitoring.histograms import Histogram
from anchor.node.snapshots.compaction import Thresholds, max_log_bytes, stagger_of
from anchor.replica.errors import Stopping
from anchor.storage import CorruptionError, DiskFullError, StorageError
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events
    from anchor.raft import Raft, SnapshotMetadata
    from anchor.storage import DataDirectory, Snapshot

_T = TypeVar("_T")

CHECK_SECONDS = 0.2
# At most this share of the time goes into snapshots, unless they come more rarely than that anyway.
TIME_SHARE = 0.1
MAX_REST_SECONDS = 30.0
DISK_FULL_SECONDS = 10.0  # until it is tried again
DEMAND_SECONDS = 10.0  # by far more than a heartbeat
MIN_TAIL_BYTES = 4 << 20  # of the log, for slow members, however small the state is


def rest_seconds(elapsed: float) -> float:
    """Give how long to leave the files alone after work on them that took so long."""
    return min(elapsed / TIME_SHARE, MAX_REST_SECONDS)


class HeldSnapshot:
    """A snapshot whose files stay until ``release``, or the end of a ``with``."""

    def __init__(self, snapshots: SnapshotManager, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._snapshots: SnapshotManager | None = snapshots

    def release(self) -> None:
        """Let it go; may be called again."""
        if self._snapshots is not None:
            self._snapshots.release(self.snapshot)
            self._snapshots = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


class SnapshotManager:
    """Takes snapshots and compacts the log. ``run`` is for a greenlet of its own."""

    def __init__(
        self,
        directory: DataDirectory,
        raft: Raft,
        thresholds: Thresholds,
        events: Events,
        *,
        die: Callable[[StorageError], None],
    ) -> None:
        """``die`` is called with what went wrong, if the node cannot go on after it."""
        self._directory = directory
        self._events = events
        self._die = die
        self._stopped = False
        self._raft = raft
        self._configured_thresholds = thresholds
        self._lock = BoundedSemaphore(1)
        self._thread_job: Any = None  # what the native thread does, or did last
        self._scrubber = directory.scrub()
        self._retained_after: dict[str, int] = {}  # by member: the last entry it has, or gets
        self._rest_until = 0.0
        self._disk_was_full = False
        self.before_taking: Callable[[], None] = lambda: None  # some µs or ms
        self._demand_until = 0.0
        self._installed_by: int | None = None  # the Ready whose snapshot replaced the state
        self.taken_at: float | None = self._read_time()
        self.save_durations = Histogram()
        self.sent: Counter[str] = Counter()  # to others, by their ids
        self.failed: Counter[str] = Counter()

    def take(self) -> HeldSnapshot:
        """Give a snapshot of the state as it is now, or a little later.

        Blocks this greenlet until it is made. Raises StorageError: DiskFullError, if that is why;
        Stopping.
        """
        with self._lock:
            newest, snapshot = self.newest, None
            if newest and newest.last_included_index == self._raft.last_applied:
                snapshot = self._find(newest)
            if snapshot is None:
                self._check_space()
                started_at = time.monotonic()
                self.before_taking()
                snapshot = self._in_thread(self._directory.create_snapshot)
                self.save_durations.add(time.monotonic() - started_at)
                self._record(snapshot.metadata)
            self._directory.snapshots.hold(snapshot)
            return HeldSnapshot(self, snapshot)

    def find(self, metadata: SnapshotMetadata) -> HeldSnapshot | None:
        """Give the snapshot that ends with this entry, if it is here. Blocks this greenlet."""
        with self._lock:
            snapshot = self._find(metadata)
            if snapshot is None:
                return None
            self._directory.snapshots.hold(snapshot)
            return HeldSnapshot(self, snapshot)

    def _find(self, metadata: SnapshotMetadata) -> Snapshot | None:
        """Give a snapshot; one whose manifest is damaged is none, and goes."""
        try:
            return self._directory.snapshots.find(metadata)
        except CorruptionError as error:
            message = f"drops a damaged snapshot: {error.path}: {error.detail}"
            self._events.emit("snapshot", message, logging.WARNING)
            self._directory.snapshots.discard(metadata)
            return None

    def release(self, snapshot: Snapshot) -> None:
        self._directory.snapshots.release(snapshot)

    def discard(self, metadata: SnapshotMetadata) -> None:
        """Remove a damaged snapshot."""
        self._exclusively(lambda: self._directory.snapshots.discard(metadata))

    def run_exclusive(self, call: Callable[[], None]) -> None:
        """Make a blocking call while nothing else here works on the files. Blocks this greenlet."""
        self._exclusively(call)

    def reopen_state(self) -> bool:
        """Open the state anew, which takes the whole node some ms; False if somebody reads it."""
        with self._lock:
            if self._thread_job is not None:
                self._thread_job.wait()
            if self._stopped or self._directory.state.views:
                return False
            self._scrubber.close()
            self._directory.state.reopen()
            self._scrubber = self._directory.scrub()
        self._events.emit("disk", "opened the state anew: a compaction had run out of room")
        return True

    def expect_demand(self) -> None:
        """The core will ask for the newest at one of its next heartbeats: it has to stay."""
        self._demand_until = time.monotonic() + DEMAND_SECONDS

    def retain_log(self, member_id: str, index: int) -> None:
        """Drop no entry after ``index``: the member will need it."""
        self._retained_after[member_id] = index

    def release_log(self, member_id: str) -> None:
        """The member has what it needs, or will never have it."""
        self._retained_after.pop(member_id, None)

    def limit_retained_log(self, member_id: str, state_bytes: int) -> None:
        """Keep no more log for a member than the state has bytes: that would get there sooner.

        What a slow link cannot carry must not fill this disk.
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
        """What the newest snapshot stands for."""
        return self._directory.log.snapshot()

    def is_old(self) -> bool:
        """Whether so much of the log follows the newest that it is worth taking another one."""
        newest = self.newest
        index = newest.last_included_index if newest else 0
        return (
            self._raft.last_applied - index > self._thresholds.tail_entries
            or self._applied_bytes_after(index) > self._thresholds.tail_bytes // 8
        )

    def _applied_bytes_after(self, index: int) -> int:
        """The size of the log from there to the last applied entry."""
        sizes = self._directory.log.sizes
        return sizes.bytes_after(index) - sizes.bytes_after(self._raft.last_applied)

    def status(self) -> dict[str, object]:
        """What ``GET /status`` says of them."""
        newest = self.newest
        taken_at = self.taken_at
        return {
            "snapshot_index": newest.last_included_index if newest else 0,
            "snapshot_time": None
            if newest is None or taken_at is None
            else datetime.fromtimestamp(taken_at, UTC).isoformat(timespec="seconds"),
        }

    # ----------------------------------------------------------------- compaction

    def run(self) -> None:
        """Take a snapshot whenever one is due, and drop what it stands for."""
        while not self._stopped:
            gevent.sleep(aligned_timers.until(CHECK_SECONDS))
            try:
                self.free_space()
                if self._is_due():
                    self._compact()
                self._drop_prefix(at_least=self._thresholds.tail_entries // 2 + 1)
            except DiskFullError as error:
                self._wait_for_space(error)

    def _is_due(self) -> bool:
        if self._raft.is_removed:
            return False  # the log is all that says so after a restart; and it grows no more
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
        """Whether the files have rested, or a log of this size leaves no room to wait for that."""
        if time.monotonic() >= self._rest_until:
            return True
        max_bytes = 2 * max_log_bytes(self._directory.spare_bytes())
        return size_bytes > max_bytes and not self._disk_was_full

    def _compact(self) -> None:
        started_at = time.monotonic()
        is_kept = self._is_in_demand() or not self._directory.is_short_of_space()
        metadata = self._take_one() if is_kept else self._flush()
        self._drop_prefix(at_least=1)
        elapsed = time.monotonic() - started_at
        self._rest_until = time.monotonic() + rest_seconds(elapsed)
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
        """Make the state durable; so the log may begin there, though there is no snapshot.

        One would hold all tables that a compaction replaces meanwhile.
        """
        with self._lock:
            self._check_space()
            self.before_taking()
            metadata: SnapshotMetadata = self._directory.state_metadata()
            self._in_thread(self._directory.state.flush)
            self._record(metadata)
        return metadata

    def _record(self, metadata: SnapshotMetadata) -> None:
        newest = self.newest
        # It may be of a state that another one has replaced meanwhile.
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

    def _drop_prefix(self, *, at_least: int, max_tail_bytes: int = sys.maxsize) -> None:
        """Drop what nobody near needs any more, if it is that many entries."""
        log, thresholds, newest = self._directory.log, self._thresholds, self.newest
        if newest is None:
            return
        end, tail_bytes = newest.last_included_index, min(thresholds.tail_bytes, max_tail_bytes)
        last_dropped = max(end - thresholds.tail_entries, log.sizes.first_after(tail_bytes, end))
        last_dropped = min(last_dropped, end, *self._retained_after.values())
        if last_dropped - log.first_index() + 1 >= at_least:
            log.drop_prefix(last_dropped)
            self._exclusively(log.reclaim)

    def free_space(self) -> None:
        """Where space is short, keep no snapshot unless a member is about to get it.

        Blocks this greenlet, but not for what else works on the files: whoever writes may wait for
        this. One that is being made is not recorded yet, and stays.
        """
        if self.newest is not None and self._directory.is_short_of_space():
            self.remove_unneeded()

    def remove_unneeded(self) -> None:
        """Remove the snapshots that no member is getting or about to get. Blocks this greenlet."""
        directory, newest = self._directory, self.newest
        if newest is not None and not self._is_in_demand():
            for path in directory.snapshots.set_aside(newest):
                gevent.get_hub().threadpool.apply(shutil.rmtree, (path,), {"ignore_errors": True})

    def _is_in_demand(self) -> bool:
        return bool(self._retained_after) or time.monotonic() < self._demand_until

    def _check_space(self) -> None:
        """Raise DiskFullError if there is no room for the flush that a snapshot begins with."""
        if self._directory.free_bytes() < self._directory.room.least_bytes:
            raise DiskFullError(f"{self._directory.path}: almost no space left on the disk")

    def _wait_for_space(self, error: DiskFullError) -> None:
        if not self._disk_was_full:
            message = f"cannot take a snapshot, so the log grows: {error}"
            self._events.emit("snapshot", message, logging.WARNING)
        self._disk_was_full = True
        self._rest_until = time.monotonic() + DISK_FULL_SECONDS

    def _read_time(self) -> float | None:
        newest = self.newest
        snapshot = self._find(newest) if newest else None
        return snapshot.path.stat().st_mtime if snapshot else None

    # ----------------------------------------------------------------- another state

    def on_installed(self, number: int) -> None:
        """The Ready of this number has put another state in the place of this node's."""
        self._installed_by = number
        self.taken_at = time.time()

    def on_synced(self, number: int) -> None:
        """All up to the Ready of this number is durable."""
        if self._installed_by is not None and number >= self._installed_by:
            self._installed_by = None
            self._directory.switch_is_durable()
            gevent.spawn(self._clean_up)

    def _clean_up(self) -> None:
        try:
            self._exclusively(self._retire)
        except Stopping:
            pass  # at the next start, then
        except StorageError as error:
            self._die(error)

    def _retire(self) -> None:
        self._scrubber.close()
        self._directory.retire()
        self._scrubber = self._directory.scrub()
        # A member that only ever gets snapshots makes none, and that is when the old ones go.
        self._directory.snapshots.remove_old()
        self._directory.log.reclaim()

    # ----------------------------------------------------------------- the native thread

    def scrub(self) -> bool:
        """Read a slice of what is on the disk; True if that was the last one of a pass.

        Blocks this greenlet. Raises CorruptionError.
        """
        return self._exclusively(self._scrub_slice)

    def _scrub_slice(self) -> bool:
        return self._scrubber.step()

    def halt(self) -> None:
        """Begin nothing any more."""
        self._stopped = True

    def stop(self, timeout_seconds: float) -> bool:
        """Let go of the directory; False if something still works on it. Kill ``run`` first."""
        self.halt()
        if self._thread_job is not None and not self._thread_job.ready():
            self._thread_job.wait(timeout_seconds)
            if not self._thread_job.ready():
                return False
        self._scrubber.close()
        return True

    def _exclusively(self, call: Callable[[], _T]) -> _T:
        with self._lock:
            return self._in_thread(call)

    def _in_thread(self, call: Callable[[], _T]) -> _T:
        # Whoever waited for the last thing may have been killed, and it goes on.
        if self._thread_job is not None:
            self._thread_job.wait()
        if self._stopped:
            raise Stopping("the node is stopping")
        self._thread_job = gevent.get_hub().threadpool.spawn(call)
        result: _T = self._thread_job.get()
        return result
