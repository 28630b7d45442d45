"""Monitors free disk space and the quota, and rejects writes that do not fit.

The node polls several times a second. The disk is *full* while free space is below the reserve
(:mod:`anchor.storage.disk_space`). The node then rejects writes that add data, and a leader
transfers leadership to a member with more space. Deletions are accepted as long as they fit,
because they free space. Below that level the node rejects all commands but still votes. The disk is
*exhausted* when even terms and votes might not fit, and the node stops participating. Each state
ends automatically when space is freed. A lack of inodes has the same effects.

Space may be low only because the node's own *cleanup* is pending: snapshots still link tables that
a compaction has replaced, the log has not been truncated yet, or blob files hold dead values.
Writes that add data then wait, as they do while the node compacts its state. That throttles clients
to what the machine can sustain. If the cleanup does not free enough space within
``CLEANUP_TIMEOUT_SECONDS``, the disk counts as full.

The quota applies to the compressed size of the current records, without the history. Over the
quota, only deletions and what :mod:`anchor.node.diskspace.quota_reserve` admits are accepted. Each
node checks its own data when it admits a request; the quota is not part of the state machine.
:mod:`anchor.node.diskspace.quota` measures the data and limits the overshoot.
:mod:`.reclaim` and :mod:`.compactor` free the space of deleted data.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event

from anchor.conventions.units import format_size
from anchor.event_loop.internal_errors import observe
from anchor.fsm import takes_space
from anchor.node.diskspace.alarms import Alarm, alarm_rejection, needs_quota
from anchor.node.diskspace.quota_reserve import QuotaReserve, hard_limit_bytes
from anchor.raft import FreeSpace
from anchor.replica.errors import DiskFull, NodeError, QuotaExceeded
from anchor.storage.disk_space import Inodes
from anchor.storage.file_usage import measure_files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from pathlib import Path

    from anchor.documents.status import Disk
    from anchor.node.events import Events
    from anchor.storage import DataDirectory

MEASURE_SECONDS = 0.5  # interval between queries of RocksDB's size estimates
BALLAST_RETRY_SECONDS = 10.0  # after failing to refill the ballast, e.g. under a user quota
CLEANUP_TIMEOUT_SECONDS = 10.0  # how long pending cleanup can keep a disk from counting as full
COMPACTION_DELAY_SECONDS = 1.0  # from the start of a shortage to a compaction
WAITING_SHARE = 0.8  # the part of a write's timeout that it may spend waiting for cleanup
QUOTA_RESUME_SHARE = 0.95  # fraction of the quota at which writes resume (hysteresis)


class DiskSpaceMonitor:
    """The free space and quota of one node. Call ``poll`` first, and then frequently."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        directory: DataDirectory,
        quota_bytes: int,
        events: Events,
        clock: Callable[[], float] = time.monotonic,
        *,
        data_bytes: Callable[[], int],
        quota_reserve: QuotaReserve | None = None,
    ) -> None:
        """``data_bytes`` measures the size to which the quota applies."""
        self._directory = directory
        self._events = events
        self._data_bytes = data_bytes
        self._quota_reserve = quota_reserve
        self._clock = clock
        self.quota_bytes = quota_bytes
        self.dead_blob_bytes: Callable[[], int] = lambda: 0  # what a compaction would free
        self.is_compacting: Callable[[], bool] = lambda: False  # see ``StateCompactor``
        self.free_bytes = self.reserve_bytes = self.used_bytes = 0
        self.directory_bytes: int | None = None  # set by ``DirectorySize``
        self.inodes = Inodes()
        self._lacks_inodes = False  # whether they, rather than bytes, determine the level
        self.level = FreeSpace.PLENTY
        self.is_over_quota = False
        self.alarms: Sequence[Alarm] = ()
        self.rejects_writes = False  # whether it lacks space for any writes; read for every write
        self.needs_cleanup = False  # writes that add data wait while this is set
        self.needs_compaction = False  # whether waiting or rejected writes need dead values freed
        self._had_space_at = clock()
        self._could_flush_at = float("-inf")
        self._cleanup_since: float | None = None
        self._cleanup_done = Event()
        self._measured_at = float("-inf")
        self.table_bytes = self.key_count = 0
        self._refill_at = float("-inf")
        self._refill_greenlet: gevent.Greenlet[..., None] | None = None

    @property
    def is_full(self) -> bool:
        """Whether writes that add data are rejected for lack of disk space."""
        return self.level < FreeSpace.PLENTY

    @property
    def accepts_deletions(self) -> bool:
        """Whether there is space for deletions, which free more than they use."""
        return self.level > FreeSpace.VOTES_ONLY

    @property
    def is_exhausted(self) -> bool:
        """Whether there is no space even for terms and votes."""
        return self.level is FreeSpace.NONE

    def wait_for_cleanup(self, commands: Iterable[bytes], timeout_seconds: float) -> None:
        """Block writes that add data until the cleanup has finished or the disk is full.

        Raises DiskFull after ``WAITING_SHARE`` of the timeout.
        """
        must_wait = any(takes_space(each) and not self.admit_or_reject(each) for each in commands)
        if must_wait and not self._cleanup_done.wait(timeout_seconds * WAITING_SHARE):
            raise self._disk_full()

    def release_waiters(self) -> None:
        """Wake all writes that wait for cleanup, because the node is stopping."""
        self._cleanup_done.set()

    def admit(self, command: bytes) -> None:
        """Like ``admit_or_reject``, but raise the error, such as DiskFull or QuotaExceeded."""
        error = self.admit_or_reject(command)
        if error is not None:
            try:
                raise error
            finally:
                # Break the reference cycle between the error and this frame, which holds the
                # command.
                del error

    def admit_or_reject(self, command: bytes) -> NodeError | None:
        """Admit the command and return None, or return the error with which to reject it.

        A write that is admitted while the quota is exceeded is charged to the quota's reserve.
        """
        if self.is_full and (not self.accepts_deletions or takes_space(command)):
            return self._disk_full()
        if self.alarms and (error := alarm_rejection(self.alarms, command)):
            return error
        if self.is_over_quota and needs_quota(command) and (reason := self._use_reserve(command)):
            return QuotaExceeded(
                f"the data uses {format_size(self.used_bytes)}, and the quota is "
                f"{format_size(self.quota_bytes)}: {reason}; "
                "delete some keys ('du' shows the largest) or raise --quota-bytes"
            )
        return None

    def _use_reserve(self, command: bytes) -> str | None:
        """Admit a write although the quota is exceeded, or return why it is rejected."""
        if self._quota_reserve is None or self.used_bytes >= hard_limit_bytes(self.quota_bytes):
            return "only deletions are accepted"
        return self._quota_reserve.admit(command)

    def set_alarms(self, alarms: Sequence[Alarm]) -> None:
        """Obey these activated alarms, and log a change."""
        if kinds := {alarm.kind for alarm in alarms} - {alarm.kind for alarm in self.alarms}:
            message = f"a client has activated the {' and '.join(sorted(kinds))} alarm"
            self._record_event(f"{message}; rejecting writes until it is disarmed", logging.WARNING)
        elif self.alarms and not alarms:
            self._record_event("all alarms are disarmed")
        self.alarms = alarms

    def _disk_full(self) -> DiskFull:
        if self._lacks_inodes:
            return DiskFull(
                f"the disk of this node is full: {self.inodes.free} inodes are free, and "
                f"{self.inodes.reserve} must stay free; delete other files on its file system"
            )
        hint = ", or delete keys and run 'compact'" if self.accepts_deletions else ""
        return DiskFull(
            f"the disk of this node is full: {format_size(self.free_bytes)} are free, and "
            f"{format_size(self.reserve_bytes)} must stay free; free disk space{hint}"
        )

    def poll(self) -> None:
        """Measure free space and data size, and update the state. Non-blocking."""
        disk = self._directory.disk
        if self._clock() - self._measured_at >= MEASURE_SECONDS:
            self._measured_at = self._clock()
            self.reserve_bytes = self._directory.reserve_bytes()
            self.table_bytes = self._directory.state.table_bytes()
            self.key_count = self._directory.state.key_count()
            self.measure_data()
            if self._quota_reserve:
                self._quota_reserve.release()
        self.free_bytes, self.inodes = disk.free_bytes(), disk.inodes()
        if self.free_bytes >= disk.flush_reserve_bytes:
            self._could_flush_at = self._clock()
        while self._directory.warnings:
            self._record_event(self._directory.warnings.popleft(), logging.WARNING)
        self._update_level()
        if self.is_full:
            # If another program is filling the disk fast, a compaction that started at once would
            # lose the remaining space to it, and its failed flush would restart the node.
            self.needs_compaction = self._clock() >= self._had_space_at + COMPACTION_DELAY_SECONDS
        else:
            self._had_space_at = self._clock()
        self.rejects_writes = self.is_full or self.is_over_quota
        self.needs_cleanup = self._cleanup_since is not None and not self.is_full
        if self.needs_cleanup:
            self._cleanup_done.clear()
        else:
            self._cleanup_done.set()
        if (
            self._can_refill_ballast()
            and self._clock() >= self._refill_at
            and not self._refill_greenlet
            and disk.ballast_left < disk.ballast_bytes
        ):
            self._refill_greenlet = gevent.spawn(self._refill_ballast)

    def measure_data(self) -> None:
        """Measure the data size now, and compare it with the quota. Non-blocking."""
        self.used_bytes = self._data_bytes()
        self._update_quota()
        self.rejects_writes = self.is_full or self.is_over_quota

    def _refill_ballast(self) -> None:
        """Refill the ballast file, in a native thread because the disk may be slow."""
        disk = self._directory.disk
        gevent.get_hub().threadpool.apply(disk.fill_ballast)
        if disk.ballast_left < disk.ballast_bytes:
            self._refill_at = self._clock() + BALLAST_RETRY_SECONDS

    def _can_refill_ballast(self) -> bool:
        """Return whether the ballast can be refilled without making the disk full again."""
        return self.free_bytes > self.reserve_bytes * 5 // 4 + self._directory.disk.ballast_bytes

    def _update_level(self) -> None:
        previous, lacked_inodes = self.level, self._lacks_inodes
        by_bytes, by_inodes = self._compute_level(), self._inode_level()
        self.level, self._lacks_inodes = min(by_bytes, by_inodes), by_inodes < by_bytes
        if (self.level, self._lacks_inodes) == (previous, lacked_inodes):
            return
        free = f"{format_size(self.free_bytes)} are free"
        if self._lacks_inodes or (lacked_inodes and not self.is_full):
            free = f"{self.inodes.free} inodes are free"
        if self.level is FreeSpace.PLENTY:
            self._record_event(f"the disk has enough free space again: {free}")
        elif self.level is FreeSpace.LOW:
            needed = self._describe_required(FreeSpace.PLENTY)
            message = f"the disk is full: {free}; accepting only deletions until {needed} are free"
            self._record_event(message, logging.WARNING)
        elif self.level is FreeSpace.VOTES_ONLY:
            needed = self._describe_required(FreeSpace.LOW)
            message = (
                f"the disk is critically full: {free}; rejecting writes until {needed} are free"
            )
            self._record_event(message, logging.WARNING)
        else:
            message = (
                "no disk space is left even for a vote; not participating until space is freed"
            )
            self._record_event(message, logging.ERROR)

    def _describe_required(self, level: FreeSpace) -> str:
        if self._lacks_inodes:
            return str(self._required_inodes(level))
        return format_size(self._required_bytes(level))

    def _inode_level(self) -> FreeSpace:
        for level in (FreeSpace.PLENTY, FreeSpace.LOW):
            if self.inodes.free >= self._required_inodes(level):
                return level
        return FreeSpace.VOTES_ONLY

    def _required_inodes(self, level: FreeSpace) -> int:
        required = self.inodes.reserve if level is FreeSpace.PLENTY else self.inodes.flush_reserve
        return required * 9 // 8 if self._lacks_inodes and self.level < level else required

    def _compute_level(self) -> FreeSpace:
        required_bytes = self._required_bytes(FreeSpace.PLENTY)
        self.needs_compaction = False
        # The reserve exists for compactions, so their temporary files do not count as used.
        if (
            self.free_bytes >= required_bytes
            or self.free_bytes + self._directory.compaction_bytes() >= required_bytes
        ):
            self._cleanup_since = None
            return FreeSpace.PLENTY
        if self.level is FreeSpace.PLENTY and self._cleanup_may_suffice():
            return FreeSpace.PLENTY
        if self.free_bytes >= self._required_bytes(FreeSpace.LOW) or self._is_flush_dip():
            return FreeSpace.LOW
        if (
            self.free_bytes >= self._required_bytes(FreeSpace.VOTES_ONLY)
            or self._directory.disk.ballast_left
        ):
            return FreeSpace.VOTES_ONLY
        return FreeSpace.NONE

    def _is_flush_dip(self) -> bool:
        """Return whether the node has just used its flush reserve, and is about to get it back.

        A flush writes its tables before the log that they replace is removed.
        """
        reserve_bytes = self._directory.disk.flush_reserve_bytes
        missing_bytes = reserve_bytes - self.free_bytes
        return (
            self.accepts_deletions
            and self._clock() < self._could_flush_at + CLEANUP_TIMEOUT_SECONDS
            and missing_bytes <= min(reserve_bytes // 2, self._directory.reclaimable_bytes())
        )

    def _cleanup_may_suffice(self) -> bool:
        """Return whether pending cleanup can still restore the reserve in time.

        Updates ``free_bytes``, ``reserve_bytes`` and ``needs_compaction``.
        """
        if self._cleanup_since is None:
            self._cleanup_since = self._clock()
        directory = self._directory
        seconds = self._clock() - self._cleanup_since
        if seconds >= CLEANUP_TIMEOUT_SECONDS or self.free_bytes < directory.disk.reserve_bytes():
            return False
        if self.is_compacting():  # A relocation adds live data before it frees any.
            return True
        # Other threads turn dead values into obsolete files, and those into free space, which also
        # lowers the reserve. Measuring in the same order misses none of these bytes. A file is
        # reclaimable before it is obsolete if it is the log's, and afterwards if it is the state's.
        dead_bytes, obsolete_bytes = self.dead_blob_bytes(), directory.compaction_bytes()
        pending_bytes = directory.reclaimable_bytes()
        pending_bytes += max(obsolete_bytes, directory.compaction_bytes())
        self.free_bytes = max(self.free_bytes, directory.disk.free_bytes())
        self.reserve_bytes = directory.reserve_bytes()
        missing_bytes = self.reserve_bytes - self.free_bytes
        if missing_bytes > pending_bytes + dead_bytes:
            return False
        # The log keeps its newest entries, so not all pending bytes are freed.
        is_stalled = seconds >= COMPACTION_DELAY_SECONDS and 0 < missing_bytes <= dead_bytes
        self.needs_compaction = missing_bytes > pending_bytes or is_stalled
        return True

    def _required_bytes(self, level: FreeSpace) -> int:
        """Return the free bytes required for a level; returning to it takes an eighth more."""
        disk = self._directory.disk
        required_bytes = {
            FreeSpace.PLENTY: self.reserve_bytes,
            FreeSpace.LOW: disk.flush_reserve_bytes,
            FreeSpace.VOTES_ONLY: disk.minimum_bytes,
        }[level]
        return required_bytes * 9 // 8 if self.level < level else required_bytes

    def _update_quota(self) -> None:
        if not self.quota_bytes:
            return
        was_over = self.is_over_quota
        limit = int(self.quota_bytes * QUOTA_RESUME_SHARE) if was_over else self.quota_bytes
        self.is_over_quota = self.used_bytes >= limit
        if self.is_over_quota and not was_over:
            resume_at = format_size(int(self.quota_bytes * QUOTA_RESUME_SHARE))
            self._record_event(
                f"the data uses {format_size(self.used_bytes)}: over quota; "
                f"rejecting new data until it is below {resume_at}",
                logging.WARNING,
            )
        elif was_over and not self.is_over_quota:
            if self._quota_reserve:
                self._quota_reserve.clear()
            self._record_event(f"the data uses {format_size(self.used_bytes)}: within quota again")

    def _record_event(self, message: str, log_level: int = logging.INFO) -> None:
        self._events.emit(
            "disk", message, log_level, free_bytes=self.free_bytes, used_bytes=self.used_bytes
        )

    def status(self) -> Disk:
        return {
            "free_bytes": self.free_bytes,
            "reserve_bytes": self.reserve_bytes,
            "free_inodes": self.inodes.free if self.inodes.reserve else None,
            "reserve_inodes": self.inodes.reserve,
            "directory_bytes": self.directory_bytes,
            "used_bytes": self.used_bytes,
            "quota_bytes": self.quota_bytes,
            "full": self.is_full,
            "over_quota": self.is_over_quota,
        }


class DirectoryLoad:
    """The ``StorageLoad`` of the log and of whichever state is live."""

    def __init__(self, directory: DataDirectory) -> None:
        self._directory = directory

    def backlog(self) -> float:
        """Return the larger backlog of the two databases. Raises StorageError."""
        return max(self._directory.log.backlog(), self._directory.state.backlog())

    def replaced_bytes(self, key: bytes) -> int:
        """Return the size of the key's value if it is known to be large, otherwise 0."""
        return self._directory.state.large_records.size_of(key)


BUSY_SECONDS, IDLE_SECONDS = 2.0, 30.0
_START_SECONDS = 0.5  # by then a new directory has its ballast
_MAX_TIME_SHARE = 1 / 500  # lengthens the interval for a directory with many files


class DirectorySize:
    """Keeps the size of the data directory current, without blocking the node or an idle machine.

    Updates ``directory_bytes`` of a monitor, more often while entries are being applied.
    """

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
        observe("measuring the directory", self._update)
        self._measured_at = time.monotonic()

    def _update(self) -> None:
        self._space.directory_bytes, seconds = gevent.get_hub().threadpool.apply(self._measure)
        self._interval = seconds / _MAX_TIME_SHARE

    def _measure(self) -> tuple[int | None, float]:
        started = time.thread_time()
        try:
            size_bytes = sum(measure_files(self._path))
        except OSError:  # A later measurement tries again.
            return self._space.directory_bytes, 0.0
        return size_bytes, time.thread_time() - started
