"""Finds and deletes the expired backups of a cluster, and the objects that no backup needs.

A backup needs every segment with a later entry than its own. The decision rests on the backups that
a fresh listing shows, including those that other nodes are still writing, and on log indexes. Wrong
dates and the other nodes' ``--backup-keep`` therefore cannot affect it.

Only a backup that was taken without continuous backup has no index in its name. It keeps the
segments from its date on, and all segments if that date is evidently wrong. That also removes an
archive in due course after continuous backup was switched off.

If the clock is set back, correct backups appear to be dated in the future (:mod:`.listing`).
Without an archive, each new backup then replaces a recent one instead of the oldest. After a
restart, the node no longer recognizes a misdated backup whose date has passed.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, cast

from anchor.backup.checksums import checksum_prefix, parse_checksum_name
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.scheduled.listing import BackupFile, build_listing, list_backups, list_objects
from anchor.backup.segments import gap_prefix, parse_gap_name, parse_segment_name, segment_prefix

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from anchor.backup.locations import Location, StoredObject
    from anchor.backup.locations.s3 import S3Location

MAX_CLOCK_SKEW_SECONDS = 600.0  # between nodes that share a location, and the storage
BATCH_SIZE = 500  # names per deletion


@dataclass(frozen=True, slots=True)
class _Horizon:
    """No backup needs what ends by log entry ``index`` and was stored before ``stored_before``."""

    index: float
    stored_before: float

    @classmethod
    def of(cls, backups: Sequence[BackupFile]) -> _Horizon:
        indexes = [file.position.index for file in backups if file.position]
        dates = [
            file.started_at - MAX_CLOCK_SKEW_SECONDS
            if file.started_at <= file.modified_at + MAX_CLOCK_SKEW_SECONDS
            else -inf
            for file in backups
            if file.position is None
        ]
        return cls(min(indexes, default=inf), min(dates, default=inf))

    def has_passed(self, last_index: int, stored: StoredObject) -> bool:
        return last_index <= self.index and stored.modified_at < self.stored_before


def delete_unneeded_segments(
    location: Location, timeline: str, node_id: str, progress: Callable[[], None]
) -> None:
    """Delete them, oldest first. Raises LocationError or OSError."""
    if isinstance(location, DirectoryLocation):
        listing = list_backups(location.path, timeline, node_id, time.time())
    else:
        listing = build_listing(
            list_objects(cast("S3Location", location)), timeline, node_id, time.time()
        )
    if not listing.files:
        return
    horizon = _Horizon.of([*listing.files, *listing.in_progress])
    kinds = (
        (segment_prefix, _last_index_of_segment),
        (gap_prefix, parse_gap_name),
        (checksum_prefix, parse_checksum_name),
    )
    for prefix_of, index_of in kinds:
        batch: list[str] = []
        for name in _unneeded(location.list(prefix_of(timeline)), index_of, horizon):
            batch.append(name)
            if len(batch) == BATCH_SIZE:
                location.delete(*batch)
                batch.clear()
                progress()
        location.delete(*batch)


def _unneeded(
    objects: Iterator[StoredObject], index_of: Callable[[str], int | None], horizon: _Horizon
) -> Iterator[str]:
    """Yield names up to the horizon. The newest stays, because it shows where the archive ends."""
    previous = None
    for stored in objects:
        if (last_index := index_of(stored.name)) is None:
            continue
        if previous is not None:
            yield previous
        if not horizon.has_passed(last_index, stored):
            return
        previous = stored.name
    if previous is not None and horizon.index == inf:  # no backup belongs to the archive
        yield previous


def _last_index_of_segment(name: str) -> int | None:
    segment = parse_segment_name(name)
    return None if segment is None else segment.last_index
