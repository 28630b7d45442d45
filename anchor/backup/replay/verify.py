"""Verifies a whole archive: reads every object, and replays every period against its digests."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.backup.locations import LocationError
from anchor.backup.locations.backups import list_full_backups
from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.catalog import index_of, point_of
from anchor.backup.replay.encrypted import KeylessCheck
from anchor.backup.replay.goals import Goal
from anchor.backup.replay.rebuild import replayed
from anchor.backup.segments import GapRecord, gap_prefix, parse_gap_name
from anchor.backup.timelines import cluster_of, number_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog, Period
    from anchor.backup.segments import SegmentName

MAX_GAP_RECORD_BYTES = 64 << 10
MAX_EXPIRY_DELAY_DAYS = 2  # how long a lifecycle rule may take for the objects of one day

_DAY_MS = 86_400_000


@dataclass(frozen=True, slots=True)
class Gap:
    """Log entries that no segment has. ``reason`` is None if nothing explains it."""

    first_index: int
    last_index: int
    reason: str | None


@dataclass(frozen=True, slots=True)
class Report:
    """The result for one timeline. The ``unverified`` objects are encrypted, and no key was given.

    ``cluster_id`` is only the beginning of the ID if no backup could be read.
    """

    cluster_id: str
    timeline: int
    backups: int
    segments: int
    unverified: int
    periods: list[Period]
    gaps: list[Gap]
    problems: list[str]


def verify(archive: Archive, catalog: Catalog) -> Report:
    """Verify one timeline's objects. Those that retention deletes meanwhile are no problem."""
    backups = catalog.backups
    encrypted: list[str | SegmentName] = [each.name for each in backups if each.is_encrypted]
    encrypted += [each for each in catalog.segments if each.is_encrypted]
    locked: list[object] = []
    if encrypted and not archive.identities:
        keyless = KeylessCheck(archive, catalog.cluster, 0)
        locked = [each for each in encrypted if keyless.is_intact(each)]
    archive.unusable |= dict.fromkeys(locked, "")
    cluster_id = _read_all(archive, catalog)
    for name in locked:
        del archive.unusable[name]
    names = [*(each.name for each in backups), *catalog.segments]
    expired = _expired(archive, catalog)
    problems = [archive.unusable[n] for n in names if n in archive.unusable and n not in expired]
    gaps = [*_gaps(archive, catalog)]
    problems += [
        f"the segment with log entries {gap.first_index} to {gap.last_index} is missing"
        for gap in gaps
        if gap.reason is None
    ]
    if not backups:
        problems.append("there is no full backup to start from")
    periods = catalog.periods(archive.unusable)
    counts = len(backups), len(catalog.segments), len(locked)
    timeline = cluster_id or cluster_of(catalog.cluster), number_of(catalog.cluster)
    return Report(*timeline, *counts, periods, gaps, problems)


def _expired(archive: Archive, catalog: Catalog) -> set[object]:
    """Return the objects that were deleted after the listing, and that a backup has replaced."""
    if not archive.deleted:
        return set()
    remaining = list_full_backups(archive.location, catalog.cluster)
    newest_index = max([0, *map(index_of, remaining)])
    expired: set[object] = {each for each in catalog.segments if each.last_index <= newest_index}
    expired |= {each.name for each in catalog.backups if remaining}
    return expired & archive.deleted


def _read_all(archive: Archive, catalog: Catalog) -> str:
    """Read the objects, so that ``archive.unusable`` is complete; return the full cluster ID."""
    cluster_id, reached = "", -1
    for backup in (*catalog.ordinary_backups, *catalog.bases):
        if backup.position is not None and index_of(backup) > reached:
            with replayed(archive, catalog, [backup], Goal()) as state:
                if state is not None:
                    cluster_id, reached = state.header.cluster_id, state.machine.applied_index
        elif backup.name not in archive.unusable:
            with suppress(UnusableError), archive.open_backup(backup) as reader:
                reader.verify()
                cluster_id = reader.header.cluster_id
    for name in catalog.segments:
        if name not in archive.intact:
            archive.read_segment(name, cluster_id)
    return cluster_id


def _gaps(archive: Archive, catalog: Catalog) -> Iterator[Gap]:
    """Yield the ranges without a segment after the oldest backup, unless they have expired."""
    if not catalog.bases:
        return
    listing = archive.location.list(gap_prefix(catalog.cluster))
    recorded = {parse_gap_name(each.name) or 0: each for each in listing}
    index = index_of(catalog.bases[0]) + 1
    while index <= catalog.last_index:
        if segments := catalog.segments_with(index):
            index = segments[0].last_index + 1
            continue
        last = (catalog.next_index(index) or catalog.last_index + 1) - 1
        records = [each for end, each in recorded.items() if index <= end <= last]
        # A full backup may be stored before the segment that leads up to it.
        reason = "they were not uploaded yet" if last == catalog.last_index else None
        if records and records[-1].size_bytes <= MAX_GAP_RECORD_BYTES:
            with suppress(ValueError, LocationError):
                reason = GapRecord.decode(b"".join(archive.location.read(records[-1].name))).reason
        if records or not _has_expired(archive, catalog, last):
            yield Gap(index, last, reason)
        index = last + 1


def _has_expired(archive: Archive, catalog: Catalog, last_index: int) -> bool:
    """Return whether a lifecycle rule explains the missing segments that end with this entry.

    A later backup must make up for them. A rule deletes the oldest segments first, perhaps before
    the backup that they follow. But S3 works in daily batches, and in no order within a batch.
    """
    later = next((each for each in catalog.bases if index_of(each) >= last_index), None)
    earlier = [each for each in catalog.segments if each.last_index <= last_index]
    if later is None or not earlier:
        return later is not None
    after = (each.earliest_ms for each in catalog.segments[len(earlier) :])
    end_ms = min(next(filter(None, after), math.inf), point_of(later).time_ms)
    oldest_ms = next(filter(None, (each.earliest_ms for each in earlier)), end_ms)
    is_old = catalog.span().last.time_ms - end_ms >= _DAY_MS
    if not (archive.is_remote and is_old and end_ms - oldest_ms <= MAX_EXPIRY_DELAY_DAYS * _DAY_MS):
        return False
    archive.warn(f"some of the oldest segments, up to log entry {last_index}, seem to have expired")
    return True
