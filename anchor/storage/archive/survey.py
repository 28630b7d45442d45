"""Finds out from listings how far an archive reaches, so that a node can continue it.

The *head* is the last entry that follows without a hole from the last known head or, failing that,
from the start of the node's log. A listing begins there, so its cost does not depend on the size of
the archive. It includes the segment that holds the known head, and so shows whether that still
exists.

The head passes a recorded gap only if this node cannot fill it. It always passes the entries before
the oldest backup, which no restore needs.
"""

from __future__ import annotations

import time
from collections import deque
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from anchor.storage.archive.segment_names import (
    gap_name,
    gap_prefix,
    parse_gap_name,
    parse_segment_name,
    segment_prefix,
    segments_after,
)
from anchor.storage.archive.segments import GapRecord
from anchor.storage.locations.backups import list_full_backups

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.storage.locations import Location

REFRESH_SECONDS = 10.0  # how long the listings of backups and gap records are reused
MAX_SEGMENTS_AFTER_HOLE = 1000  # a long segment that spans a hole sorts after shorter ones


class Head(NamedTuple):
    """A log index and the store's revision there, which is a lower bound unless ``is_exact``."""

    log_index: int
    revision: int
    is_exact: bool = True


class Survey(NamedTuple):
    """The state of an archive. ``gap_index`` is the end of its newest gap, or its start."""

    head: Head
    gap_index: int
    gap_node_id: str  # the node that recorded it
    needs_backup: bool  # whether no full backup has closed it yet


class Surveyor:
    """Surveys the archive of one cluster. Calls block, and raise LocationError."""

    def __init__(
        self, location: Location, cluster_id: str, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._location = location
        self._cluster_id = cluster_id
        self._clock = clock
        self._backups: list[Head] = []  # by index
        self._refresh_at = 0.0
        self.gap: tuple[int, GapRecord] | None = None  # the newest one, with its index

    def survey(self, known_index: int, dropped_index: int) -> Survey | None:
        """Return the state of the archive, or None if the location has none.

        ``known_index`` is the last known head, or 0. The node has the entries after
        ``dropped_index``, and cannot continue from an earlier head.
        """
        head = self._follow(known_index) if known_index else None
        is_usable = head is not None and head.log_index >= dropped_index
        if not is_usable or self._needs_backup or self._clock() >= self._refresh_at:
            self._refresh()
        if self.gap is None:
            return None
        gap_index, record = self.gap
        if not is_usable:
            head = self._follow(dropped_index) or head
        for oldest in self._backups[:1]:
            if oldest.log_index >= dropped_index and (head is None or head < oldest):
                head = self._follow(oldest.log_index) or oldest
        if head is None or head.log_index < dropped_index:
            earlier = (backup for backup in self._backups if backup.log_index <= dropped_index)
            start = max([Head(gap_index, record.revision, record.revision > 0), *earlier])
            if head is None or head < start:
                head = self._follow(start.log_index) or start
        return Survey(head, gap_index, record.node_id, self._needs_backup)

    def forget(self) -> None:
        """Make the next survey list the backups and gap records again."""
        self._refresh_at = 0.0

    @property
    def _needs_backup(self) -> bool:
        return self.gap is None or not self._backups or self._backups[-1].log_index < self.gap[0]

    def _follow(self, index: int) -> Head | None:
        """Return the end of the segments that continue from this entry; None if none touches it."""
        head, skipped = None, 0
        start_after = segments_after(self._cluster_id, index - 1)
        with closing(self._location.list(segment_prefix(self._cluster_id), start_after)) as listing:
            for name in filter(None, (parse_segment_name(each.name) for each in listing)):
                if name.first_index <= index + 1:
                    index, skipped = name.last_index, 0
                    head = Head(index, name.end_revision, name.is_exact)
                elif (skipped := skipped + 1) == MAX_SEGMENTS_AFTER_HOLE:
                    break
        return head

    def _refresh(self) -> None:
        positions = (each.position for each in list_full_backups(self._location, self._cluster_id))
        self._backups = sorted(Head(each.index, each.revision) for each in positions if each)
        gaps = (
            parse_gap_name(each.name) for each in self._location.list(gap_prefix(self._cluster_id))
        )
        newest = deque(filter(None, gaps), maxlen=1)
        if not newest:
            self.gap = None
        elif self.gap is None or self.gap[0] != newest[0]:
            self.gap = newest[0], self._read_gap(newest[0])
        self._refresh_at = self._clock() + REFRESH_SECONDS

    def _read_gap(self, index: int) -> GapRecord:
        with closing(self._location.read(gap_name(self._cluster_id, index))) as chunks:
            try:
                return GapRecord.decode(next(chunks, b""))
            except ValueError:  # the name alone says where the segments resume
                return GapRecord("the record is corrupt", "", "")
