"""Restores a backup into a data directory, as a new single-member cluster.

The state matches the backup byte for byte: values, indexes, versions, origins, digest and applied
index. The log starts after it, with a CONFIGURATION entry in a new term that lists only the new
member, and a revision bump (:mod:`anchor.backup.new_history`). The cluster id and incarnation are
new, so members of the original cluster are rejected.

The state is written as a second generation beside the new directory's empty one. Once the whole
backup is verified, one synced batch makes it live. A crash therefore leaves either a complete
directory or a new one without a cluster, whose partial state is deleted at the next open.

The data of a cluster that required TLS gets the marker of :mod:`anchor.security.tls_marker` before
that batch, so that no crash leaves a directory that starts without TLS.
"""

from __future__ import annotations

import shutil
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.backup.file_format import BackupError
from anchor.backup.new_history import Inherited, inherited_from, new_cluster_entries
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import (
    ACCESS_PREFIX,
    FsmError,
    StateMachine,
)
from anchor.fsm.encoding.records import (
    ACCESS_VERSION_KEY,
    decode_access_version,
    encode_access,
    encode_access_version,
)
from anchor.raft import Configuration, HardState, Member, SnapshotMetadata
from anchor.security.tls_marker import set_requires_tls
from anchor.security.users import ENTERED
from anchor.settings import LOCK_FILE
from anchor.storage import inspection
from anchor.storage.directory import MARK_FILE, RAFT_DATABASE, STATE, DataDirectory, generation_path
from anchor.storage.directory_lock import DirectoryLock
from anchor.storage.errors import DiskFullError, ForeignDirectoryError, StorageError
from anchor.storage.formats import protocol_of, with_format_for
from anchor.storage.log import stable
from anchor.storage.log.raft_database import RaftBatch, RaftDatabase, pack_index
from anchor.storage.ownership import FILE_SYSTEM_ENTRIES, check_owner
from anchor.storage.state.database import BulkState
from anchor.storage.torn_tails import without_torn_tails
from anchor.system.file_status import exists
from anchor.system.fsync import sync_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from pathlib import Path

    from anchor.backup.file_format import BackupHeader, BackupReader
    from anchor.storage.state.database import RocksState

_GENERATION = 2  # generation 1 is the new directory's empty state


@dataclass(frozen=True, slots=True)
class InitialMember:
    """The only member of the new cluster, and the cluster's id.

    The new cluster's revisions are above ``used_revision``, whatever the clock says.
    """

    node_id: str
    address: str
    http_address: str
    cluster_id: str
    used_revision: int = 0


@dataclass(frozen=True, slots=True)
class _Source:
    name: object
    header: BackupHeader
    write: Callable[[RocksState], None]


def restore(
    backup: BackupReader,
    path: Path,
    initial: InitialMember,
    revocations: Mapping[bytes, bytes] | None = None,
) -> None:
    """Restore a backup to ``path``, which must be empty or missing. Blocking.

    ``revocations`` are changes to its access records, as for ``change_access``.

    Raises a StorageError, or a BackupError if the backup is at fault. The directory then belongs to
    no cluster, and the restore can be retried.
    """
    check_protocol(backup)

    def write(state: RocksState) -> None:
        for batch in backup.batches():
            state.write(dict(batch))
        if revocations:
            change_access(state, revocations)

    restore_state(backup.name, backup.header, write, path, initial)


def restore_state(
    name: object,
    header: BackupHeader,
    write: Callable[[RocksState], None],
    path: Path,
    initial: InitialMember,
) -> None:
    """Like ``restore``, for the records that ``write`` stores. Errors start with ``name``."""
    try:
        check_empty(path)
        with closing(DataDirectory.open(path, initial.node_id)) as directory:
            incarnation = directory.identity.incarnation
        _restore(_Source(name, header, write), path, initial, incarnation)
        # Joining nodes need a snapshot. This one is optional, as the node can take one on demand.
        with (
            closing(DataDirectory.open(path, initial.node_id)) as directory,
            suppress(DiskFullError),
        ):
            directory.create_snapshot()
    except OSError as error:
        raise StorageError(f"{error.filename or path}: {error.strerror}") from None


def change_access(state: RocksState, changes: Mapping[bytes, bytes]) -> None:
    """Write access records by name. An empty record deletes one."""
    record = state.get(ACCESS_VERSION_KEY)
    version = decode_access_version(record) if record else 0
    writes = {
        ACCESS_PREFIX + name: encode_access(each) if each else None
        for name, each in changes.items()
    }
    # A node takes the version 0 to mean that there are no records.
    state.write(writes | {ACCESS_VERSION_KEY: encode_access_version(version + 1)})


def has_had_tls(access_names: Iterable[bytes]) -> bool:
    """Return whether a node with TLS has ever registered an administrator's token."""
    return any(name.startswith(ENTERED) for name in access_names)


def check_protocol(backup: BackupReader) -> None:
    """Raise BackupError if the backup is from a newer version."""
    protocol_version = backup.header.configuration.protocol_version
    if protocol_version > NEWEST_PROTOCOL:
        raise BackupError(
            f"{backup.name}: its cluster uses protocol {protocol_version}, but this version of "
            f"anchor supports up to {NEWEST_PROTOCOL}: restore it with a newer version"
        )


def check_empty(path: Path) -> None:
    """Raise ForeignDirectoryError if restoring to this directory would overwrite data."""
    if not exists(path):
        return
    check_owner(path)
    names = {entry.name for entry in path.iterdir()} - FILE_SYSTEM_ENTRIES
    if not names:
        return
    if not {MARK_FILE, RAFT_DATABASE} <= names:
        raise ForeignDirectoryError(
            f"{path}: is not empty: it holds {min(names)!r}; restore to an empty directory"
        )
    with without_torn_tails(path / RAFT_DATABASE) as raft_path:
        with inspection.locating_corruption(raft_path):
            database = RaftDatabase(raft_path, read_only=True)
        with closing(database):
            _check_new(path, database)


def _check_new(path: Path, database: RaftDatabase) -> None:
    identity = inspection.read_identity(database)
    if identity.cluster_id or database.last_entry_index() is not None:
        raise ForeignDirectoryError(
            f"{path}: is not empty: it holds the data of node {identity.node_id!r}; "
            "restore to an empty directory"
        )


def _restore(backup: _Source, path: Path, initial: InitialMember, incarnation: int) -> None:
    lock = DirectoryLock(path / LOCK_FILE)
    generation = generation_path(path, _GENERATION)
    try:
        with closing(RaftDatabase(path / RAFT_DATABASE)) as database:
            _check_new(path, database)
            shutil.rmtree(generation, ignore_errors=True)
            try:
                inherited, requires_tls = _write_state(backup, generation)
                sync_directory(path / STATE)
                set_requires_tls(path, is_required=requires_tls)
            except BaseException:
                shutil.rmtree(generation, ignore_errors=True)
                raise
            _start_log(database, backup.header, initial, incarnation, inherited)
    finally:
        lock.release()


def _write_state(backup: _Source, path: Path) -> tuple[Inherited, bool]:
    """Write and flush all records, and check the resulting state against the header.

    Also return whether the data requires TLS.
    """
    header = backup.header
    with closing(BulkState(path, header.configuration.protocol_version)) as state:
        backup.write(state)
        state.flush()
        try:
            machine = StateMachine(state)
            if machine.configuration is not None:
                Configuration.decode(machine.configuration)
            inherited = inherited_from(machine, state)
            requires_tls = header.requires_tls
            if requires_tls is None:
                requires_tls = has_had_tls(machine.access())
        except (FsmError, ValueError) as error:
            raise BackupError(
                f"{backup.name}: this version cannot read its state: {error}"
            ) from None
        actual = (machine.applied_index, machine.applied_term, machine.digest.hex())
    if actual != (header.last_included_index, header.last_included_term, header.digest):
        raise BackupError(f"{backup.name}: its state does not match its header")
    return inherited, requires_tls


def _start_log(
    database: RaftDatabase,
    header: BackupHeader,
    initial: InitialMember,
    incarnation: int,
    inherited: Inherited,
) -> None:
    """Start the log after the state and make the state live, in one synced write."""
    index, term = header.last_included_index, header.last_included_term
    snapshot = SnapshotMetadata(index, term, header.configuration, header.configuration_index)
    member = Member(initial.node_id, initial.address, initial.http_address, incarnation)
    configuration = Configuration(
        {member.id: member},
        frozenset({member.id}),
        protocol_version=header.configuration.protocol_version,
    )
    used_revision = max(inherited.revision, initial.used_revision)
    entries = new_cluster_entries(index, term + 1, configuration, used_revision, inherited.waiters)
    identity = stable.Identity(
        initial.node_id, incarnation, initial.cluster_id, succeeds=header.cluster_id, restored=True
    )
    identity = with_format_for(identity, protocol_of(entries))
    changes = RaftBatch(database)
    changes.put(stable.IDENTITY, stable.encode_identity(identity))
    changes.put(stable.GENERATION, stable.encode_generation(_GENERATION))
    changes.put(stable.COMPACTED, stable.encode_position(index, term))
    changes.put(stable.SNAPSHOT, stable.encode_snapshot(snapshot))
    changes.put(stable.HARD_STATE, stable.encode_hard_state(HardState(term + 1, member.id)))
    changes.put(stable.CONFIGURATION_PREFIX + pack_index(index + 1), b"")
    for entry in entries:
        changes.put_entry(entry.index, entry.encode())
    database.write(changes)
    database.sync()
