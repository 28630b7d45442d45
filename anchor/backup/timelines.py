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
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.locations import LocationError, Problem
from anchor.backup.locations.backups import backups_in, short_id
from anchor.backup.segments import (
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
    # An entry of this history: see anchor.backup.continuous.comparison.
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
        except KeyError, RecursionError, TypeError, ValueError:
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
