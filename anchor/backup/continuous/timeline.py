"""This node's knowledge of its timeline: which one it is, how far it reaches, and who uploads.

A survey takes three listings, which S3 charges for, so the steady state avoids it. The marker names
the node that uploads, which rewrites it every 10 s and reads it before each upload. While the
marker is as that node left it, no other node has written. The other nodes ask that node for the
head, for as long as they see it rewrite the marker in their own location.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.backup.continuous.comparison import (
    Verdict,
    compare,
    fingerprint,
    state_hash,
)
from anchor.backup.survey import NO_HEAD, Head, Survey
from anchor.backup.timelines import MARKER_SECONDS, Marker, number_of, timeline_id

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.continuous.backlog import Backlog
    from anchor.backup.continuous.uploader import Uploader
    from anchor.backup.scheduled.location_memory import LocationMemory
    from anchor.storage import DataDirectory

TRUST_SECONDS = 3 * MARKER_SECONDS  # how long a rewritten marker shows that its node uploads


class Peers(NamedTuple):
    """The rest of the cluster. The last two functions block this greenlet for a short time."""

    own_id: str
    is_caught_up: Callable[[], bool]  # as far as this node knows
    catch_up: Callable[[], bool]  # applies all that was committed before; False without a quorum
    report_of: Callable[[str], dict[str, Any]]  # a member's ``Timeline.report``; empty on failure


class Timeline:
    """Calls block this greenlet, and raise WorkerError."""

    def __init__(  # noqa: PLR0913, PLR0917 - only wiring
        self,
        directory: DataDirectory,
        backlog: Backlog,
        uploader: Uploader,
        peers: Peers,
        memory: LocationMemory,
        clock: Callable[[], float],
    ) -> None:
        self._directory = directory
        self._backlog = backlog
        self._uploader = uploader
        self._peers = peers
        self._memory = memory
        self._clock = clock
        self.id = ""  # until one was chosen
        self.survey = Survey()
        self.surveyed_at = -math.inf
        self.is_verified = False  # whether all that the timeline has is from this node's history
        self.is_ahead = False  # whether it has later entries, which only a quorum can confirm
        self.replaced = ""  # the timeline that this one replaces, until this one has been started
        self.marker: Marker | None = None
        self.marker_seen_at = -math.inf  # when the marker was last found to be new
        self.owns_marker = False  # whether this process wrote the marker
        self.has_uploaded = False  # whether this process uploaded the head
        self._is_marker_live = False  # whether this node has seen the marker change
        self._listed_index = 0  # a survey checks the uploads after this entry
        self._doubtful_index = 0  # entries up to this one could not be compared
        self._is_gap_unconfirmed = False  # if so, the backup that closes it may be a clone's
        self._last_number = 0  # of the timelines that were compared
        self._has_joined_unconfirmed = False  # see ``_compare_newer``

    @property
    def head(self) -> Head:
        """The last entry that is known to be archived."""
        return self.survey.head

    @property
    def dropped_index(self) -> int:
        """The earliest head from which this node can continue."""
        return max(self._backlog.dropped_index, self._doubtful_index + 1)

    @property
    def needs_gap(self) -> bool:
        """Whether this node cannot continue from the head."""
        return self.head.log_index < self.dropped_index

    @property
    def is_doubtful(self) -> bool:
        """Whether this node could not tell if the head is from its history."""
        return self._doubtful_index > 0 and self.head.log_index <= self._doubtful_index

    @property
    def lacks_parent(self) -> bool:
        """Whether the marker lacks the parent, which only the node that was restored knows."""
        return bool(self.marker and not self.marker.parent and self._directory.identity.succeeds)

    def report(self) -> dict[str, object]:
        """Return what another node needs to follow this one, or to join its timeline."""
        if not self.is_verified or self.is_doubtful:
            return {}
        is_usable = not self.survey.needs_backup and self.survey.restorable == self.head
        return {"timeline": self.id, "head": self.head} if is_usable else {"awaits_backup": self.id}

    def read_marker(self) -> None:
        """Read the marker. If it is gone, or another process uses this node's ID, trust nothing."""
        before, marker = self.marker, self._uploader.read_marker(self.id)
        self._see(marker)
        if marker != before and (marker is None or marker.node_id == self._peers.own_id):
            self.is_verified = False

    def follow_uploader(self) -> bool:
        """Learn the head from the node that uploads; return whether that was possible."""
        is_recent = self._is_marker_live and self._clock() - self.marker_seen_at < TRUST_SECONDS
        if self.marker is None or self.owns_marker or not is_recent:
            return False
        report = self._peers.report_of(self.marker.node_id)
        if report.get("timeline") != self.id or (head := Head(*report["head"])) < self.head:
            return False
        self.survey, self.surveyed_at = self.survey._replace(head=head), self._clock()
        self._listed_index, self._doubtful_index = head.log_index, 0
        return True

    def advance(self, head: Head) -> None:
        """Record that this node has uploaded up to here."""
        self.survey, self.has_uploaded = self.survey._replace(head=head), True

    def _see(self, marker: Marker | None) -> None:
        if marker != self.marker:
            self._is_marker_live = self.marker is not None
            self.marker, self.marker_seen_at = marker, self._clock()
            self.owns_marker = self.has_uploaded = False

    def refresh(self) -> None:
        """Survey the timeline. Move to the newest if that has this history, or to a new one."""
        self.is_verified = False
        cluster_id, own = self._directory.identity.cluster_id, None
        if self.id and not self.replaced:
            if (survey := self._survey(self.id, self._listed_index)) is None:
                return
            if (verdict := self._compare(survey)) is not Verdict.OTHER:
                if self._is_in_question(survey):
                    self._update_doubt(survey, verdict)
                self._accept(survey, is_verified=verdict is not Verdict.AHEAD)
                # A survey sees a newer timeline only once it has a backup. A gap must not wait.
                may_be_outdated = survey.last_timeline > self._last_number or self.needs_gap
                if not (may_be_outdated and self.is_verified):
                    return
                own = self.id
        number = self._uploader.last_timeline(cluster_id)
        newest = timeline_id(cluster_id, number)
        if (own and number <= self._last_number) or (survey := self._survey(newest, 0)) is None:
            return
        verdict = self._compare_newer(newest, survey) if own else self._compare(survey)
        if own and verdict is not Verdict.SAME:  # a copy of this cluster runs beside it
            self._last_number = number if verdict is Verdict.OTHER else self._last_number
        elif verdict is Verdict.AHEAD:
            self.id, self.survey = "", Survey()
        elif verdict is Verdict.OTHER:
            self._replace(newest, number + 1)
        else:
            self._switch(newest, number)
            self._update_doubt(survey, verdict)
            self._accept(survey, is_verified=True)

    def _is_in_question(self, survey: Survey) -> bool:
        """Return whether something suggests that a clone has written to this node's timeline.

        Growth alone does not, or a node that returns by a snapshot would record needless gaps.
        """
        is_outdated = survey.last_timeline > number_of(self.id)
        has_grown = survey.head.log_index > self.head.log_index
        has_new_gap = survey.gap_index > self.survey.gap_index
        is_closed_by_other = self._is_gap_unconfirmed and not survey.needs_backup
        is_suspect = has_new_gap or is_closed_by_other or (is_outdated and has_grown)
        return self._doubtful_index > 0 or is_suspect

    def _update_doubt(self, survey: Survey, verdict: Verdict) -> None:
        """Doubt the newest objects, unless the comparison or a peer confirms them."""
        is_own = verdict is Verdict.SAME or self._may_continue(survey)
        self._is_gap_unconfirmed = verdict is not Verdict.SAME and survey.needs_backup
        self._doubtful_index = 0 if is_own else max(survey.head, survey.last_start).log_index

    def leave_if_doubtful(self) -> None:
        """Move to a new timeline before a gap is recorded in one that another history has left."""
        if self.is_doubtful:
            number = self._uploader.last_timeline(self._directory.identity.cluster_id)
            if (number := max(number, self._last_number)) > 1:
                self._replace(self.id, number + 1)

    def _replace(self, replaced: str, number: int) -> None:
        self._switch(timeline_id(self._directory.identity.cluster_id, number), number)
        self._accept(Survey(), is_verified=True)
        self.replaced = replaced

    def _compare_newer(self, timeline: str, survey: Survey) -> Verdict:
        """Compare a timeline that began after this node's, and ask its node whether it uses it.

        An idle copy has no entry that this cluster lacks, so the entries would not show it. If this
        cluster joins its timeline, the copy starts another. A node that does not respond may have
        died, so its timeline is joined, but only once, or the two would never stop.
        """
        if survey.marker is None:
            return self._compare(survey)
        node_id = survey.marker.node_id
        is_own = node_id == self._peers.own_id
        report = {"timeline": self.id} if is_own else self._peers.report_of(node_id)
        used = report.get("timeline")
        verdict = self._compare(survey) if used in {None, timeline} else Verdict.OTHER
        if verdict in {Verdict.SAME, Verdict.UNKNOWN} and _timeline_in(report) == timeline:
            return Verdict.SAME
        if verdict is Verdict.SAME and used is None:
            verdict = Verdict.UNKNOWN if self._has_joined_unconfirmed else verdict
            self._has_joined_unconfirmed = True
        return verdict

    def _may_continue(self, survey: Survey) -> bool:
        """Return whether a head that cannot be compared may be continued all the same.

        The archives of early releases have no marker, and no entries before the head.
        """
        is_unused = survey.needs_backup and survey.head.log_index == survey.gap_index
        if survey.marker is None or is_unused:
            return True
        return _timeline_in(self._peers.report_of(survey.marker.node_id)) == self.id

    def _switch(self, timeline: str, last_number: int) -> None:
        self.id, self.replaced, self._last_number = timeline, "", last_number
        self.marker, self._doubtful_index = None, 0
        self.owns_marker = self.has_uploaded = self._is_marker_live = False
        self._is_gap_unconfirmed = False

    def _survey(self, timeline: str, known_index: int) -> Survey | None:
        """Return a survey, or None if the location may not be the one that had the archive."""
        started_at = self._clock()
        dropped_index = self.dropped_index if timeline == self.id else self._backlog.dropped_index
        survey = self._uploader.survey(timeline, known_index, dropped_index)
        self.surveyed_at = self._clock()
        self._memory.observe(survey.newest_backups, started_at)
        return None if self._memory.is_paused else survey

    def _compare(self, survey: Survey) -> Verdict:
        """Whatever was archived was committed, so a node that has caught up since then has it."""
        verdict = compare(survey, self._directory.log, self._backlog)
        if verdict is Verdict.AHEAD and self._peers.catch_up():
            verdict = compare(survey, self._directory.log, self._backlog)
            return Verdict.OTHER if verdict is Verdict.AHEAD else verdict
        return verdict

    def _accept(self, survey: Survey, *, is_verified: bool) -> None:
        self.has_uploaded &= survey.head == self.head
        self.survey, self.is_verified, self.is_ahead = survey, is_verified, not is_verified
        self._listed_index = survey.head.log_index
        self._see(survey.marker)

    def covers(self, index: int) -> bool:
        """Return whether a full backup up to this entry needs no new marker."""
        is_recent = self.marker is not None and self.marker.log_index >= index
        return is_recent and not self._is_gap_unconfirmed

    def write_marker(self, **fields: Any) -> bool:  # noqa: ANN401 - those of ``Marker``
        """Write the marker for the last applied entry; False if another node was faster."""
        sample, now_ms = self._backlog.sample(), math.floor(time.time() * 1000)
        # The histories have differed since this process started, unless it was restarted meanwhile.
        first = (
            min(sample.revision, self._backlog.initial_revision + 1)
            if self.replaced
            else sample.revision
        )
        marker = self.marker or Marker(started_ms=now_ms, start_revision=first)
        if self.marker is None and self.head == NO_HEAD:
            marker = marker._replace(others=self._uploader.list_extents())
        marker = marker._replace(
            node_id=self._peers.own_id,
            written_ms=now_ms,
            parent=marker.parent or self.replaced or self._directory.identity.succeeds,
            **fields,
        )
        if sample.log_index > marker.log_index and not self.is_doubtful:
            own = fingerprint(self._directory.log, sample.log_index)
            marker = marker._replace(
                log_index=sample.log_index, fingerprint=own, state_hash=state_hash(sample)
            )
        self.is_verified = False  # in case the write fails, but takes effect
        if not self._uploader.write_marker(self.id, marker, is_first=self.marker is None):
            return False
        self.marker, self.marker_seen_at = marker, self._clock()
        self.is_verified = self.owns_marker = True
        self._is_gap_unconfirmed = False
        return True

    def start_at(self, head: Head) -> None:
        """Record that this node has written a gap record that ends here."""
        self.survey, self.replaced = Survey(head, head.log_index), ""
        self._listed_index, self._doubtful_index = head.log_index, 0


def _timeline_in(report: dict[str, Any]) -> str | None:
    """Return the timeline that a peer has verified."""
    return report.get("timeline") or report.get("awaits_backup")
