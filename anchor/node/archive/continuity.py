"""Decides whether the newest objects of a timeline come from this node's history.

Indexes and terms do not identify entries once a disk was rolled back. But the leader writes its
wall-clock time into each batch, and two histories never have the same time at the same index. A
log that shares one *dated* entry with the timeline shares all earlier ones too. There are two
sources of such times, and neither needs the key of an encrypted archive:

- A segment's name has the time of its latest entry. The archives of earlier releases have it too.
- The marker has the *fingerprint* of an entry: a hash of the entries back to the last dated one.
  A node writes it before anything whose name proves too little: a gap record, a full backup, or a
  segment that ends with an election's entry or a membership change.

The state's digest would not do, because a node that has restarted knows only the newest.
"""

from __future__ import annotations

from enum import Enum, auto
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.fsm.mvcc.clock_runs import MAX_CLAMPED_US, to_ms
from anchor.storage.archive.segment_names import parse_segment_name
from anchor.storage.archive.writer import time_of
from anchor.system.yielding import Yielder

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.node.archive.backlog import Backlog
    from anchor.raft import Entry, LogStorage
    from anchor.storage.archive.segment_names import SegmentName
    from anchor.storage.archive.survey import Survey
    from anchor.storage.archive.timelines import Marker

FINGERPRINT_ENTRIES = 16  # at most; the log keeps this many entries before the head


class Verdict(Enum):
    """How a timeline relates to this node's history."""

    SAME = auto()
    OTHER = auto()
    AHEAD = auto()  # it has entries that this node has not applied
    UNKNOWN = auto()  # the log no longer has the entries that would tell


def compare(survey: Survey, log: LogStorage, backlog: Backlog) -> Verdict:
    """Compare a timeline with the applied entries. May yield."""
    marker, segment = survey.marker, parse_segment_name(survey.last_segment)
    marker_index = marker.log_index if marker else 0
    segment_index = segment.last_index if segment else 0
    if max(marker_index, segment_index, survey.last_start.log_index) > backlog.mark().log_index:
        return Verdict.AHEAD
    by_marker = _compare_marker(marker, log) if marker else Verdict.SAME
    by_segment = _compare_segment(segment, log) if segment else Verdict.SAME
    is_contradicted = any(map(backlog.contradicts, (survey.head, survey.last_start)))
    if is_contradicted or Verdict.OTHER in {by_marker, by_segment}:
        return Verdict.OTHER
    return by_marker if marker_index >= segment_index else by_segment


def fingerprint(log: LogStorage, index: int) -> str:
    """Return the fingerprint of an entry, or "" if the log lacks some of its entries."""
    content, first_index = sha256(), max(1, index + 1 - FINGERPRINT_ENTRIES)
    for entry in _backwards(log, index, first_index):
        time_us = time_of(entry)
        content.update(repr((entry.index, entry.term, time_us or entry.payload)).encode())
        if time_us or entry.index == first_index:
            return content.hexdigest()[:32]
    return ""


def is_dated(log: LogStorage, index: int) -> bool:
    """Return whether the log has this entry, and the entry has a wall-clock time."""
    return any(map(time_of, _backwards(log, index, index)))


def _compare_marker(marker: Marker, log: LogStorage) -> Verdict:
    own = fingerprint(log, marker.log_index)
    if not own or not marker.fingerprint:
        return Verdict.UNKNOWN
    return Verdict.SAME if own == marker.fingerprint else Verdict.OTHER


def _compare_segment(name: SegmentName, log: LogStorage) -> Verdict:
    """Look for the segment's latest time. Later entries may be older by the skew of two leaders."""
    yielder = Yielder()
    for entry in _backwards(log, name.last_index, name.first_index):
        if time_ms := to_ms(time_of(entry)):
            if time_ms == name.latest_ms:
                return Verdict.SAME
            if not 0 < name.latest_ms - time_ms <= to_ms(MAX_CLAMPED_US):
                return Verdict.OTHER
        if entry.index == name.first_index:
            return Verdict.OTHER if name.latest_ms else Verdict.SAME
        yielder.maybe_yield()
    return Verdict.UNKNOWN


def _backwards(log: LogStorage, last_index: int, first_index: int) -> Iterator[Entry]:
    """Yield these entries, newest first, for as long as the log has them."""
    for index in range(last_index, first_index - 1, -1):
        if not log.first_index() <= index <= log.last_index():
            return
        yield log.entries(index, index, 1)[0]
