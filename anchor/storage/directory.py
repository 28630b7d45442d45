"""A node's data directory: opening and checking it, its identity, and its state generations."""

from __future__ import annotations

import random
import shutil
from collections import deque
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.fsm import FsmError, StateMachine
from anchor.raft import Entry, EntryKind, HardState
from anchor.security.tls_marker import TLS_MARKER_FILE
from anchor.settings import DISK_FULL_ERRORS, LOCK_FILE
from anchor.storage import formats, inspection, rocks
from anchor.storage.directory_lock import DirectoryLock
from anchor.storage.disk_space import BALLAST_FILE, DiskSpace
from anchor.storage.errors import (
    CorruptionError,
    DiskFullError,
    ForeignDirectoryError,
    StorageError,
    describe_full_disk,
    translate_os,
)
from anchor.storage.hard_links import TableLinker
from anchor.storage.inspection import Scrub
from anchor.storage.log import stable
from anchor.storage.log.raft_database import RaftBatch, RaftDatabase, WriteCounts
from anchor.storage.log.rocks_log import RocksLog
from anchor.storage.log.stable import Divergence, Identity
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.network_volume import HOLDER_FILE
from anchor.storage.ownership import (
    FILE_SYSTEM_ENTRIES,
    make_private,
    permission_denied_message,
    warn_root,
)
from anchor.storage.rocks import SLICE_SPACE_FACTOR, sizes_on
from anchor.storage.rocksdb_files import BLOB_SUFFIX
from anchor.storage.snapshots import Snapshot, SnapshotStore, metadata_of
from anchor.storage.state.database import RocksState
from anchor.storage.torn_tails import discard_torn_tails
from anchor.system.failpoints import point
from anchor.system.file_status import exists, glob, rglob
from anchor.system.fsync import sync_ancestors, sync_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.raft import Configuration, SnapshotMetadata

MARK_FILE = "synced"
RAFT_DATABASE = "raft.db"
STATE = "state"
SNAPSHOTS = "snapshots"
APPLIED_FILE = "applied"  # see anchor.storage.applied_mark
WITNESS_FILE = "witness-seen"  # see anchor.node.witness.memory
BACKUP_LOCATION_FILE = "backup-location"  # see anchor.backup.scheduled.location_memory
BACKUP_RECIPIENTS_FILE = "backup-recipients"  # see anchor.backup.scheduled.encryption
RESTORE_CHECK_DIRECTORY = "restore-check"  # see anchor.backup.continuous.restore_check

_OWN_FILES = {LOCK_FILE, MARK_FILE, RAFT_DATABASE, STATE, SNAPSHOTS, BALLAST_FILE, HOLDER_FILE}
_OWN_FILES.add(TLS_MARKER_FILE)


@dataclass(frozen=True, slots=True)
class Installation:
    """A snapshot that has been prepared as a state generation, and can be made live."""

    snapshot: Snapshot
    generation: int
    state: RocksState


class DataDirectory:
    """An open data directory, fully checked and locked by this process."""

    def __init__(self, path: Path, resources: ExitStack) -> None:
        self.path = path
        self._resources = resources
        # Messages for the operator; the caller logs and removes them.
        self.warnings: deque[str] = deque()
        self._linker = TableLinker(self.spare_bytes, self.warnings)
        self.snapshots = SnapshotStore(path / SNAPSHOTS, self._linker)
        self._database: RaftDatabase
        self.identity: Identity
        self._record: formats.IdentityRecord
        self.generation: int
        self.log: RocksLog
        self.state: RocksState
        self._last_generation: int  # the newest live or prepared generation
        # Replaced states that are still open: those that a crash would restore, and the rest.
        self._replaced: list[RocksState] = []
        self._retired: list[RocksState] = []
        self.disk: DiskSpace
        self._lock: DirectoryLock

    @classmethod
    def open(cls, path: Path, node_id: str, *, rng: random.Random | None = None) -> DataDirectory:
        """Open the directory, creating it if necessary. Blocking.

        Raises a StorageError with a one-line message for the user.
        """
        with ExitStack() as resources:
            directory = cls(path, resources)
            try:
                directory._claim()
                if directory._is_new():
                    directory._create(node_id, rng or random.SystemRandom())
                else:
                    directory._open(node_id)
                inspection.check_state(path / RAFT_DATABASE, directory.log, directory.state)
                directory._remove_leftovers()
            except PermissionError as error:
                raise StorageError(
                    permission_denied_message(Path(error.filename or path), path)
                ) from None
            except OSError as error:
                if error.errno in DISK_FULL_ERRORS:
                    raise translate_os(error, path) from None
                raise StorageError(
                    f"{error.filename or path}: {error.strerror}; "
                    "--dir must be a directory that this user may write to"
                ) from None
            directory._resources = resources.pop_all()
            return directory

    @property
    def is_new(self) -> bool:
        """Whether the node belongs to no cluster yet."""
        return not self.identity.cluster_id

    def set_cluster_id(self, cluster_id: str) -> None:
        """Durably record the node's cluster id, which can be set only once. Blocking."""
        if self.identity.cluster_id not in ("", cluster_id):
            raise ForeignDirectoryError(
                f"{self.path}: belongs to cluster {self.identity.cluster_id}, not {cluster_id}"
            )
        self._update_identity(lambda old: replace(old, cluster_id=cluster_id))

    def bootstrap(self, cluster_id: str, configuration: Configuration) -> None:
        """Durably make this node the only member of a new cluster. Blocking.

        The log starts with the configuration in term 1, written atomically with the cluster id.
        """
        if self.log.last_index() or self.log.hard_state() != HardState():
            raise StorageError(f"{self.path}: already has a log; cannot bootstrap a cluster")
        entry = Entry(1, 1, EntryKind.CONFIGURATION, configuration.encode())
        self._update_identity(
            lambda old: replace(old, cluster_id=cluster_id), [entry], HardState(term=1)
        )

    def force_cluster(
        self, cluster_id: str, entries: Sequence[Entry], hard_state: HardState
    ) -> None:
        """Atomically and durably set the cluster id and append the entries. Blocking.

        Only :mod:`anchor.backup.recovery` may call this; it explains when that is safe.
        """
        before = self.identity
        succeeds = before.succeeds if before.cluster_id == cluster_id else before.cluster_id
        identity = replace(
            before,
            cluster_id=cluster_id,
            lost_state="",
            succeeds=succeeds,
            restored=False,
            divergence=None,
        )
        self._update_identity(lambda _: identity, entries, hard_state)

    def reset_and_close(self, cluster_id: str) -> None:
        """Discard the log and the state, and enter another cluster. Blocking.

        A crash leaves either the old cluster or the new one, and ``open`` deletes the other's
        files. The format starts over, because the new cluster may use an older protocol.
        :mod:`anchor.node.membership.invitation` explains when this is safe.
        """
        generation = self._last_generation + 1
        RocksState(self._generation_path(generation), create=True).close()
        sync_directory(self.path / STATE)
        identity = Identity(self.identity.node_id, self.identity.incarnation, cluster_id)
        records = {
            stable.IDENTITY: stable.encode_identity(identity),
            stable.GENERATION: stable.encode_generation(generation),
        }
        point("reset.before")
        self.log.clear(records)
        point("reset.after")
        self.log.sync()
        self.close()

    def mark_stale(self, lost_state: str) -> None:
        """Durably mark the directory as stale and give it a new incarnation. Blocking.

        The other members then treat it as a different disk. Its data stays, for rejoining. Call
        this from the thread that appends to the log.
        """
        incarnation = random.SystemRandom().getrandbits(63)
        self._update_identity(
            lambda old: replace(old, incarnation=incarnation, lost_state=lost_state)
        )

    def clear_stale(self) -> None:
        """Clear the stale mark after rejoining. Durable with the next log sync. Non-blocking."""
        self._record.update(lambda old: replace(old, lost_state=""))
        self.identity = replace(self.identity, lost_state="")

    def mark_diverged(self, divergence: Divergence) -> None:
        """Durably record that the state may be wrong. Blocking; it may overlap the log's syncs."""
        self._record.update(lambda old: replace(old, divergence=divergence))
        self._database.sync()
        self.identity = self._record.stored

    def finish_restore(self) -> None:
        """Record that the restored cluster has other voters. Non-blocking.

        The record is durable with the next sync of the log.
        """
        self._record.update(lambda old: replace(old, restored=False))
        self.identity = replace(self.identity, restored=False)

    def raise_format(self, protocol_version: int) -> bool:
        """Raise the directory format if the protocol needs that; return whether it did.

        Non-blocking. The log and ``switch`` call this themselves. Before storing files of that
        protocol outside the log, call it and then ``sync_format``.
        """
        raised = self._record.raise_format(protocol_version)
        self.identity = formats.with_format_for(self.identity, protocol_version)
        return raised

    def sync_format(self) -> None:
        """Make the format durable. Blocking; unlike ``log.sync`` it may overlap other syncs."""
        self._database.sync()

    def free_bytes(self) -> int:
        """Return the disk space that new files can still use: none without inodes. Non-blocking."""
        inodes = self.disk.inodes()
        return 0 if inodes.free < inodes.flush_reserve else self.disk.free_bytes()

    def reserve_bytes(self) -> int:
        """Return the space that must stay free for flushes and compactions. Non-blocking."""
        return self.disk.reserve_bytes(self.state.table_bytes() + self._database.table_bytes())

    def can_flush(self) -> bool:
        """Return whether a flush fits. One that fails would restart the node. Non-blocking."""
        return self.free_bytes() >= self.disk.flush_reserve_bytes

    def check_flush_space(self) -> None:
        """Raise DiskFullError unless a flush fits. Non-blocking."""
        if not self.can_flush():
            raise DiskFullError(f"{self.path}: almost {describe_full_disk(self.path)}")

    def is_short_of_space(self) -> bool:
        """Return whether a second copy of the tables would not fit above the reserve.

        Non-blocking.
        """
        return self.free_bytes() < self.reserve_bytes() + self.state.table_bytes()

    def slice_bytes(self) -> int:
        """Return the size of the largest slice that can be compacted now, or 0. Non-blocking.

        A compaction that ran out of space would stop the node. Tables that snapshots link are not
        freed by it.
        """
        sizes = sizes_on(self.path)
        if self.snapshots.has_any():
            return 0 if self.is_short_of_space() else sizes.slice_bytes
        available = self.free_bytes() - self.disk.flush_reserve_bytes
        if available >= self.state.table_bytes() - self.state.blob_bytes():  # These are not copied.
            return sizes.slice_bytes
        slice_bytes = min(sizes.slice_bytes, int(available / SLICE_SPACE_FACTOR))
        return slice_bytes if slice_bytes >= sizes.min_slice_bytes else 0

    def relocation_bytes(self) -> int:
        """Return how many live bytes of blob files can be relocated now. Non-blocking."""
        available = self.free_bytes() - self.disk.flush_reserve_bytes
        if self.snapshots.has_any() and self.is_short_of_space():  # They keep the old files.
            return 0
        return max(0, int(available / SLICE_SPACE_FACTOR))

    def full_compaction_limit_bytes(self) -> int:
        """Return the live data size up to which a full compaction fits. Non-blocking.

        After mass deletions, a full compaction can need less space than a slice.
        """
        available = self.free_bytes() - self.disk.flush_reserve_bytes
        # Tables also contain an index and filters.
        return 0 if self.snapshots.has_any() else max(0, available * 3 // 4)

    def compaction_bytes(self) -> int:
        """Return the temporary space that running compactions use. Non-blocking."""
        return self.state.compaction_bytes() + self._database.compaction_bytes()

    def reclaimable_bytes(self) -> int:
        """Return the space used only by snapshots and the log, most of which can be freed.

        Non-blocking: a few µs per table.
        """
        return self.snapshots.pinned_bytes(self.state.path) + self._database.table_bytes()

    def spare_bytes(self) -> int:
        """Return the free space above the reserve, which may be negative. Non-blocking."""
        return self.free_bytes() - self.reserve_bytes()

    def flushed_tables(self) -> set[Path]:
        """Flush the state, and return its tables. Blocking. Raises DiskFullError."""
        self.check_flush_space()
        state = self.state
        state.flush()
        return rocks.live_tables(state.family(), state.path)

    def live_tables(self) -> set[Path]:
        """Return the tables and blob files that the state and the log use. A few µs for each."""
        state, database = self.state, self._database
        log_tables = rocks.live_tables(database.families()[0], database.path)
        blob_files = {file.path for file in state.blob_files()}
        return log_tables | blob_files | rocks.live_tables(state.family(), state.path)

    def unused_files(self) -> set[Path]:
        """Return the other data files, and the generations that are not live. Blocking."""
        tables = {*glob(self.state.path, "*.sst"), *glob(self._database.path, "*.sst")}
        tables.update(glob(self.state.path, f"*{BLOB_SUFFIX}"))
        generations = set((self.path / STATE).iterdir()) - {self.state.path}
        return (tables - self.live_tables()) | generations

    def scrub(self) -> Scrub:
        """Return a new scrub of both databases. Close it before the directory."""
        return Scrub(self._database, self.state)

    def close(self) -> None:
        """Flush the state and close everything. Idempotent and blocking."""
        self._resources.close()

    def create_snapshot(self) -> Snapshot:
        """Create a durable snapshot of the state, without recording it in the log. Blocking."""
        return self.snapshots.create(self.state, self.identity.cluster_id)

    def state_metadata(self) -> SnapshotMetadata:
        """Return the state's position; after a flush the log may start there. Non-blocking."""
        return metadata_of(self.state)

    def prepare(self, snapshot: Snapshot) -> Installation:
        """Build a durable state generation from a verified snapshot, not yet live. Blocking.

        Raises StorageError, and leaves no files behind in that case.
        """
        self._last_generation += 1
        generation = self._last_generation
        path = self._generation_path(generation)
        try:
            point("install.before")
            snapshot.materialize(path, self._linker)
            point("install.placed")
            state = RocksState(path)
            try:
                self._check_installed(snapshot, state)
            except BaseException:
                state.close()
                raise
        except BaseException as error:
            shutil.rmtree(path, ignore_errors=True)
            if isinstance(error, OSError):
                raise translate_os(error, path) from None
            raise
        return Installation(snapshot, generation, state)

    def switch(self, installation: Installation, hard_state: HardState | None = None) -> None:
        """Replace the state and the log with the prepared snapshot, in one write. Non-blocking.

        Reload the state machine from the new ``state``. Then call ``log.sync``,
        ``switch_is_durable`` and ``retire``, in this order. A crash before the sync has finished
        leaves either all old or all new data.
        """
        point("switch.before")
        self.raise_format(installation.snapshot.metadata.configuration.protocol_version)
        self.log.install(installation.snapshot.metadata, installation.generation, hard_state)
        point("switch.after")
        self._replaced.append(self.state)
        self.state, self.generation = installation.state, installation.generation

    def switch_is_durable(self) -> None:
        """Record that the log was synced after the last switch, so a crash cannot undo it."""
        self._retired += self._replaced
        self._replaced.clear()

    def retire(self) -> None:
        """Close and delete the states that were durably replaced. Blocking.

        They must not be in use, nor may a scrub from before the switch. A state that a concurrent
        switch replaces is left for the next call.
        """
        while self._retired:
            point("switch.durable")
            state = self._retired.pop()
            with suppress(StorageError):  # it is being deleted anyway
                state.close()
            shutil.rmtree(state.path, ignore_errors=True)

    def abandon(self, installation: Installation) -> None:
        """Delete a prepared state that will not be used. Blocking."""
        with suppress(StorageError):
            installation.state.close()
        shutil.rmtree(installation.state.path, ignore_errors=True)

    def install(self, snapshot: Snapshot) -> None:
        """Verify, prepare, switch to and sync a snapshot. Blocking; needs exclusive access.

        A crash at any point leaves either all old or all new data. Raises CorruptionError for a
        corrupt snapshot.
        """
        snapshot.verify()
        installation = self.prepare(snapshot)
        try:
            self.switch(installation)
        except BaseException:
            self.abandon(installation)
            raise
        self.log.sync()
        self.switch_is_durable()
        self.retire()
        self.snapshots.remove_old()

    def _check_installed(self, snapshot: Snapshot, state: RocksState) -> None:
        try:
            machine = StateMachine(state)
            metadata_of(state)  # parses its configuration
        except FsmError as error:
            protocol_version = snapshot.metadata.configuration.protocol_version
            raise formats.unreadable_state(snapshot.path, str(error), protocol_version) from None
        except CorruptionError as error:  # the path in the error is about to be deleted
            raise CorruptionError(snapshot.path, error.detail) from None
        metadata = snapshot.metadata
        expected = (metadata.last_included_index, metadata.last_included_term)
        if (machine.applied_index, machine.applied_term) != expected:
            raise CorruptionError(snapshot.path, "has another index or term than its manifest")
        if snapshot.manifest.cluster_id != self.identity.cluster_id:
            raise ForeignDirectoryError(
                f"{snapshot.path}: belongs to cluster {snapshot.manifest.cluster_id}"
            )

    def _remove_leftovers(self) -> None:
        """Delete state generations that are not live, and obsolete snapshots.

        The switch to the live generation is durable, because opening a database flushes its WAL.
        """
        for path in (self.path / STATE).iterdir():
            if path != self._generation_path(self.generation):
                shutil.rmtree(path, ignore_errors=True)
        self.snapshots.remove_interrupted()
        self.snapshots.remove_foreign(self.identity.cluster_id)
        self.snapshots.remove_old()

    def _claim(self) -> None:
        """Create the directory, lock it and make it private."""
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        names = {entry.name for entry in self.path.iterdir()} - FILE_SYSTEM_ENTRIES
        if names and not names & _OWN_FILES:
            raise ForeignDirectoryError(
                f"{self.path}: contains {min(names)!r} and no anchor data; "
                "choose an empty directory"
            )
        self._lock = DirectoryLock(self.path / LOCK_FILE)
        self._resources.callback(self._lock.release)
        self.disk = DiskSpace(self.path)
        self.disk.free_space_for_startup()
        if (warning := make_private(self.path, _OWN_FILES)) is not None:
            self.warnings.append(warning)
        if (warning := warn_root(self.path)) is not None:
            self.warnings.append(warning)

    def _is_new(self) -> bool:
        """Return whether the directory is empty, or holds only an interrupted creation."""
        mark_path = self.path / MARK_FILE
        has_mark = exists(mark_path)
        # The mark is empty or zero-filled if its own creation was interrupted.
        if has_mark and any(mark_path.read_bytes()) and any(SyncMark.read(mark_path)):
            return False
        if not inspection.is_empty(self.path / RAFT_DATABASE):
            raise CorruptionError(mark_path, "is damaged" if has_mark else "is missing")
        if rglob(self.path / STATE, "*.sst"):
            raise CorruptionError(self.path / RAFT_DATABASE, "is missing")
        return True

    def _create(self, node_id: str, rng: random.Random) -> None:
        """Create and open all components. Nonzero counts in the sync mark signal completion."""
        SyncMark.create(self.path / MARK_FILE, WriteCounts())
        point("create.mark")
        for part in (RAFT_DATABASE, STATE, SNAPSHOTS):
            shutil.rmtree(self.path / part, ignore_errors=True)
            (self.path / part).mkdir(mode=0o700)
        self.generation = self._last_generation = 1
        self.state = RocksState(self._generation_path(1), create=True)
        self._resources.callback(self._close_state)
        point("create.state")
        self._database = database = RaftDatabase(self.path / RAFT_DATABASE, create=True)
        self._resources.callback(database.close)
        self.identity = Identity(node_id, rng.getrandbits(63), "")
        changes = RaftBatch(database)
        changes.put(stable.IDENTITY, stable.encode_identity(self.identity))
        changes.put(stable.GENERATION, stable.encode_generation(1))
        database.write(changes)
        database.sync()
        for directory in (self.path / STATE, self.path):
            sync_directory(directory)
        sync_ancestors(self.path)
        point("create.database")
        SyncMark.create(self.path / MARK_FILE, database.counts)
        mark = SyncMark(self.path / MARK_FILE)
        self._resources.callback(mark.close)
        self._open_log(mark)

    def _open(self, node_id: str) -> None:
        """Check and open all components."""
        mark = SyncMark(self.path / MARK_FILE)
        self._resources.callback(mark.close)
        raft_path = self.path / RAFT_DATABASE
        self.warnings += discard_torn_tails(raft_path, self._generation_path, node_id, mark)
        self.identity = inspection.inspect_raft_database(raft_path, node_id, mark.counts)
        with inspection.locating_corruption(raft_path):
            self._database = RaftDatabase(raft_path)
        self._resources.callback(self._database.close)
        self.generation = self._last_generation = inspection.read_generation(self._database)
        self._open_log(mark)
        state_path = self._generation_path(self.generation)
        with inspection.locating_corruption(state_path):
            self.state = RocksState(state_path)
        self._resources.callback(self._close_state)

    def _open_log(self, mark: SyncMark) -> None:
        self.log = RocksLog(self._database, mark)
        self.log.before_write = (
            self._before_write if self._lock.heartbeat else self.disk.release_ballast_if_full
        )
        self.log.before_configuration = self._before_configuration
        self._record = formats.IdentityRecord(self.log, self.identity)

    def _before_configuration(self, entry: Entry) -> None:
        self.raise_format(formats.protocol_of([entry]))

    def _before_write(self) -> None:
        if self._lock.heartbeat is not None:
            self._lock.heartbeat.check()
        self.disk.release_ballast_if_full()

    def _close_state(self) -> None:
        """Close the live state and all replaced ones."""
        for state in (*self._retired, *self._replaced, self.state):
            state.close()

    def _generation_path(self, generation: int) -> Path:
        return generation_path(self.path, generation)

    def _update_identity(
        self,
        change: Callable[[Identity], Identity],
        entries: Sequence[Entry] = (),
        hard_state: HardState | None = None,
    ) -> None:
        self._record.update(change, entries, hard_state)
        self.log.sync()
        self.identity = self._record.stored


def generation_path(directory: Path, generation: int) -> Path:
    """Return the path of a state generation in a data directory."""
    return directory / STATE / f"{generation:08d}"
