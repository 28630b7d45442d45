"""Restores a point of an archive into a data directory, as a new single-member cluster."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from anchor.fsm import records_without_history
from anchor.raft import Configuration
from anchor.storage.backup.restore import check_empty, restore_state
from anchor.storage.errors import translate_os
from anchor.storage.replay.rebuild import state_at
from anchor.storage.replay.tokens import keep_revoked

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.storage.backup.file_format import BackupHeader
    from anchor.storage.backup.restore import InitialMember
    from anchor.storage.replay.archive import Archive
    from anchor.storage.replay.catalog import Mark, Target
    from anchor.storage.replay.scratch import ScratchState
    from anchor.storage.state.database import RocksState

BATCH_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Restored:
    """What was restored. ``revoked_tokens`` existed at that point, but were revoked later."""

    cluster_id: str
    backup: str
    mark: Mark
    has_users: bool
    revoked_tokens: int


def restore_archive(
    archive: Archive, target: Target, path: Path, initial: InitialMember
) -> Restored:
    """Restore to ``path``, which must be empty or missing, and is not touched before the replay."""
    try:
        check_empty(path)
    except OSError as error:
        raise translate_os(error, path) from None
    with state_at(archive, target) as state:
        catalog = next(each for each in archive.catalogs if each.cluster == state.backup.cluster)
        revoked = keep_revoked(archive, catalog, state)
        used = max(each.last_revision for each in archive.all_catalogs)
        initial = replace(initial, used_revision=max(used, initial.used_revision))
        name = state.backup.name
        restore_state(name, _header_of(state), lambda new: _copy(state, new), path, initial)
        has_users = bool(state.machine.access())
        return Restored(state.header.cluster_id, name, state.mark, has_users, revoked)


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
