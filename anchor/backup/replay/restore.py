"""Restores a point of an archive into a data directory, as a new single-member cluster."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain
from typing import TYPE_CHECKING

from anchor.backup.replay.access import (
    read_access,
    read_access_after,
    replace_access,
    requires_tls_at_end,
)
from anchor.backup.replay.access_choice import RISK, chosen_for
from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.rebuild import state_at
from anchor.backup.restore import check_empty, restore_state
from anchor.backup.timelines import cluster_of
from anchor.conventions.revisions import is_long
from anchor.fsm import (
    records_without_history,
)
from anchor.fsm.encoding.records import APPLIED_KEY, decode_applied
from anchor.raft import Configuration
from anchor.security.users import TOKEN
from anchor.storage.errors import translate_os

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from anchor.backup.file_format import BackupHeader
    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.access_choice import AccessChoice, Records
    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog, RestorePoint, Target
    from anchor.backup.replay.scratch import ScratchState
    from anchor.backup.restore import InitialMember
    from anchor.storage.state.database import RocksState

BATCH_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Restored:
    """What was restored. ``revoked_tokens`` existed at that point, but were revoked later."""

    cluster_id: str
    backup: str
    point: RestorePoint
    revoked_tokens: int


@dataclass(frozen=True, slots=True)
class Sequel:
    """What an archive shows about the time after one of its full backups."""

    access: AccessChoice
    used_revision: int
    requires_tls: bool
    is_complete: bool  # False if an unreadable object may have changed access
    later_backups: Sequence[FullBackup]  # of the cluster that has the latest access records


def read_sequel(archive: Archive, catalog: Catalog, backup: FullBackup) -> Sequel:
    """Read what the restore of this one backup must not undo."""
    archive.read_ordinary_revisions()
    access = read_access_after(archive, catalog, backup)
    return Sequel(
        access,
        used_revision(archive, catalog),
        requires_tls_at_end(archive, access),
        is_complete=not any(each.endswith(RISK) for each in archive.warnings),
        later_backups=latest_backups(archive, access),
    )


def latest_backups(archive: Archive, access: AccessChoice) -> Sequence[FullBackup]:
    """Return the backups of the timeline that has the latest access records."""
    return next(e.backups for e in archive.all_catalogs if e.cluster == access.latest_cluster)


def restore_archive(
    archive: Archive,
    target: Target,
    path: Path,
    initial: InitialMember,
    choose_access: Callable[[AccessChoice], Records] = lambda access: access.latest,
) -> Restored:
    """Restore to ``path``, which must be empty or missing, and is not touched before the replay.

    ``choose_access`` returns the new access records. If it raises, nothing is written.
    """
    try:
        check_empty(path)
    except OSError as error:
        raise translate_os(error, path) from None
    with state_at(archive, target) as state:
        catalog = next(each for each in archive.catalogs if each.cluster == state.backup.cluster)
        access = read_access(archive, catalog, state)
        records = choose_access(access)
        latest = records if records == access.latest else None
        replace_access(state, records, chosen_for(initial.cluster_id, latest))
        used = used_revision(archive, catalog)
        initial = replace(initial, used_revision=max(used, initial.used_revision))
        name, header = state.backup.name, _header_of(state)
        if requires_tls_at_end(archive, access):
            header = replace(header, requires_tls=True)
        restore_state(name, header, lambda new: _copy(state, new), path, initial)
        revoked = sum(each.startswith(TOKEN) for each in access.at_point.keys() - records.keys())
        return Restored(state.header.cluster_id, name, state.point, revoked)


def used_revision(archive: Archive, own: Catalog) -> int:
    """Return the highest revision that the clients of a timeline may have seen.

    The location may lack the link between two relatives, so all clusters count. Only the long
    revisions of another cluster that existed when this timeline began are ignored: the timeline
    has either continued above them, or has never used their scale.
    """
    older = (own.marker and own.marker.extents()) or {}
    revisions = {
        each: max(each.last_revision, _last_ordinary_revision(archive, each))
        for each in archive.all_catalogs
    }

    def is_on_another_scale(other: Catalog) -> bool:
        is_older = other.cluster in older and cluster_of(other.cluster) != cluster_of(own.cluster)
        return is_older and is_long(revisions[other]) and not is_long(revisions[own])

    return max(used for each, used in revisions.items() if not is_on_another_scale(each))


def _last_ordinary_revision(archive: Archive, catalog: Catalog) -> int:
    """Return the revision of the newest readable ordinary backup, or 0."""
    for backup in reversed(catalog.ordinary_backups):
        with suppress(UnusableError), archive.open_backup(backup) as reader:
            if reader.header.revision is not None:  # since release 0.4.0
                return reader.header.revision
            for key, record in chain.from_iterable(reader.batches()):
                if key == APPLIED_KEY:
                    return decode_applied(record).revision
    return 0


def _header_of(state: ScratchState) -> BackupHeader:
    machine, header = state.machine, state.header
    encoded = machine.configuration
    return replace(
        header,
        last_included_index=machine.applied_index,
        last_included_term=machine.applied_term,
        configuration=header.configuration if encoded is None else Configuration.decode(encoded),
        configuration_index=machine.configuration_index,
        digest=machine.digest.hex(),
    )


def _copy(state: ScratchState, new: RocksState) -> None:
    """Write the records that a backup of the state would have."""
    batch: dict[bytes, bytes] = {}
    size_bytes = 0
    for key, record in records_without_history(state.view()):
        batch[key] = record
        size_bytes += len(key) + len(record)
        if size_bytes >= BATCH_BYTES:
            new.write(batch)
            batch, size_bytes = {}, 0
    new.write(batch)
