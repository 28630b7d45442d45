"""Finds an archive's latest access records, so that a restore undoes no change of access.

Theory of operation
===================

A timeline's newest readable backup stands for everything before it, gaps included. The updates in
the later segments are applied to its records. Nothing else is replayed, so a damaged segment or an
entry that cannot be applied hides no later update.

:mod:`.access_choice` decides how the records of several timelines combine.
"""

from __future__ import annotations

import time
from contextlib import suppress
from itertools import chain, takewhile
from operator import attrgetter
from typing import TYPE_CHECKING

from anchor.backup.replay.access_choice import (
    CHOSEN_FOR,
    RISK,
    Timeline,
    changes_between,
    decide_access,
    saved,
)
from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.catalog import LATEST, index_of, point_of
from anchor.backup.replay.lineage import Lineage
from anchor.backup.restore import change_access, has_had_tls
from anchor.fsm import ACCESS_PREFIX, MalformedPayloadError, SetAccess, decode_batch
from anchor.fsm.encoding.records import (
    ACCESS_VERSION_KEY,
    decode_access,
    decode_access_version,
)
from anchor.raft import EntryKind
from anchor.security.users import ENTERED, IDENTITY, OPEN, TOKEN

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.access_choice import AccessChoice, Records
    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog
    from anchor.backup.replay.scratch import ScratchState
    from anchor.raft import Entry

FIRST_BACKUP_MS = 60_000  # a timeline starts its first backup within this time


def read_access(archive: Archive, catalog: Catalog, state: ScratchState) -> AccessChoice:
    """Read what followed a state of this timeline. Anything unreadable causes a warning."""
    at_point = saved({**state.machine.access()})
    access = _choice(archive, catalog, at_point, _own_end(archive, catalog, state))
    for warning in access.warnings:
        archive.warn(warning)
    return access


def read_access_after(archive: Archive, catalog: Catalog, backup: FullBackup) -> AccessChoice:
    """Like ``read_access``, for the state of a full backup. Raises UnusableError for that one."""
    records, index = _records_in(archive, backup)
    backups = [*_later_backups(catalog, backup, index, point_of(backup).time_ms), backup]
    end = _end_from_backups(archive, catalog, backups, index)
    return _choice(archive, catalog, saved(records), saved(records) if end is None else end)


def requires_tls_at_end(archive: Archive, access: AccessChoice) -> bool:
    """Return whether the cluster that has the latest records may have required TLS in the end.

    Its newest backup tells, unless a node has started or stopped using TLS since then. In that
    case the archive does not show the node's mode, so this assumes the strict one.
    """
    catalog = next(each for each in archive.all_catalogs if each.cluster == access.latest_cluster)
    headers = map(archive.header, _newest_first(catalog.bases, catalog.ordinary_backups))
    header = next(filter(None, headers), None)
    if header is None or header.requires_tls is None:
        return has_had_tls(access.latest)
    if header.requires_tls or not has_had_tls(access.latest):
        return header.requires_tls
    updates = _updates(archive, catalog, header.last_included_index + 1)
    return any(name.startswith((ENTERED, OPEN)) for each in updates for name, _ in each.changes)


def _choice(archive: Archive, catalog: Catalog, at_point: Records, end: Records) -> AccessChoice:
    own = Timeline(catalog.cluster, at_point, end)
    lineage = Lineage(archive.all_catalogs, time.time() * 1000)
    successors = lineage.successors(catalog)
    later = dict(_later_timelines(archive, catalog, at_point, successors))
    timelines = {catalog: own} | later
    line = lineage.candidates([catalog, *(each for each in later if each in successors)], LATEST)
    newest = timelines[line[0]] if len(line) == 1 else own
    candidates = lineage.candidates([*timelines], LATEST)
    # Reinstalled hosts form an empty cluster, which shares only the admin token with this one.
    current = [timelines[each] for each in candidates if not each.is_empty]
    return decide_access(own, [*later.values()], newest, current)


def replace_access(state: ScratchState, records: Records, choice: bytes) -> None:
    """Make these the state's access records. ``choice`` is the value of ``CHOSEN_FOR``."""
    before = saved({**state.machine.access()})
    if records:
        records = records | {CHOSEN_FOR: choice}
    if records != before:
        change_access(state.store, changes_between(before, records))


def _later_timelines(
    archive: Archive, own: Catalog, at_point: Records, successors: list[Catalog]
) -> Iterator[tuple[Catalog, Timeline]]:
    """Yield the readable timelines that have replaced this one, or that share its users."""
    for later in archive.all_catalogs[archive.all_catalogs.index(own) + 1 :]:
        is_successor = later in successors
        if not (at_point or is_successor):
            continue
        first, first_ms = _first_records(archive, later)
        if not (is_successor or _have_common_origin(at_point, first)):
            continue
        end = _end_from_backups(archive, later, _newest_first(later.bases, later.ordinary_backups))
        if end is None:
            archive.warn(f"the later cluster {later.cluster} has no readable backup, so {RISK}")
            continue
        has_start = later.marker is not None and first_ms < later.started_ms + FIRST_BACKUP_MS
        yield later, Timeline(later.cluster, first, end, is_successor, has_start)


def _have_common_origin(one: Records, other: Records) -> bool:
    """Return whether both have a record with the same random name or content."""
    common = one.items() & other.items()
    return any(name.startswith((TOKEN, ENTERED, IDENTITY)) for name, _ in common)


def _own_end(archive: Archive, catalog: Catalog, state: ScratchState) -> Records:
    """Return the last records of the state's own timeline."""
    machine, time_ms = state.machine, state.point.time_ms
    index = machine.applied_index  # its entry may have been applied in part
    backups = _later_backups(catalog, state.backup, index, time_ms)
    if (end := _end_from_backups(archive, catalog, backups, index)) is not None:
        return end
    updates = _updates(archive, catalog, max(index, state.header.last_included_index + 1))
    return _updated(machine.access(), machine.access_version, updates)


def _later_backups(catalog: Catalog, own: FullBackup, index: int, time_ms: int) -> list[FullBackup]:
    """Return the backups that may follow a state, newest first."""
    return _newest_first(
        [each for each in catalog.bases if index_of(each) >= index and each != own],
        [each for each in catalog.ordinary_backups if point_of(each).time_ms > time_ms],
    )


def _newest_first(bases: list[FullBackup], ordinary: list[FullBackup]) -> list[FullBackup]:
    older = [each for each in ordinary if bases and each.started_at <= bases[-1].started_at]
    return [*older, *bases, *ordinary[len(older) :]][::-1]


def _end_from_backups(
    archive: Archive, catalog: Catalog, backups: list[FullBackup], min_index: int = 0
) -> Records | None:
    """Return a timeline's last records, starting from the first usable backup; None without one."""
    for backup in backups:
        try:
            records, index = _records_in(archive, backup)
        except UnusableError as error:
            archive.warn(f"{error}; {RISK}")
            continue
        if index < min_index:  # only the time in its name is later
            continue
        updates = _updates(archive, catalog, index + 1)
        if (first := next(updates, None)) is None:
            return saved(records)
        return _updated(records, _version_in(archive, backup), chain([first], updates))
    return None


def _first_records(archive: Archive, catalog: Catalog) -> tuple[Records, int]:
    """Return the records and the time of a timeline's oldest readable backup."""
    for backup in sorted(catalog.backups, key=attrgetter("started_at")):
        with suppress(UnusableError):
            return _records_in(archive, backup)[0], point_of(backup).time_ms
    return {}, 0


def _records_in(archive: Archive, backup: FullBackup) -> tuple[Records, int]:
    """Return a backup's access records, which sort first, and its last entry."""
    with archive.open_backup(backup) as reader:
        items = chain.from_iterable(reader.batches())
        access = takewhile(lambda item: item[0].startswith(ACCESS_PREFIX), items)
        records = {key.removeprefix(ACCESS_PREFIX): decode_access(each) for key, each in access}
        return records, reader.header.last_included_index


def _version_in(archive: Archive, backup: FullBackup) -> int:
    """Return the version of a backup's access records, or 0. It sorts after all keys."""
    with suppress(UnusableError), archive.open_backup(backup) as reader:
        for key, record in chain.from_iterable(reader.batches()):
            if key == ACCESS_VERSION_KEY:
                return decode_access_version(record)
    return 0


def _updated(records: Mapping[bytes, bytes], version: int, updates: Iterable[SetAccess]) -> Records:
    """Apply the updates whose compare-and-swap succeeded. After a gap, the version jumps."""
    records = {**records}
    for update in updates:
        if update.version >= version:
            records.update(update.changes)
            version = update.version + 1
    return saved(records)


def _updates(archive: Archive, catalog: Catalog, index: int) -> Iterator[SetAccess]:
    """Yield the updates in the readable entries from ``index`` on."""
    last_numbers: dict[int, int] = {}
    while (start := catalog.next_index(index)) is not None:
        segment = archive.segment_with(catalog, start)
        if segment is None or start != index:
            archive.warn(f"some later segments are missing or unreadable, so {RISK}")
        if segment is None:
            index = catalog.segments_with(start)[-1].last_index + 1
            continue
        for entry in segment.entries[start - segment.name.first_index :]:
            yield from _updates_in(entry, last_numbers)
        index = segment.name.last_index + 1


def _updates_in(entry: Entry, last_numbers: dict[int, int]) -> list[SetAccess]:
    """Like the state machine, skip a batch that a later one of its origin has overtaken."""
    if entry.kind != EntryKind.COMMAND:
        return []
    try:
        batch = decode_batch(entry.payload)
    except MalformedPayloadError:
        return []
    if batch.origin and batch.number <= last_numbers.get(batch.origin, -1):
        return []
    last_numbers[batch.origin] = batch.number
    return [each for each in batch.others if isinstance(each, SetAccess)]
