"""Decides whether the newest objects of a timeline come from this node's history.

Indexes and terms do not identify entries once a disk was rolled back. But the leader writes its
wall-clock time into each batch, and two histories never have the same time at the same index. A
log that shares one *dated* entry with the timeline shares all earlier ones too. There are two
sources of such times, and neither needs the key of an encrypted archive:

- A segment's name has the time of its latest entry. The archives of earlier releases have it too.
- The marker has the *fingerprint* of an entry: a hash of the entries back to the last dated one.
  A node writes it before anything whose name proves too little: a gap record, a full backup, or a
  segment that ends with an election's entry or a membership change.

A fingerprint also confirms the objects before it. A node that could not compare those therefore
writes its own only after its gap record, which makes restores start from a later backup.

A node that has restarted knows only the state's newest digest. That serves where the marker's
entry is still the last, as in an idle cluster, even if the log is empty after a snapshot.

If the log has dropped the entries to compare, a node may record a gap instead of starting a
timeline. Points before that gap then restore the abandoned history. If the marker is damaged,
cannot be overwritten or has no fingerprint, the node may even continue the abandoned history's
archive. Later points then fail to restore until the next full backup.
"""

from __future__ import annotations

from enum import Enum, auto
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.backup.segment_writer import time_of
from anchor.backup.segments import parse_segment_name
from anchor.event_loop.yielding import Yielder
from anchor.fsm.mvcc.clock_runs import MAX_CLAMPED_US, to_ms

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.backup.continuous.backlog import Backlog, StateSample
    from anchor.backup.segments import SegmentName
    from anchor.backup.survey import Survey
    from anchor.backup.timelines import Marker
    from anchor.raft import Entry, LogStorage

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
    if max(marker_index, segment_index, survey.last_start.log_index) > backlog.sample().log_index:
        return Verdict.AHEAD
    by_marker = _compare_marker(marker, log, backlog.sample()) if marker else Verdict.SAME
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


def state_hash(sample: StateSample) -> str:
    """The marker is not encrypted, and two digests would let a reader test guesses of an entry."""
    return sha256(b"marker" + sample.digest).hexdigest()[:32]


def _compare_marker(marker: Marker, log: LogStorage, last: StateSample) -> Verdict:
    own = fingerprint(log, marker.log_index)
    if own and marker.fingerprint:
        return Verdict.SAME if own == marker.fingerprint else Verdict.OTHER
    if marker.state_hash and marker.log_index == last.log_index:
        return Verdict.SAME if marker.state_hash == state_hash(last) else Verdict.OTHER
    return Verdict.UNKNOWN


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
