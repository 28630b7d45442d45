"""Keeps the archive up to date with this node's log, and reports how far it lags behind."""

from __future__ import annotations

import logging
import math
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from gevent.event import Event
from gevent.lock import Semaphore

from anchor.backup.continuous.backlog import Backlog
from anchor.backup.continuous.comparison import FINGERPRINT_ENTRIES, is_dated
from anchor.backup.continuous.restore_check import RestoreCheck
from anchor.backup.continuous.timeline import Timeline
from anchor.backup.continuous.turns import (
    CHANGE_SECONDS,
    QUIET_SECONDS,
    Turns,
)
from anchor.backup.continuous.uploader import Uploader
from anchor.backup.scheduled.launcher import BackupError
from anchor.backup.segments import GapRecord
from anchor.backup.survey import NO_HEAD, Head
from anchor.backup.timelines import MARKER_SECONDS, number_of
from anchor.conventions.points import format_time
from anchor.event_loop import aligned_timers
from anchor.event_loop.internal_errors import keep_observing
from anchor.storage.log.rocks_log import max_log_bytes
from anchor.system.child_process import WorkerError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.continuous.timeline import Peers
    from anchor.backup.scheduled.host import Host
    from anchor.backup.scheduled.scheduler import BackupScheduler
    from anchor.backup.timelines import Marker
    from anchor.documents.status import Archive

CHECK_SECONDS = 0.2
STEP_SECONDS = 1.0  # between steps while this node waits for something
# Surveys notice deleted objects. Only the node that uploads repeats them.
SURVEY_SECONDS, REMOTE_SURVEY_SECONDS = 10.0, 300.0
LONG_WAIT_SECONDS = 60.0
MAX_RETRY_SECONDS = 4.0
TARGET_SECONDS = 10.0  # a failure is over once the lag is below this
SLOW_SECONDS = 30.0  # a lag that counts as a failure even without an error
HELD_THRESHOLDS = 16  # the log is held up to this multiple of --snapshot-bytes


class Archiver:
    """Continuous backup, if it is configured. Start ``run`` in its own greenlet."""

    def __init__(
        self,
        host: Host,
        backups: BackupScheduler,
        peers: Peers,
        clock: Callable[[], float] = time.monotonic,
        uploader: Uploader | None = None,
    ) -> None:
        self.is_enabled = host.backups.continuous
        self.failure = ""
        self.uploaded_bytes = self.recorded_gaps = 0
        self._host = host
        self._is_remote = isinstance(host.backups.location, str)
        self._backups = backups
        self._encryption = backups.encryption
        self._peers = peers
        self._clock = clock
        directory = host.directory
        self._backlog = Backlog(host.machine, directory.log, clock)
        self._turns = Turns(host.raft, host.transport, peers.is_caught_up, clock)
        self._uploader = uploader or Uploader(host.backups, directory.path)
        self.timeline = Timeline(
            directory, self._backlog, self._uploader, peers, backups.location_memory, clock
        )
        self.restore_check = RestoreCheck(host, backups.take_soon)
        self._busy = Semaphore()  # the uploader serves one request at a time
        self._resume_at = -math.inf
        self._waiting_since = clock()  # the last step that did not begin with a wait
        self._was_started = False  # whether this process has ever seen the archive
        self._incomplete_since: float | None = clock()  # None while a backup precedes the head
        self._retry_seconds = 0.0  # not 0 from an error until the next successful write
        self._is_unreachable = True  # until the first survey
        self._urgent_index = directory.log.last_index()  # entries up to here are due at once
        self._final_index = 0  # the last applied entry when the shutdown began
        self._finishing, self._finished = Event(), Event()

    @property
    def head(self) -> Head:
        """The last entry that is known to be archived."""
        return self.timeline.head

    @property
    def restorable(self) -> Head:
        """The last entry that is known to be restorable, unless a full backup is awaited."""
        return self.timeline.survey.restorable

    @property
    def timeline_id(self) -> str:
        """The timeline that full backups belong to; "" until this node knows it."""
        return self.timeline.id

    @property
    def marker(self) -> Marker | None:
        """The timeline's marker, as this node last saw it."""
        return self.timeline.marker

    @property
    def owns_marker(self) -> bool:
        """Whether this process wrote the marker, and so is the one that uploads."""
        return self.timeline.owns_marker

    @property
    def lag_seconds(self) -> float:
        """How long the oldest change that cannot be restored yet has waited."""
        since = self._incomplete_since
        incomplete_seconds = 0.0 if since is None else self._clock() - since
        return max(incomplete_seconds, self._change_age_seconds)

    def status(self) -> Archive | None:
        """Return the field ``archive`` of ``GET /status``."""
        if not self.is_enabled:
            return None
        point = self.restorable
        return {
            "lag_seconds": round(self.lag_seconds, 1),
            "timeline": number_of(self.timeline.id) if self.timeline.id else None,
            "index": point.log_index or None,
            "revision": point.revision or None,
            "waiting_for": self._waiting_for(),
            "failure": self.failure or None,
            "restore_check": self.restore_check.status(self.timeline.marker),
        }

    def _waiting_for(self) -> str | None:
        if self._host.raft.is_removed or not self._host.machine.applied_index:
            return "this node to join a cluster"
        if not self._can_archive:
            return "protocol 5 or later, which the first upgraded leader enables"
        if self.timeline.surveyed_at == -math.inf:
            source = "the location" if self._encryption.is_decided else "the other members"
            return f"a response from {source}"
        if self._backups.location_memory.is_paused:
            return "the earlier backups to return to the location, or for 'backup confirm'"
        if not self.timeline.id or self.timeline.is_ahead:
            return "a quorum, because the archive has entries that this node lacks"
        doubt = "another node to confirm the archive's history, or for its turn to record a gap"
        backup = None if self._incomplete_since is None else "a full backup"
        return doubt if self.timeline.is_doubtful else backup

    def held_index(self) -> int:
        """Return the last entry that the log may drop."""
        directory, dropped_index = self._host.directory, self._backlog.dropped_index
        if self.is_enabled and self._can_archive:
            index = self.head.log_index if self.timeline.id else dropped_index
            max_bytes = HELD_THRESHOLDS * self._host.snapshot_bytes
            max_bytes = min(max_bytes, max_log_bytes(directory.spare_bytes()))
            for held in (max(dropped_index, index - FINGERPRINT_ENTRIES), index - 1, index):
                is_in_log = dropped_index <= held <= index
                if is_in_log and directory.log.sizes.bytes_after(held) <= max_bytes:
                    return held
        return directory.log.last_index()

    def upload_soon(self) -> None:
        """Make the entries applied so far due, even if they change nothing. Non-blocking."""
        self._urgent_index = max(self._urgent_index, self._backlog.sample().log_index)

    def prepare_backup(self, index: int) -> str:
        """Return the timeline of a full backup up to this entry. Raises BackupError.

        The marker then shows whose history the backup is from. The result is "" if a gap follows
        the entry, because the segments before the gap may be from another history.
        """
        timeline = self.timeline
        with self._busy:
            try:
                self._learn(must_survey=True)
                if timeline.is_verified and timeline.is_doubtful:
                    self._start_over()
                is_own = timeline.is_verified and not timeline.is_doubtful
                is_ready = is_own and self.head != NO_HEAD
                if is_ready and (timeline.covers(index) or self._write_marker()):
                    return timeline.id if index >= timeline.survey.gap_index else ""
            except WorkerError as error:
                raise BackupError("backup", str(error)) from None
        raise BackupError(
            "backup", f"continuous backup waits for {self._waiting_for() or 'a quorum'}"
        )

    def poll(self) -> None:
        """Date the newly applied entries. Non-blocking; call it a few times a second."""
        if self.is_enabled:
            self._backlog.sample()
            is_waiting = not self.timeline.needs_gap and self._change_age_seconds > SLOW_SECONDS
            if is_waiting and not self.failure and self.timeline.is_verified:
                self._fail("the uploads do not keep up with the writes")

    def run(self) -> None:
        """Archive until ``finish`` is called. Returns at once if continuous backup is off."""
        try:
            self.restore_check.remove_scratch()
            keep_observing("continuous backup", self._archive_until_finishing)
            self._resume_at = -math.inf
            while self.head.log_index < self._final_index and self.step():
                pass
            if self.timeline.has_uploaded and self._encryption.recipients:
                with self._busy, suppress(WorkerError):
                    self._write_marker()  # with the last checksums
        finally:
            self._finished.set()
            self.restore_check.cancel()
            self._uploader.close()

    def _archive_until_finishing(self) -> None:
        while self.is_enabled and not self._finishing.is_set():
            if not self.step():
                self._finishing.wait(aligned_timers.until(CHECK_SECONDS))

    def finish(self, timeout_seconds: float) -> None:
        """Upload the entries applied so far, whatever this node's turn. Blocks this greenlet."""
        if self.is_enabled:
            self._final_index = self._backlog.sample().log_index
            self._finishing.set()
            self._finished.wait(max(0.0, timeout_seconds))
            is_behind = self.head.log_index < self._final_index and self._change_age_seconds >= 0
            if self._was_started and is_behind:
                message = (
                    f"the changes after revision {self.head.revision} were not archived before the "
                    "shutdown; another node or the next start will upload them"
                )
                self._emit(message, logging.WARNING)

    @property
    def _can_archive(self) -> bool:
        """Whether the state has protocol 5. Earlier entries cannot be replayed exactly."""
        return self._host.machine.has_protocol_5 and not self._host.raft.is_removed

    @property
    def _change_age_seconds(self) -> float:
        return self._backlog.change_age_seconds(self.head)

    @property
    def _overdue_seconds(self) -> float:
        """How long an upload has been due; negative if none is."""
        entry_age_seconds = self._backlog.entry_age_seconds(self.head)
        if self.timeline.is_doubtful or (entry_age_seconds >= 0 and self._finishing.is_set()):
            return math.inf
        # Entries from before a restart may be changes, and have waited for an unknown time.
        planned = self.restore_check.planned
        if self.head.log_index < max(self._urgent_index, planned.log_index if planned else 0):
            return entry_age_seconds
        return max(self._change_age_seconds - CHANGE_SECONDS, entry_age_seconds - QUIET_SECONDS)

    def _is_upload_near(self) -> bool:
        return self._overdue_seconds >= min(self._turns.delay_seconds, STEP_SECONDS)

    def _is_marker_due(self) -> bool:
        """Return whether it is this node's turn to rewrite the marker, as far as it knows."""
        timeline, check = self.timeline, self.restore_check
        if check.result or check.can_start(self.head.log_index) or timeline.lacks_parent:
            return True
        if self._has_other_recipients() and timeline.marker and not self._turns.delay_seconds:
            return True
        overdue_seconds = self._clock() - timeline.marker_seen_at - MARKER_SECONDS
        return overdue_seconds >= (0.0 if timeline.owns_marker else self._turns.delay_seconds)

    def _has_other_recipients(self) -> bool:
        return (self.marker.recipients if self.marker else "") != self._encryption.fingerprint

    def _is_waiting(self) -> bool:
        return self._incomplete_since is not None or not self.timeline.is_verified

    def _is_survey_due(self) -> bool:
        interval_seconds = REMOTE_SURVEY_SECONDS if self._is_remote else SURVEY_SECONDS
        return self._is_waiting() or self._clock() - self.timeline.surveyed_at >= interval_seconds

    def _is_step_due(self) -> bool:
        if self._finishing.is_set():
            return self._is_upload_near()
        marker = self.timeline.marker if self.timeline.owns_marker else None
        if marker and self._incomplete_since is None and self.restore_check.is_due(marker):
            self.restore_check.planned = self._backlog.sample()
        if self.failure or (self.timeline.is_verified and self._is_upload_near()):
            return True
        is_due = self._is_marker_due() or self._is_survey_due()
        return is_due and self._clock() - self.timeline.surveyed_at >= self._backoff_seconds()

    def _backoff_seconds(self) -> float:
        """Return the least time between surveys. A node may wait for hours, and S3 charges."""
        if not self._peers.is_caught_up():
            return LONG_WAIT_SECONDS
        has_waited_long = self._clock() - self._waiting_since > LONG_WAIT_SECONDS
        return LONG_WAIT_SECONDS / 4 if self._is_waiting() and has_waited_long else 0.0

    def step(self) -> bool:
        """Look at the archive and write to it, if that is due; return whether more may be."""
        may_archive = self._can_archive and self._encryption.is_decided
        if not may_archive or self._clock() < self._resume_at or not self._is_step_due():
            return False
        try:
            with self._busy:
                self._learn(must_survey=self._retry_seconds > 0)
                has_written = self.timeline.is_verified and self._write()
        except WorkerError as error:
            # Each attempt lists the location, and S3 charges for that even if it denies writes.
            is_charged = self._is_remote and error.fields.get("is_denied")
            max_seconds = LONG_WAIT_SECONDS if is_charged else MAX_RETRY_SECONDS
            self._retry_seconds = min(max(STEP_SECONDS, 2 * self._retry_seconds), max_seconds)
            self._resume_at = self._clock() + self._retry_seconds
            self._fail(str(error))
            return False
        if has_written:
            self._retry_seconds = 0.0
        else:
            self._resume_at = self._clock() + STEP_SECONDS
        has_caught_up = not self.timeline.needs_gap and self._change_age_seconds < TARGET_SECONDS
        if self.failure and has_caught_up and not self._retry_seconds:
            self._recover()
        return has_written

    def _learn(self, *, must_survey: bool) -> None:
        """Find out how far the archive reaches, and ask for a full backup if it needs one."""
        timeline, behind_since = self.timeline, self._clock() - self.lag_seconds
        if not self._is_waiting() or timeline.surveyed_at == -math.inf or must_survey:
            self._waiting_since = self._clock()
        earlier_id, earlier_index = timeline.id, self.head.log_index
        was_unreachable, self._is_unreachable = self._is_unreachable, True
        if must_survey or not self._learn_without_survey():
            timeline.refresh()
        self._is_unreachable = False
        if was_unreachable or self.head.log_index != earlier_index:
            self._turns.wait_again()
        is_paused = self._backups.location_memory.is_paused
        self._was_started |= self.head != NO_HEAD
        is_complete = not (timeline.survey.needs_backup or is_paused)
        self._incomplete_since = None if is_complete else behind_since
        if not is_complete or timeline.id != earlier_id:
            self.restore_check.cancel()
        self._backlog.release(self.head)
        self._backups.require_backup(
            0 if is_paused else self._turns.required_backup(timeline.survey)
        )

    def _learn_without_survey(self) -> bool:
        """Return whether the marker and the node that uploads tell enough for this step."""
        timeline, earlier_index = self.timeline, self.head.log_index
        if self._is_waiting():
            return False
        if timeline.owns_marker or self._is_marker_due():
            timeline.read_marker()
        is_following = timeline.is_verified and timeline.follow_uploader()
        if self._is_survey_due() or (self._is_marker_due() and not timeline.owns_marker):
            return False
        if timeline.has_uploaded or not self._is_upload_near():
            return True
        has_advanced = self.head.log_index > earlier_index
        is_own_turn = not has_advanced and self._turns.may_write(self._overdue_seconds)
        return is_following and not is_own_turn and not self._finishing.is_set()

    def _write(self) -> bool:
        """Write what it is this node's turn to write; return whether there was anything."""
        if self.timeline.needs_gap:
            return not self._finishing.is_set() and self._start_over()
        # Only a write can show that a failure is over, so a failing node does not await its turn.
        is_urgent = self._retry_seconds > 0 or self._finishing.is_set()
        has_renewed = (
            self._is_marker_due() and not self._finishing.is_set() and self._renew_marker()
        )
        if (is_urgent or self._turns.may_write(self._overdue_seconds)) and self._upload():
            return True
        return has_renewed or (self._retry_seconds > 0 and self._write_marker())

    def _upload(self) -> bool:
        timeline, directory = self.timeline, self._host.directory
        cut = self._backlog.cut(self.head, self._uploader.segment_bytes)
        if cut is None or not timeline.is_verified:
            return False
        is_marked = timeline.owns_marker and not self._has_other_recipients()
        is_self_evident = is_marked and is_dated(directory.log, cut.head.log_index)
        # Any write postpones the next renewal, so an idle cluster makes this write a renewal.
        is_idle = self._change_age_seconds < 0 and not self._finishing.is_set()
        if not (is_self_evident or (is_idle and self._renew_marker()) or self._write_marker()):
            return False
        if self._has_other_recipients():  # they changed while the marker was written
            return False
        reserve_bytes = 2 * directory.reserve_bytes()
        self.uploaded_bytes += self._uploader.write_entries(
            timeline.id, self.head, cut, reserve_bytes, self._encryption.recipients
        )
        timeline.advance(cut.head)
        return True

    def _renew_marker(self) -> bool:
        """Record until when nothing has changed, and start a restore check that is ready.

        A node without a quorum cannot know that, and leaves the marker to the others.
        """
        now_ms, quiet = math.floor(time.time() * 1000), {}
        if not self._peers.is_caught_up():
            return False
        if self._change_age_seconds < 0 and self.head.log_index >= self._urgent_index:
            if not self._peers.catch_up():
                return False
            self._backlog.sample()
            if self._change_age_seconds < 0:
                quiet = {"quiet_index": self.head.log_index, "quiet_ms": now_ms}
        check = self.restore_check
        if not self._write_marker(**quiet):
            return False
        if check.can_start(self.head.log_index):
            check.start(self.timeline.id)
        return True

    def _write_marker(self, **fields: object) -> bool:
        result = self.restore_check.result
        if self._has_other_recipients():  # an upload for the earlier ones may still be under way
            index = self._backlog.sample().log_index
            fields |= {"recipients": self._encryption.fingerprint, "recipients_index": index}
        is_written = self.timeline.write_marker(**fields, **result)
        if is_written and result:
            self.restore_check.result = {}
        return is_written

    def _start_over(self) -> bool:
        """Record a gap up to the last applied entry, once no other node is going to fill it."""
        timeline, sample = self.timeline, self._backlog.sample()
        if self.head == NO_HEAD:
            is_due = self._turns.may_write(math.inf)
            reason = (
                "the location was emptied" if self._was_started else "continuous backup started"
            )
        else:
            is_due = self._turns.may_record_gap(self._overdue_seconds)
            reason = "the log no longer had the entries"
        if not (is_due and self._peers.is_caught_up()):
            return False
        timeline.leave_if_doubtful()
        if replaced := timeline.replaced:
            reason = "the cluster was recovered or rolled back"
        if not self._write_marker():
            return False
        created = format_time(datetime.now(UTC), "seconds")
        record = GapRecord(reason, self._host.raft.id, created, sample.revision)
        self._uploader.write_gap(timeline.id, sample.log_index, record)
        self._report_start(replaced, record)
        # The log is held from here on, and the next survey asks for the backup.
        self._incomplete_since = self._clock() - self.lag_seconds
        self._waiting_since = self._clock()
        timeline.start_at(Head(sample.log_index, sample.revision))
        return True

    def _report_start(self, replaced: str, record: GapRecord) -> None:
        location, revision = self._host.backups.location, record.revision
        if replaced:
            message = (
                f"timeline {number_of(replaced)} of the archive in {location} has changes that "
                "this cluster lacks, so it was recovered or rolled back; the new timeline "
                f"{number_of(self.timeline.id)} starts at revision {revision}"
            )
            self._emit(message, logging.WARNING)
        elif self._was_started:
            self.recorded_gaps += 1
            message = (
                f"the archive in {location} has a gap up to revision {revision}, because "
                f"{record.reason}; a full backup will close it"
            )
            self._emit(message, logging.WARNING)
        else:
            self._emit(f"started continuous backup to {location} at revision {revision}")

    def _fail(self, reason: str) -> None:
        """Record a failure. Only the first one is logged, until the archive has caught up."""
        is_first = not self.failure
        self.failure = f"continuous backup to {self._host.backups.location} is behind: {reason}"
        if is_first:
            self._emit(self.failure, logging.WARNING)

    def _recover(self) -> None:
        """End a failure, unless the uploaded entries cannot be restored yet."""
        if self._incomplete_since is not None:
            self._fail("the uploads work again, but no full backup precedes them yet")
        else:
            self.failure = ""
            self._emit(f"continuous backup to {self._host.backups.location} has caught up")

    def _emit(self, message: str, level: int = logging.INFO) -> None:
        self._host.events.emit("snapshot", message, level, archived_index=self.head.log_index)
