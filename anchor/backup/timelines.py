"""Timelines, and the marker that describes each.

A cluster keeps its ID when it is recovered with several members or its disk is rolled back, and
then uses log indexes a second time. Each such history is archived as a *timeline* of its own, with
its own backups, segments and gap records. The first has the cluster's ID, and the later ones have
``ID_2``, ``ID_3`` and so on.

The marker ``timelines/ID.json`` is the only object that is overwritten. It is never encrypted.
"""

from __future__ import annotations

import json
import re
from collections import deque
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.locations import LocationError, Problem
from anchor.backup.locations.backups import NewestBackups, backups_in, newest_backups_in, short_id
from anchor.backup.segments import (
    GapRecord,
    gap_name,
    gap_prefix,
    parse_gap_name,
    parse_segment_name,
    segment_prefix,
    segments_after,
)

if TYPE_CHECKING:
    from anchor.backup.locations import Location
    from anchor.backup.locations.backups import FullBackup

MARKER_SECONDS = 10.0  # between two writes of a running cluster's marker

_PREFIX, _SUFFIX = "timelines/", ".json"
_OPTIONAL_FIELDS = {"others": "", "recipients": "", "recipients_index": 0, "state_hash": ""}


def timeline_id(cluster_id: str, number: int) -> str:
    """Return the ID of a cluster's timeline."""
    return cluster_id if number == 1 else f"{cluster_id}_{number}"


def cluster_of(timeline: str) -> str:
    """Return the cluster's part of a timeline's ID."""
    return timeline.partition("_")[0]


def number_of(timeline: str) -> int:
    """Return the number of a timeline."""
    number = timeline.partition("_")[2]
    return int(number) if number.isdecimal() else 1


class Extent(NamedTuple):
    """How far a timeline reaches. Whatever it writes later changes one of these."""

    written_ms: int  # of its marker
    last_index: int
    single_seconds: int  # the time of its newest ordinary backup


class Marker(NamedTuple):
    """What the names of a timeline's objects do not show. Times are Unix times."""

    node_id: str = ""  # the node that wrote this, which also uploads
    written_ms: int = 0
    # Where the timeline began, and the timeline or cluster from whose data it did.
    started_ms: int = 0
    start_revision: int = 0
    parent: str = ""
    # An entry of this history: see anchor.backup.continuous.timeline.
    log_index: int = 0
    fingerprint: str = ""
    state_hash: str = ""  # release 0.4.0 omits it
    # The cluster had a quorum at ``quiet_ms``, and nothing had changed after ``quiet_index``.
    quiet_index: int = 0
    quiet_ms: int = 0
    # The segments after this entry are for these recipients: see scheduled/recipients.py.
    recipients: str = ""
    recipients_index: int = 0
    # The last restore check, and the last one that succeeded.
    checked_ms: int = 0
    check_failure: str = ""
    passed_ms: int = 0
    passed_method: str = ""
    passed_note: str = ""
    # The result of ``list_extents`` when the timeline began. Release 0.4.0 omits it.
    others: str = ""

    def extents(self) -> dict[str, Extent] | None:
        """Return how far the other timelines reached when this one began, if that was recorded."""
        found = re.findall(r"(\w+):(\d{1,20}):(\d{1,20}):(\d{1,20})", self.others)
        return {name: Extent(*map(int, rest)) for name, *rest in found} if self.others else None

    def encode(self) -> bytes:
        return json.dumps(self._asdict(), sort_keys=True).encode() + b"\n"

    @classmethod
    def decode(cls, content: bytes) -> Marker | None:
        """Return the marker, or None if it is damaged. Unknown fields are ignored."""
        try:
            fields = _OPTIONAL_FIELDS | json.loads(content)
            values = [fields[name] for name in cls._fields]
        except (KeyError, RecursionError, TypeError, ValueError):
            return None
        is_valid = [*map(type, values)] == [*map(type, cls())]
        return cls(*values) if is_valid else None


def marker_name(timeline: str) -> str:
    """Return the name of a timeline's marker."""
    return f"{_PREFIX}{short_id(timeline)}{_SUFFIX}"


def read_marker(location: Location, timeline: str) -> Marker | None:
    """Return a timeline's marker, or None if it is missing or damaged. Raises LocationError."""
    try:
        with closing(location.read(marker_name(timeline))) as chunks:
            return Marker.decode(next(chunks, b""))
    except LocationError as error:
        if error.problem is not Problem.MISSING:
            raise
        return None


def list_timelines(location: Location) -> list[str]:
    """Return the short IDs of the timelines that have a marker. Raises LocationError."""
    names = (each.name.removeprefix(_PREFIX) for each in location.list(_PREFIX))
    return [name.removesuffix(_SUFFIX) for name in names if name.endswith(_SUFFIX)]


def list_extents(location: Location) -> str:
    """Return ``ID:WRITTEN:INDEX:SECONDS`` for each timeline, or "none". Raises LocationError."""
    backups, texts = [*backups_in(location.list("anchor-"))], []
    for timeline in sorted({*list_timelines(location), *(each.cluster for each in backups)}):
        try:
            extent = _extent(location, timeline, [b for b in backups if b.cluster == timeline])
            texts.append(":".join(map(str, (timeline, *extent))))
        except LocationError as error:
            if error.problem is not Problem.DENIED:  # another cluster's objects may be private
                raise
    return " ".join(texts) or "none"


def _extent(location: Location, timeline: str, backups: list[FullBackup]) -> Extent:
    marker = read_marker(location, timeline) or Marker()
    index = max([marker.log_index, *(each.position.index for each in backups if each.position)])
    listing = location.list(segment_prefix(timeline), segments_after(timeline, index))
    segments = filter(None, (parse_segment_name(each.name) for each in listing))
    return Extent(
        marker.written_ms,
        max((each.last_index for each in segments), default=index),
        max((int(each.started_at) for each in backups if not each.position), default=0),
    )


# --------------------------------------------------------------------- survey
# Finds out from listings how far a timeline reaches, so that a node can continue it.
#
# The *head* is the last entry that follows without a hole from the last known head or, failing
# that, from the start of the node's log. A listing begins there, so its cost does not depend on the
# size of the archive. It includes the segment that holds the known head, and so shows whether that
# still exists.
#
# The head passes a recorded gap only if this node cannot fill it. It always passes the entries
# before the oldest backup, which no restore needs. Old objects may expire at any time, so the head
# also passes a hole that was once archived and that a later backup has made unnecessary.

MAX_SEGMENTS_AFTER_HOLE = 1000  # a long segment that spans a hole sorts after shorter ones


class Head(NamedTuple):
    """A log index and the store's revision there, which is a lower bound unless ``is_exact``."""

    log_index: int
    revision: int
    is_exact: bool = True


NO_HEAD = Head(0, 0)


class Survey(NamedTuple):
    """The state of a timeline. ``head`` is ``NO_HEAD`` unless it has a backup or a gap record."""

    head: Head = NO_HEAD
    gap_index: int = 0  # the end of its newest gap, or its start
    gap_node_id: str = ""  # the node that recorded it
    needs_backup: bool = True  # whether no full backup has closed it yet
    # The newest objects, which show whose history this is.
    last_segment: str = ""
    last_start: Head = NO_HEAD  # the newest backup or gap
    marker: Marker | None = None
    # These two are about all timelines of the cluster.
    last_timeline: int = 1
    newest_backups: NewestBackups = NewestBackups()
    closing_backup: Head = NO_HEAD  # the first after the newest gap

    @property
    def restorable(self) -> Head:
        """The head, unless that follows a gap and has not reached the backup that closes it."""
        is_after_gap = self.head.log_index >= self.gap_index
        return max(self.head, self.closing_backup) if is_after_gap else self.head


def survey(location: Location, timeline: str, known_index: int, dropped_index: int) -> Survey:
    """Return the state of a timeline. Blocks, and raises LocationError.

    ``known_index`` is the last known head, or 0. The node has the entries after ``dropped_index``,
    and cannot continue from an earlier head.
    """
    objects = [*location.list("anchor-")]
    in_cluster = [*backups_in(objects, cluster_of(timeline))]
    positions = (each.position for each in in_cluster if each.cluster == short_id(timeline))
    backups = sorted(Head(each.index, each.revision) for each in positions if each)
    gap, gap_node_id = _newest_gap(location, timeline)
    segments = _Segments(location, timeline)
    last_start = max([gap, *backups])
    is_needed = known_index > last_start.log_index
    head = segments.follow(known_index, is_needed=is_needed) if known_index else None
    if head is None and 0 < known_index == last_start.log_index:  # no segment follows it yet
        head = last_start
    if head is None or head.log_index < dropped_index:
        head = segments.follow(dropped_index) or head
    for oldest in backups[:1]:
        if oldest.log_index >= dropped_index and (head is None or head < oldest):
            head = segments.follow(oldest.log_index) or oldest
    # The marker is written before the objects that it covers, so it is read after them.
    marker = read_marker(location, timeline)
    if head is None or head.log_index < dropped_index:
        # Without a marker, nothing shows whether the dropped entries were ever archived.
        passed_index = max(known_index, marker.quiet_index if marker else dropped_index)
        start = max([gap, *(each for each in backups if each.log_index <= passed_index)])
        if head is None or head < start:
            head = segments.follow(start.log_index) or start
    return Survey(
        NO_HEAD if last_start == NO_HEAD else head,
        gap.log_index,
        gap_node_id,
        not backups or backups[-1].log_index < gap.log_index,
        segments.last_name,
        last_start,
        marker,
        max([1, *(number_of(each.cluster) for each in in_cluster)]),
        newest_backups_in(location, objects, cluster_of(timeline)),
        next((each for each in backups if each.log_index >= gap.log_index), NO_HEAD),
    )


class _Segments:
    """Lists a timeline's segments, and keeps the last name that it has seen."""

    def __init__(self, location: Location, timeline: str) -> None:
        self._location = location
        self._timeline = timeline
        self.last_name = ""

    def follow(self, index: int, *, is_needed: bool = False) -> Head | None:
        """Return the end of the segments that continue from this entry; None if none touches it.

        With ``is_needed``, a segment must have the entry itself.
        """
        head, skipped = None, 0
        start_after = segments_after(self._timeline, index - 1)
        with closing(self._location.list(segment_prefix(self._timeline), start_after)) as listing:
            for stored in listing:
                if (name := parse_segment_name(stored.name)) is None:
                    continue
                self.last_name = max(self.last_name, stored.name)
                if name.first_index <= index + (head is not None or not is_needed):
                    index, skipped = name.last_index, 0
                    head = Head(index, name.end_revision, name.is_exact)
                elif (skipped := skipped + 1) == MAX_SEGMENTS_AFTER_HOLE:
                    break
        return head


def _newest_gap(location: Location, timeline: str) -> tuple[Head, str]:
    """Return the end of the newest gap, and the node that recorded it."""
    indexes = (parse_gap_name(each.name) for each in location.list(gap_prefix(timeline)))
    for index in deque(filter(None, indexes), maxlen=1):
        with closing(location.read(gap_name(timeline, index))) as chunks:
            try:
                record = GapRecord.decode(next(chunks, b""))
            except ValueError:  # the name alone says where the segments resume
                return Head(index, 0, is_exact=False), ""
        return Head(index, record.revision, record.revision > 0), record.node_id
    return NO_HEAD, ""
