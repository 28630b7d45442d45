"""Finds an archive's latest access records, so that a restore undoes no change of access.

Theory of operation
===================

A timeline's newest readable backup stands for everything before it, gaps included. The updates in
the later segments are applied to its records. Nothing else is replayed, so a damaged segment or an
entry that cannot be applied hides no later update.

A timeline that has taken the restored one's place may have begun with outdated records, from an old
backup file. So only the changes that it has made itself are applied. Its records replace all if
``--users=old`` has chosen them, or if its own changes are unknown because its first backup is gone.
A record that neither it nor the restored point has is always left out. That may be an intruder's,
which was dropped without an ``OLD_USERS`` record, by release 0.9.0 or by restoring a backup file.

A relative that may have run at the same time, such as a rehearsal, grants nothing. A token or
certificate that any of them has revoked stays revoked, even among the old records.
The old records also lack an issuer that was removed later, or that has lost a pinned key.

All other records are opaque here. Those that describe the running cluster (alarms, permissive
members, login keys and the fetched keys of issuers) are omitted, as in a backup.
"""

from __future__ import annotations

import json
import time
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, takewhile
from operator import attrgetter
from typing import TYPE_CHECKING, TypeAlias

from anchor.backup.locations.backups import short_id
from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.catalog import LATEST, index_of, point_of
from anchor.backup.replay.lineage import Lineage
from anchor.backup.timelines import cluster_of
from anchor.fsm import ACCESS_PREFIX, MalformedPayloadError, SetAccess, decode_batch
from anchor.fsm.encoding.records import (
    ACCESS_VERSION_KEY,
    UNSAVED_ACCESS_PREFIX,
    decode_access,
    decode_access_version,
    encode_access,
    encode_access_version,
)
from anchor.raft import EntryKind
from anchor.security.users import ENTERED, IDENTITY, REMOVED, TOKEN, Accounts, issuer_removal

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog
    from anchor.backup.replay.scratch import ScratchState
    from anchor.raft import Entry

Records: TypeAlias = dict[bytes, bytes]

OLD_USERS = b"old-users"
"""The record that names the last cluster whose restore has undone changes of access."""

FIRST_BACKUP_MS = 60_000  # a timeline starts its first backup within this time

_RISK = "revoked access may be valid again; check 'token list' and 'user list'"


@dataclass(frozen=True, slots=True)
class AccessChoice:
    """The access records of the restored point, and the two sets that a restore can use."""

    at_point: Records
    old: Records  # without the tokens, certificates and issuers that were revoked later
    latest: Records
    latest_cluster: str


def read_access(archive: Archive, catalog: Catalog, state: ScratchState) -> AccessChoice:
    """Read what followed a state of this timeline. Anything unreadable causes a warning."""
    at_point = _saved(state.machine.access())
    ends = {catalog: _own_end(archive, catalog, state)}
    continued = ends[catalog]  # with the changes of the successors
    revocations = _revocations(at_point, ends[catalog])
    lineage = Lineage(archive.all_catalogs, time.time() * 1000)
    successors = lineage.successors(catalog)
    for later in archive.all_catalogs[archive.all_catalogs.index(catalog) + 1 :]:
        if not (at_point or later in successors):
            continue
        first, first_ms = _first_records(archive, later)
        if later not in successors and not _have_common_origin(at_point, first):
            continue
        end = _end_from_backups(archive, later, _newest_first(later.bases, later.ordinary_backups))
        if end is None:
            archive.warn(f"the later cluster {later.cluster} has no readable backup, so {_RISK}")
            continue
        ends[later] = end
        revocations |= _revocations(first, end)
        if later in successors:
            has_start = later.marker is not None and first_ms < later.started_ms + FIRST_BACKUP_MS
            is_chosen = first.get(OLD_USERS) == old_users_record(later.cluster)
            continued = _with_changes(continued, first, end) if has_start and not is_chosen else end
    revocations |= _last_removals(ends.values())

    line = [each for each in ends if each is catalog or each in successors]
    current = lineage.candidates(line, LATEST)
    source = current[0] if len(current) == 1 else catalog
    for other in lineage.candidates([*ends], LATEST):
        if ends[other] != ends[source]:
            archive.warn(
                f"cluster {other.cluster} has other users or tokens, but is not known to have "
                f"replaced cluster {source.cluster}, so {_RISK}"
            )
    old, latest = _saved(at_point | revocations), _saved(ends[source] | revocations)
    if source is not catalog:
        known = at_point.keys() | ends[source].keys()
        merged = _saved({name: continued[name] for name in known & continued.keys()} | revocations)
        if merged != latest or continued.keys() - known:
            archive.warn(
                f"cluster {source.cluster} has replaced cluster {catalog.cluster}, but did not "
                "begin with its last users and tokens; check 'token list' and 'user list'"
            )
        latest = merged
    old = _saved(old | _issuer_revocations(at_point, latest))
    return AccessChoice(at_point, old, latest, source.cluster)


def old_users_record(timeline: str) -> bytes:
    """Return the value of ``OLD_USERS`` that names a timeline's cluster."""
    return json.dumps({"cluster": short_id(cluster_of(timeline))}).encode()


def replace_access(state: ScratchState, records: Records) -> None:
    """Make these the state's access records."""
    before = _saved(state.machine.access())
    if records == before:
        return
    changes: dict[bytes, bytes | None] = {ACCESS_PREFIX + name: None for name in before}
    changes |= {ACCESS_PREFIX + name: encode_access(record) for name, record in records.items()}
    # A node takes the version 0 to mean that there are no records.
    changes[ACCESS_VERSION_KEY] = encode_access_version(state.machine.access_version + 1)
    state.store.write(changes)


def _saved(records: Records) -> Records:
    """Return the records that a backup would have. An empty record is a deleted one."""
    unsaved = UNSAVED_ACCESS_PREFIX.removeprefix(ACCESS_PREFIX)
    return {name: each for name, each in records.items() if each and not name.startswith(unsaved)}


def _with_changes(records: Records, first: Records, last: Records) -> Records:
    """Apply the changes that have led from ``first`` to ``last``."""
    changed = {name for name, _ in first.items() ^ last.items()}
    return _saved(records | {name: last.get(name, b"") for name in changed})


def _revocations(first: Records, last: Records) -> Records:
    """Return the changes that revoke the tokens which one timeline has lost."""
    changes = {name: b"" for name in first.keys() - last.keys() if name.startswith(TOKEN)}
    for name, record in last.items():
        token = TOKEN + name.removeprefix(ENTERED)
        if name.startswith(ENTERED) and token not in last:
            changes |= {token: b"", name: record}  # or a node would register the token again
    return changes


def _issuer_revocations(at_point: Records, latest: Records) -> Records:
    """Return the changes that remove each issuer whose old keys may no longer be trusted.

    Its latest keys cannot take their place, because they may be an intruder's.
    """
    later = Accounts.load(0, latest).issuers
    changes: Records = {}
    for name, issuer in Accounts.load(0, at_point).issuers.items():
        if name not in later or any(k not in later[name].pinned_keys for k in issuer.pinned_keys):
            changes |= issuer_removal(issuer)
    return changes


def _last_removals(timelines: Iterable[Records]) -> Records:
    """Return the record of each user's last removal, which revokes the earlier certificates."""
    removals = sorted(
        (Accounts(records=records).removed_ms(name.removeprefix(REMOVED).decode()), name, record)
        for records in timelines
        for name, record in records.items()
        if name.startswith(REMOVED)
    )
    return {name: record for _, name, record in removals}


def _have_common_origin(one: Records, other: Records) -> bool:
    """Return whether both have a record with the same random name or content."""
    common = one.items() & other.items()
    return any(name.startswith((TOKEN, ENTERED, IDENTITY)) for name, _ in common)


def _own_end(archive: Archive, catalog: Catalog, state: ScratchState) -> Records:
    """Return the last records of the state's own timeline."""
    machine, time_ms = state.machine, state.point.time_ms
    index = machine.applied_index  # its entry may have been applied in part
    backups = _newest_first(
        [each for each in catalog.bases if index_of(each) >= index and each != state.backup],
        [each for each in catalog.ordinary_backups if point_of(each).time_ms > time_ms],
    )
    if (end := _end_from_backups(archive, catalog, backups, index)) is not None:
        return end
    updates = _updates(archive, catalog, max(index, state.header.last_included_index + 1))
    return _updated(machine.access(), machine.access_version, updates)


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
            archive.warn(f"{error}; {_RISK}")
            continue
        if index < min_index:  # only the time in its name is later
            continue
        updates = _updates(archive, catalog, index + 1)
        if (first := next(updates, None)) is None:
            return records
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


def _updated(records: Records, version: int, updates: Iterable[SetAccess]) -> Records:
    """Apply the updates whose compare-and-swap succeeded. After a gap, the version jumps."""
    records = {**records}
    for update in updates:
        if update.version >= version:
            records.update(update.changes)
            version = update.version + 1
    return _saved(records)


def _updates(archive: Archive, catalog: Catalog, index: int) -> Iterator[SetAccess]:
    """Yield the updates in the readable entries from ``index`` on."""
    last_numbers: dict[int, int] = {}
    while (start := catalog.next_index(index)) is not None:
        segment = archive.segment_with(catalog, start)
        if segment is None or start != index:
            archive.warn(f"some later segments are missing or unreadable, so {_RISK}")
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
