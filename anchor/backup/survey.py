"""Finds out from listings how far a timeline reaches, so that a node can continue it.

The *head* is the last entry that follows without a hole from the last known head or, failing
that, from the start of the node's log. A listing begins there, so its cost does not depend on the
size of the archive. It includes the segment that holds the known head, and so shows whether that
still exists.

The head passes a recorded gap only if this node cannot fill it. It always passes the entries
before the oldest backup, which no restore needs. Old objects may expire at any time, so the head
also passes a hole that was once archived and that a later backup has made unnecessary.
"""

from __future__ import annotations

from collections import deque
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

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
from anchor.backup.timelines import Marker, cluster_of, number_of, read_marker

if TYPE_CHECKING:
    from anchor.backup.locations import Location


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
    head = _follow_known_head(segments, known_index, last_start)
    if not _can_continue(head, dropped_index):
        head = segments.follow(dropped_index) or head
    if backups and _can_continue(backups[0], dropped_index):
        head = segments.skip_to(backups[0], head)  # No restore needs the earlier entries.
    # The marker is written before the objects that it covers, so it is read after them.
    marker = read_marker(location, timeline)
    if head is None or not _can_continue(head, dropped_index):
        # Without a marker, nothing shows whether the dropped entries were ever archived.
        passed_index = max(known_index, marker.quiet_index if marker else dropped_index)
        passed_backups = (each for each in backups if each.log_index <= passed_index)
        head = segments.skip_to(max([gap, *passed_backups]), head)
    return Survey(
        head=NO_HEAD if last_start == NO_HEAD else head,
        gap_index=gap.log_index,
        gap_node_id=gap_node_id,
        needs_backup=not backups or backups[-1].log_index < gap.log_index,
        last_segment=segments.last_name,
        last_start=last_start,
        marker=marker,
        last_timeline=max([1, *(number_of(each.cluster) for each in in_cluster)]),
        newest_backups=newest_backups_in(location, objects, cluster_of(timeline)),
        closing_backup=next((each for each in backups if each.log_index >= gap.log_index), NO_HEAD),
    )


def _follow_known_head(segments: _Segments, known_index: int, last_start: Head) -> Head | None:
    """Return the head that follows from the last known one, if the archive still has that."""
    if not known_index:
        return None
    if known_index == last_start.log_index:  # A backup or gap needs no segment.
        return segments.follow(known_index) or last_start
    return segments.follow(known_index, is_needed=known_index > last_start.log_index)


def _can_continue(head: Head | None, dropped_index: int) -> bool:
    """Return whether the node has all entries after this head."""
    return head is not None and head.log_index >= dropped_index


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
        next_index = index if is_needed else index + 1
        start_after = segments_after(self._timeline, index - 1)
        with closing(self._location.list(segment_prefix(self._timeline), start_after)) as listing:
            for stored in listing:
                if (name := parse_segment_name(stored.name)) is None:
                    continue
                self.last_name = max(self.last_name, stored.name)
                if name.first_index <= next_index:
                    next_index, skipped = name.last_index + 1, 0
                    head = Head(name.last_index, name.end_revision, name.is_exact)
                elif (skipped := skipped + 1) == MAX_SEGMENTS_AFTER_HOLE:
                    break
        return head

    def skip_to(self, start: Head, head: Head | None) -> Head:
        """Return the head that follows from a backup or gap, unless ``head`` has reached that."""
        if head is not None and head >= start:
            return head
        return self.follow(start.log_index) or start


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
