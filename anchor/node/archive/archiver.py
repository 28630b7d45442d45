"""Keeps the archive up to date with this node's log, and reports how far it lags behind."""

from __future__ import annotations

import logging
import math
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from gevent.event import Event

from anchor.node.archive.backlog import Backlog
from anchor.node.archive.turns import CHANGE_SECONDS, QUIET_SECONDS, Turns
from anchor.node.archive.uploader import Uploader, UploadError
from anchor.node.snapshots.compaction import max_log_bytes
from anchor.storage.archive.segments import GapRecord
from anchor.storage.archive.survey import Head, Survey
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import NodeDependencies

CHECK_SECONDS = 0.2
SURVEY_SECONDS = 1.0  # between surveys while this node waits for something
IDLE_SURVEY_SECONDS = 30.0  # notices an emptied location even without writes
MAX_RETRY_SECONDS = 4.0
TARGET_SECONDS = 10.0  # a failure is over once the lag is below this
SLOW_SECONDS = 30.0  # a lag that counts as a failure even without an error
HELD_THRESHOLDS = 16  # the log is held up to this multiple of --snapshot-bytes

_NOTHING = Head(0, 0)


class Archiver:
    """Continuous backup, if it is configured. Start ``run`` in its own greenlet."""

    def __init__(
        self,
        deps: NodeDependencies,
        require_backup: Callable[[int], None],
        is_caught_up: Callable[[], bool],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``require_backup`` asks for a full backup of at least this index; 0 withdraws that."""
        self.is_enabled = deps.backups.continuous
        self.failure = ""
        self.uploaded_bytes = self.recorded_gaps = 0
        self._deps = deps
        self._require_backup = require_backup
        self._is_caught_up = is_caught_up
        self._clock = clock
        self._backlog = Backlog(deps.machine, deps.directory.log, clock)
        self._turns = Turns(deps.raft, deps.transport, is_caught_up, clock)
        self._uploader: Uploader | None = None
        self._survey: Survey | None = None  # None if the location has no archive, or is unknown
        self._surveyed_at = self._resume_at = -math.inf
        self._was_started = False  # whether this process has ever seen the archive
        self._incomplete_since: float | None = clock()  # None while a backup precedes the head
        self._obsolete_index = 0  # the archive reaches this entry of a history before a recovery
        self._retry_seconds = 0.0  # not 0 from an error until the next successful write
        self._is_unreachable = True  # until the first survey
        self._initial_index = deps.directory.log.last_index()
        self._final_index = 0  # the last applied entry when the shutdown began
        self._finishing, self._finished = Event(), Event()

    # ----------------------------------------------------------------- for the node

    @property
    def head(self) -> Head:
        """The last entry that is known to be archived."""
        return _NOTHING if self._survey is None else self._survey.head

    @property
    def lag_seconds(self) -> float:
        """How long the oldest change that cannot be restored yet has waited."""
        since = self._incomplete_since
        incomplete_seconds = 0.0 if since is None else self._clock() - since
        return max(incomplete_seconds, self._backlog.change_age_seconds(self.head))

    def status(self) -> dict[str, object] | None:
        """Return the field ``archive`` of ``GET /status``."""
        if not self.is_enabled:
            return None
        return {
            "lag_seconds": round(self.lag_seconds, 1),
            "index": self.head.log_index or None,
            "revision": self.head.revision or None,
            "waiting_for": self._waiting_for(),
            "failure": self.failure or None,
        }

    def _waiting_for(self) -> str | None:
        if self._deps.raft.is_removed or not self._deps.machine.applied_index:
            return "this node to join a cluster"
        if not self._can_archive:
            return "protocol 5, which is enabled once all members support it"
        if self._surveyed_at == -math.inf:
            return "a response from the location"
        return None if self._incomplete_since is None else "a full backup"

    def held_index(self) -> int:
        """Return the last entry that the log may drop."""
        directory, backlog = self._deps.directory, self._backlog
        if self.is_enabled and self._can_archive:
            index = backlog.dropped_index if self._surveyed_at == -math.inf else self.head.log_index
            max_bytes = HELD_THRESHOLDS * self._deps.thresholds.size_bytes
            max_bytes = min(max_bytes, max_log_bytes(directory.spare_bytes()))
            if (
                index >= backlog.dropped_index
                and directory.log.sizes.bytes_after(index) <= max_bytes
            ):
                return index
        return directory.log.last_index()

    def poll(self) -> None:
        """Date the newly applied entries. Non-blocking; call it a few times a second."""
        if self.is_enabled:
            self._backlog.mark()
            is_waiting = self._can_continue and self._change_age_seconds > SLOW_SECONDS
            if is_waiting and not self.failure:
                self._fail("the uploads do not keep up with the writes")

    def run(self) -> None:
        """Archive until ``finish`` is called. Returns at once if continuous backup is off."""
        try:
            while self.is_enabled and not self._finishing.is_set():
                if not self.step():
                    self._finishing.wait(aligned_timers.until(CHECK_SECONDS))
            self._resume_at = -math.inf
            while self.head.log_index < self._final_index and self.step():
                pass
        finally:
            self._finished.set()
            if self._uploader is not None:
                self._uploader.close()

    def finish(self, timeout_seconds: float) -> None:
        """Upload the entries applied so far, whatever this node's turn. Blocks this greenlet."""
        if self.is_enabled:
            self._final_index = self._backlog.mark().log_index
            self._finishing.set()
            self._finished.wait(max(0.0, timeout_seconds))
            is_behind = self.head.log_index < self._final_index and self._change_age_seconds >= 0
            if self._was_started and is_behind:
                message = (
                    f"the changes after revision {self.head.revision} were not archived before the "
                    "shutdown; another node or the next start will upload them"
                )
                self._emit(message, logging.WARNING)

    # ----------------------------------------------------------------- one step

    def step(self) -> bool:
        """Survey the archive and write to it, if that is due; return whether more may be."""
        if not self._can_archive or self._clock() < self._resume_at or not self._is_survey_due():
            return False
        if self._uploader is None:
            directory = self._deps.directory
            self._uploader = Uploader(
                self._deps.backups, directory.identity.cluster_id, directory.path
            )
        try:
            self._refresh(self._uploader)
            has_written = self._write(self._uploader)
        except UploadError as error:
            self._retry_seconds = min(
                max(SURVEY_SECONDS, 2 * self._retry_seconds), MAX_RETRY_SECONDS
            )
            self._resume_at = self._clock() + self._retry_seconds
            self._fail(str(error))
            return False
        if has_written:
            self._retry_seconds = 0.0
        else:
            self._resume_at = self._clock() + SURVEY_SECONDS
        has_caught_up = self._can_continue and self._change_age_seconds < TARGET_SECONDS
        if self.failure and has_caught_up and not self._retry_seconds:
            self._recover()
        return has_written

    @property
    def _can_archive(self) -> bool:
        """Whether the state has protocol 5. Earlier entries cannot be replayed exactly."""
        return self._deps.machine.limits_grace and not self._deps.raft.is_removed

    @property
    def _dropped_index(self) -> int:
        """The earliest head from which this node can continue."""
        return max(self._backlog.dropped_index, self._obsolete_index + 1)

    @property
    def _can_continue(self) -> bool:
        return self.head.log_index >= self._dropped_index

    @property
    def _change_age_seconds(self) -> float:
        return self._backlog.change_age_seconds(self.head)

    @property
    def _overdue_seconds(self) -> float:
        """How long an upload has been due; negative if none is."""
        entry_age_seconds = self._backlog.entry_age_seconds(self.head)
        if entry_age_seconds >= 0 and self._finishing.is_set():
            return math.inf
        # Changes from before a restart have waited already, for an unknown time.
        wait_seconds = CHANGE_SECONDS if self.head.log_index >= self._initial_index else 0.0
        return max(self._change_age_seconds - wait_seconds, entry_age_seconds - QUIET_SECONDS)

    def _is_survey_due(self) -> bool:
        if self._overdue_seconds >= min(self._turns.delay_seconds, SURVEY_SECONDS):
            return True
        is_waiting = bool(self.failure) or self._incomplete_since is not None
        is_stale = self._clock() - self._surveyed_at >= IDLE_SURVEY_SECONDS
        return (is_waiting or is_stale) and not self._finishing.is_set()

    def _refresh(self, uploader: Uploader) -> None:
        """Survey the archive, and ask for a full backup if this node has to close a gap."""
        earlier, behind_since = self.head, self._clock() - self.lag_seconds
        was_unreachable, self._is_unreachable = self._is_unreachable, True
        self._survey = survey = uploader.survey(earlier.log_index, self._dropped_index)
        self._surveyed_at, self._is_unreachable = self._clock(), False
        if was_unreachable or self.head.log_index != earlier.log_index:
            self._turns.wait_again()
        self._was_started |= survey is not None
        if survey is not None and self._backlog.contradicts(self.head):
            self._obsolete_index = max(self._obsolete_index, self.head.log_index)
        if survey is None or survey.needs_backup or self.head.log_index <= self._obsolete_index:
            self._incomplete_since = behind_since
        else:
            self._incomplete_since = None
        self._backlog.release(self.head)
        self._require_backup(self._turns.required_backup(survey))

    def _write(self, uploader: Uploader) -> bool:
        """Write a segment or a gap record if it is this node's turn; return whether it did."""
        if not self._can_continue:
            return not self._finishing.is_set() and self._start_over(uploader)
        # Only a write can show that a failure is over, so a failing node does not await its turn.
        is_urgent = self._retry_seconds > 0 or self._finishing.is_set()
        if not (is_urgent or self._turns.may_write(self._overdue_seconds)):
            return False
        assert self._survey is not None  # noqa: S101 - there is a head
        if cut := self._backlog.cut(self.head, uploader.segment_bytes):
            reserve_bytes = 2 * self._deps.directory.reserve_bytes()
            self.uploaded_bytes += uploader.write_entries(self.head, cut, reserve_bytes)
            self._survey = self._survey._replace(head=cut.head)
            return True
        if self._retry_seconds:
            uploader.probe()
            return True
        return False

    def _start_over(self, uploader: Uploader) -> bool:
        """Record a gap up to the last applied entry, once no other node is going to fill it."""
        mark = self._backlog.mark()
        if mark.log_index <= self._obsolete_index and self._survey is not None:
            raise UploadError(
                f"it has entries up to {self._obsolete_index} from before this cluster was "
                "recovered; use a new location, or wait until the log has passed that entry"
            )
        if self._survey is None:
            self._obsolete_index = 0
            is_due = self._turns.may_write(math.inf)
            reason = (
                "the location was emptied" if self._was_started else "continuous backup started"
            )
        elif self._obsolete_index >= self.head.log_index:
            is_due, reason = self._turns.may_write(math.inf), "the cluster was recovered"
        else:
            is_due = self._turns.may_record_gap(self._overdue_seconds)
            reason = "the log no longer had the entries"
        if not (is_due and self._is_caught_up()):
            return False
        created = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        record = GapRecord(reason, self._deps.raft.id, created, mark.revision)
        uploader.write_gap(mark.log_index, record)
        location = self._deps.backups.location
        if self._was_started:
            self.recorded_gaps += 1
            message = (
                f"the archive in {location} has a gap up to revision {mark.revision}, because "
                f"{reason}; a full backup will close it"
            )
            self._emit(message, logging.WARNING)
        else:
            self._emit(f"started continuous backup to {location} at revision {mark.revision}")
        # The log is held from here on, and the next survey asks for the backup.
        self._incomplete_since = self._clock() - self.lag_seconds
        self._survey = Survey(Head(mark.log_index, mark.revision), mark.log_index, "", True)
        return True

    def _fail(self, reason: str) -> None:
        """Record a failure. Only the first one is logged, until the archive has caught up."""
        is_first = not self.failure
        self.failure = f"continuous backup to {self._deps.backups.location} is behind: {reason}"
        if is_first:
            self._emit(self.failure, logging.WARNING)

    def _recover(self) -> None:
        """End a failure, unless the uploaded entries cannot be restored yet."""
        if self._incomplete_since is not None:
            self._fail("the uploads work again, but no full backup precedes them yet")
        else:
            self.failure = ""
            self._emit(f"continuous backup to {self._deps.backups.location} has caught up")

    def _emit(self, message: str, level: int = logging.INFO) -> None:
        self._deps.events.emit("snapshot", message, level, archived_index=self.head.log_index)
