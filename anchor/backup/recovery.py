"""Disaster recovery after a permanent loss of quorum: restarts the cluster from one survivor.

Theory of operation
===================

If a majority of the voters have lost their disks, nothing can ever be committed again. Raft cannot
recover, because the survivors cannot know what the lost members had acknowledged. The operator
decides to continue with one survivor's data. :func:`recover` appends a CONFIGURATION entry with the
operator's member list, in a term higher than any that the node has seen, as if the lost quorum had
elected it. This is one synced batch, so it is atomic across crashes.

Guarantees
----------

- The node can win an election. The new configuration is the newest in the log and so takes effect
  (thesis §4.1), and no other member's log is as up to date, since none has that term (§5.4.1).
- The log is kept, including uncommitted entries. The node cannot tell which of them were committed,
  and an acknowledged write must not be dropped. They commit with the first entry of the next term
  (§5.4.2). Unacknowledged writes may therefore take effect now, which ``commit_unknown`` allows.
- The state, applied index and digest are unchanged. The new entries
  (:mod:`anchor.backup.new_history`) are applied like any others.

Guarantees that are lost
------------------------

- **Durability of entries that this node lacks.** Entries acknowledged only by lost members are
  gone. Choose the survivor whose last entry has the highest term and, among those, the highest
  index. Its log has everything that any survivor knows to be committed (§5.4.1).
- **A single cluster, if lost members return.** They do not know of the recovery, and may form a
  quorum of the old configuration. A node that is recovered *alone* therefore gets a new cluster id
  in the same batch. Every message carries the id, so old and new members reject each other
  (:mod:`anchor.transport.peer_auth`), and two nodes recovered by mistake become two clusters. The
  other nodes must be wiped and then join.
- With *several* members the id stays, so that the others can keep their directories and follow when
  they start. The operator must then ensure that no excluded member ever starts again. Only one
  member may be recovered. If two are, they choose different terms, so their logs never conflict at
  the same index and term, and the higher term wins. The configuration gets a ``recovery_id``, so
  that no leader adds an excluded member and overwrites its log (:mod:`anchor.node.membership.add`).
- **Progress, if a listed member has committed more.** It keeps those entries and rejects the
  leader's, until it is recovered itself (:mod:`anchor.diagnostics.checks.recovery`). The recovery
  skips the terms that this member may have used, or the logs would match with different entries.
- **The witness.** The new configuration has none and never had one, so ``--witness`` adds another.
  The caller fences the old one (:mod:`anchor.node.witness.fencing`).

An entry that cannot be applied
-------------------------------

Such an entry stops every member. If the operator names it, the new entries replace it and all later
ones, which may depend on it. This rewrites committed entries, so the node must be recovered alone,
under a new cluster id. The discarded entries still count for the term, the protocol, the revision
and the witness, because a member of another version may have acted on them.

A diverged state
----------------

A node that has stopped because the members' digests differed must be recovered alone too. Its state
may not be what its log gives, so the applied entries are dropped, and new members get a snapshot.
"""

from __future__ import annotations

import shutil
from collections import deque
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from anchor.backup.new_history import new_cluster_entries
from anchor.backup.rehearsal import Rehearsal, rehearse_on_copy
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import FsmError, StateMachine
from anchor.raft import Configuration, HardState, Member
from anchor.settings import LOCK_FILE, join_address, split_address
from anchor.storage import inspection
from anchor.storage.directory import MARK_FILE, RAFT_DATABASE, DataDirectory, generation_path
from anchor.storage.directory_lock import DirectoryLock
from anchor.storage.disk_space import BALLAST_FILE, DiskSpace
from anchor.storage.errors import ForeignDirectoryError, StorageError
from anchor.storage.formats import unreadable_state
from anchor.storage.hard_links import TableLinker
from anchor.storage.log.raft_database import RaftDatabase
from anchor.storage.log.rocks_log import RocksLog
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.network_volume import HOLDER_FILE
from anchor.storage.ownership import FILE_SYSTEM_ENTRIES, check_owner
from anchor.storage.rocksdb_files import DATA_SUFFIXES
from anchor.storage.state.database import RocksState
from anchor.storage.torn_tails import without_torn_tails
from anchor.system.file_status import exists, is_dir
from anchor.system.fsync import sync_directory, sync_file

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from anchor.raft import LogStorage
    from anchor.storage.log.stable import Identity
    from anchor.storage.log_replay import FailedEntry

_SKIPPED_TERMS = 1000  # more than the elections that another survivor has seen without this node
_ORIGINAL_PREFIX = "original-"
_NOT_COPIED = {BALLAST_FILE, HOLDER_FILE, *FILE_SYSTEM_ENTRIES}


@dataclass(frozen=True, slots=True)
class Survivor:
    """The contents of a stopped node's directory. At least ``applied_index`` is committed."""

    path: Path
    identity: Identity
    term: int
    last_index: int
    last_term: int
    first_index: int
    applied_index: int
    configuration: Configuration
    configuration_index: int

    @property
    def original_path(self) -> Path:
        """Where a copy is kept before entries are discarded. The parent may not be writable."""
        return self.path / f"{_ORIGINAL_PREFIX}{self.identity.cluster_id[:8]}"


def examine(path: Path) -> Survivor:
    """Read a stopped node's directory without changing it. Blocking.

    Raises a StorageError if it is in use, damaged or not a data directory.
    """
    with _locked(path) as resources:
        return _examine(path, resources)


def rehearse(survivor: Survivor) -> Rehearsal:
    """Apply the log to a temporary copy of the state. Blocking. Raises StorageError."""
    path = survivor.path
    with _locked(path) as resources:
        DiskSpace(path).free_space_for_startup()
        mark = resources.enter_context(closing(SyncMark(path / MARK_FILE)))
        raft_path = resources.enter_context(without_torn_tails(path / RAFT_DATABASE))
        database = resources.enter_context(closing(_read_only(raft_path)))
        state_path = generation_path(path, inspection.read_generation(database))
        with without_torn_tails(state_path) as intact:
            return rehearse_on_copy(intact, RocksLog(database, mark))


@contextmanager
def _locked(path: Path) -> Iterator[ExitStack]:
    """Lock a stopped node's directory, and convert each OSError to a StorageError."""
    try:
        if not exists(path / LOCK_FILE) or not exists(path / RAFT_DATABASE):
            raise ForeignDirectoryError(f"{path}: holds no node's data; give the --dir of a node")
        check_owner(path)
        with ExitStack() as resources:
            resources.callback(DirectoryLock(path / LOCK_FILE).release)
            yield resources
    except OSError as error:
        raise StorageError(f"{error.filename or path}: {error.strerror}") from None


def _examine(path: Path, resources: ExitStack) -> Survivor:
    raft_path = path / RAFT_DATABASE
    mark = resources.enter_context(closing(SyncMark(path / MARK_FILE)))
    intact = resources.enter_context(without_torn_tails(raft_path))
    with inspection.locating_corruption(intact), closing(_read_only(intact)) as database:
        node_id = inspection.read_identity(database).node_id
    identity = inspection.inspect_raft_database(intact, node_id, mark.counts, original=raft_path)
    if not identity.cluster_id:
        raise ForeignDirectoryError(
            f"{path}: {node_id} has never been in a cluster; there is nothing to recover"
        )
    database = resources.enter_context(closing(_read_only(intact)))
    log = RocksLog(database, mark)
    configuration, configuration_index = latest_configuration(log)
    return Survivor(
        path,
        identity,
        log.hard_state().term,
        log.last_index(),
        log.term(log.last_index()),
        log.first_index(),
        _applied_index(generation_path(path, inspection.read_generation(database)), configuration),
        configuration,
        configuration_index,
    )


def _read_only(raft_path: Path) -> RaftDatabase:
    return RaftDatabase(raft_path, read_only=True)


def _applied_index(path: Path, configuration: Configuration) -> int:
    with without_torn_tails(path) as intact:
        with inspection.locating_corruption(intact):
            state = RocksState(intact, read_only=True)
        with closing(state):
            try:
                return StateMachine(state).applied_index
            except FsmError as error:
                raise unreadable_state(path, str(error), configuration.protocol_version) from None


def latest_configuration(log: LogStorage) -> tuple[Configuration, int]:
    """Return the newest configuration in a log, and the index of its entry."""
    entries = log.configuration_entries()
    if entries:
        return Configuration.decode(entries[-1].payload), entries[-1].index
    snapshot = log.snapshot()
    if snapshot is not None:
        return snapshot.configuration, snapshot.configuration_index
    return Configuration(), 0


def validate_members(survivor: Survivor, members: Mapping[str, str]) -> list[str]:
    """Validate the member list (id to address); return one message per error."""
    node_id, errors = survivor.identity.node_id, []
    if node_id not in members:
        errors.append(f"{node_id} must be in the list: {survivor.path} is its directory")
    errors += [
        f"{member_id} is not a member of this cluster: let it join when {node_id} runs again"
        for member_id in members
        if member_id != node_id and member_id not in survivor.configuration.members
    ]
    if survivor.identity.divergence and len(members) > 1:
        errors.append(f"{survivor.identity.divergence}: list only {node_id}")
    protocol_version = survivor.configuration.protocol_version
    if protocol_version > NEWEST_PROTOCOL:
        errors.append(
            f"the cluster uses protocol {protocol_version}, but this version of anchor supports "
            f"up to {NEWEST_PROTOCOL}: recover with the version that {node_id} ran"
        )
    by_address: dict[str, str] = {}
    for member_id, address in members.items():
        if by_address.setdefault(address, member_id) != member_id:
            errors.append(f"{by_address[address]} and {member_id} have the same address, {address}")
    return errors


def check_discard(survivor: Survivor, failed: FailedEntry | None, discard_from: int) -> None:
    """Raise StorageError unless ``discard_from`` is the failed entry, or 0 if there is none."""
    if failed is None and discard_from:
        raise StorageError(
            f"{survivor.path}: this version can apply the whole log, so nothing has to be "
            "discarded; start the node, or omit --discard-from"
        )
    if failed is not None and discard_from != failed.log_index:
        raise StorageError(
            f"{survivor.path}: {failed}; a recovery needs --discard-from {failed.log_index}"
        )


def recover(
    survivor: Survivor, members: Mapping[str, str], new_cluster_id: str, discard_from: int = 0
) -> Survivor:
    """Durably make ``members`` (id to address) the only voters; return the result. Blocking.

    ``new_cluster_id`` identifies the cluster if the node is the only member, and else the recovery.
    ``discard_from`` confirms the entry that cannot be applied; see the module docstring. Raises a
    StorageError, after which nothing has changed unless its message says so.
    """
    node_id, cluster_id = survivor.identity.node_id, survivor.identity.cluster_id
    if errors := validate_members(survivor, members):
        raise ValueError("; ".join(errors))
    if len(members) == 1:
        cluster_id = new_cluster_id
    elif discard_from:
        raise ValueError("entries can be discarded only if the node is the only member")
    inherited, failed, losses = rehearse(survivor)
    check_discard(survivor, failed, discard_from)
    kept_index = survivor.last_index
    if discard_from:
        _keep_original(survivor)
        kept_index = discard_from - 1
    used_revision = max(inherited.revision, losses.bumped_revision)
    configuration = _configuration(survivor, members)
    if len(members) > 1:
        configuration = replace(configuration, recovery_id=new_cluster_id)
    with closing(DataDirectory.open(survivor.path, node_id)) as directory:
        log = directory.log
        if (log.last_index(), log.hard_state().term) != (survivor.last_index, survivor.term):
            raise StorageError(f"{survivor.path}: has changed since it was examined; try again")
        if survivor.identity.divergence and survivor.applied_index >= log.first_index():
            log.record_snapshot(directory.state_metadata())
            log.drop_prefix(survivor.applied_index)
        term = _next_term(survivor, _SKIPPED_TERMS if len(members) > 1 else 0)
        entries = new_cluster_entries(
            kept_index, term, configuration, used_revision, inherited.waiters
        )
        directory.force_cluster(cluster_id, entries, HardState(term, voted_for=node_id))
    try:
        with closing(DataDirectory.open(survivor.path, node_id)) as directory:
            if directory.log.first_index() > 1:
                # Joining nodes need a snapshot, and the old cluster's snapshots were deleted.
                directory.log.record_snapshot(directory.create_snapshot().metadata)
                directory.log.sync()
        return examine(survivor.path)
    except StorageError as error:
        raise StorageError(
            f"{error}; the recovery itself is complete: fix this error, then start {node_id}"
        ) from None


def _keep_original(survivor: Survivor) -> None:
    """Durably copy the directory. The copy gets its name only once it is complete."""
    path, original = survivor.path, survivor.original_path
    partial = path / f"{_ORIGINAL_PREFIX}partial"
    with _locked(path) as resources:
        resources.callback(shutil.rmtree, partial, ignore_errors=True)
        for leftover in (partial, original):  # of an attempt that discarded nothing
            shutil.rmtree(leftover, ignore_errors=True)
        _copy_tree(path, partial, TableLinker(DiskSpace(path).free_bytes, deque()))
        partial.rename(original)
        sync_directory(path)


def _copy_tree(source: Path, target: Path, linker: TableLinker) -> None:
    target.mkdir(mode=0o700)
    for item in source.iterdir():
        if item.name in _NOT_COPIED or item.name.startswith(_ORIGINAL_PREFIX):
            continue
        if is_dir(item):
            _copy_tree(item, target / item.name, linker)
        elif item.suffix in DATA_SUFFIXES:
            linker.share([item], target)
        else:
            sync_file(shutil.copyfile(item, target / item.name))
    sync_directory(target)


def _configuration(survivor: Survivor, members: Mapping[str, str]) -> Configuration:
    known = {**survivor.configuration.members}
    local = Member(survivor.identity.node_id, incarnation=survivor.identity.incarnation)
    known[local.id] = replace(
        known.get(local.id, local), incarnation=local.incarnation, promote=False
    )
    new = {
        member_id: _with_address(replace(known[member_id], promote=False), address)
        for member_id, address in members.items()
    }
    # The log may already hold data of this protocol, so it is never lowered.
    return Configuration(
        members=new,
        voters=frozenset(new),
        protocol_version=survivor.configuration.protocol_version,
    )


def _with_address(member: Member, address: str) -> Member:
    """Return the member at its new address, assuming that its client port is unchanged."""
    http_address = member.http_address
    if http_address and member.address != address:
        http_address = join_address(split_address(address)[0], split_address(http_address)[1])
    return replace(member, address=address, http_address=http_address)


def _next_term(survivor: Survivor, skipped: int) -> int:
    """Return a term above all known ones that no other member would choose."""
    ids = sorted({survivor.identity.node_id, *survivor.configuration.members})
    term = max(survivor.term, survivor.last_term) + 1 + skipped
    return term + (ids.index(survivor.identity.node_id) - term) % len(ids)
