"""The names of segments and gap records, which describe an archive without its key.

::

    segments/TIMELINE/000000/123/0000001234567-1234001-r900-1500-t1772357399000-1772357402000.segment
    gaps/TIMELINE/0000001200000.gap

A segment's name has its last and first log index, its revisions and its times. The last index comes
first, so a listing that starts at ``segments_after(cluster, n)`` holds exactly the segments with an
entry after ``n``, in order. The two directory levels are the leading digits of that index; they
keep every directory small. An encrypted segment has the suffix ``.age``.

Segments may overlap, because several nodes upload without coordination. Committed entries are the
same on all nodes, so a reader takes any segment that has the entry which it needs next.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from anchor.storage.locations.backups import short_id

_SEGMENT = re.compile(
    r"segments/(\w+)/\d{6}/\d{3}/(\d{13})-(\d{1,13})-r(\d{1,20})-(min)?(\d{1,20})"
    r"-t(\d{1,20})-(\d{1,20})\.segment(\.age)?",
    re.ASCII,
)
_GAP = re.compile(r"gaps/\w+/(\d{13})\.gap", re.ASCII)


@dataclass(frozen=True, slots=True, order=True)
class SegmentName:
    """The parts of a segment's name. ``str()`` returns the name, and the order is that of names.

    ``start_revision`` is the store's revision before the first entry, and ``end_revision`` the one
    after the last. Where a backlog was cut at an entry whose state the node did not know, both are
    lower bounds. ``is_exact`` is then False, and the name has ``min`` before ``end_revision``.

    The times are the lowest and highest Unix time in the entries, or 0 if no entry has a time.
    """

    cluster: str  # the short ID of the timeline
    last_index: int
    first_index: int
    start_revision: int
    end_revision: int
    earliest_ms: int
    latest_ms: int
    is_encrypted: bool = False
    is_exact: bool = True

    def __str__(self) -> str:
        return (
            f"{_position(self.cluster, self.last_index)}-{self.first_index}"
            f"-r{self.start_revision}-{'' if self.is_exact else 'min'}{self.end_revision}"
            f"-t{self.earliest_ms}-{self.latest_ms}.segment{'.age' if self.is_encrypted else ''}"
        )


def parse_segment_name(name: str) -> SegmentName | None:
    """Return the parts of a segment's name, or None for any other name."""
    match = _SEGMENT.fullmatch(name)
    if match is None:
        return None
    last, first, start, end, earliest, latest = map(int, match.group(2, 3, 4, 6, 7, 8))
    flags = bool(match[9]), not match[5]
    parsed = SegmentName(match[1], last, first, start, end, earliest, latest, *flags)
    return parsed if 0 < first <= last and str(parsed) == name else None


def segment_prefix(timeline: str) -> str:
    """Return the prefix of the names of a timeline's segments."""
    return f"segments/{short_id(timeline)}/"


def segments_after(timeline: str, index: int) -> str:
    """Return the name after which a listing has only segments with an entry beyond ``index``."""
    return _position(timeline, index + 1)


def _position(timeline: str, last_index: int) -> str:
    digits = f"{last_index:013}"
    return f"{segment_prefix(timeline)}{digits[:6]}/{digits[6:9]}/{digits}"


def gap_prefix(timeline: str) -> str:
    """Return the prefix of the names of a timeline's gap records."""
    return f"gaps/{short_id(timeline)}/"


def gap_name(timeline: str, last_index: int) -> str:
    """Return the name of the record of a gap that ends with this entry."""
    return f"{gap_prefix(timeline)}{last_index:013}.gap"


def parse_gap_name(name: str) -> int | None:
    """Return the last index of a gap, or None for any other name."""
    match = _GAP.fullmatch(name)
    return None if match is None else int(match[1])
