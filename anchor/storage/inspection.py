"""Checks a data directory for damage: before it is opened, and regularly afterwards.

Opening a RocksDB database for writing repairs, flushes and deletes files. Corruption and foreign
directories must be detected before that.
"""

from __future__ import annotations

import tempfile
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.fsm import FsmError, StateMachine
from anchor.settings import VERSION
from anchor.storage import formats, rocks
from anchor.storage.errors import (
    CorruptionError,
    ForeignDirectoryError,
    StorageError,
    UnsupportedFormatError,
)
from anchor.storage.log import stable
from anchor.storage.log.raft_database import RaftDatabase
from anchor.storage.log.stable import DIRECTORY_FORMAT, Identity
from anchor.storage.rocksdb_files import DATA_SUFFIXES
from anchor.storage.rocksdb_files.framing import check_checksums
from anchor.storage.rocksdb_files.manifest import current_manifest, replayed_files
from anchor.storage.rocksdb_files.write_ahead_logs import check_write_ahead_logs
from anchor.system.file_status import exists, glob, rglob

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.storage.log.raft_database import WriteCounts
    from anchor.storage.log.rocks_log import RocksLog
    from anchor.storage.state.database import RocksState


def inspect_raft_database(
    path: Path, node_id: str, synced: WriteCounts, *, original: Path | None = None
) -> Identity:
    """Raise a StorageError unless the database is intact and belongs to this node. Blocking.

    ``synced`` holds the sync mark's counts. If ``path`` is a trial copy without torn tails, the
    receipts in the write-ahead logs of the ``original`` may prove that more was synced.
    """
    with locating_corruption(path):
        check_write_ahead_logs(path)
        database = RaftDatabase(path, read_only=True)
    with closing(database):
        identity = read_identity(database)
        _check_identity(path, identity, node_id)
        if original is not None and original != path:
            for log in glob(original, "*.log"):
                synced = max([synced, *database.receipts_in(log)])
        for family, actual, expected in zip(synced._fields, database.counts, synced, strict=True):
            if actual < expected:
                raise CorruptionError(
                    path,
                    f"has {actual} of at least "
                    f"{counted(expected, 'write that was', 'writes that were')} synced to its "
                    f"{family!r} family: acknowledged data was lost",
                )
    return identity


def check_live_identity(path: Path, node_id: str) -> None:
    """Raise a StorageError if a database that may be in use has another ID or a newer format.

    An unreadable database passes, since its node may have changed the files meanwhile. Blocking.
    """
    if identity := live_identity(path):
        _check_identity(path, identity, node_id)


def live_identity(path: Path) -> Identity | None:
    """Return the identity of a database that may be in use, or None if it is unreadable. Blocking.

    It is read through links, because even a read-only database writes to its directory.
    """
    try:
        with tempfile.TemporaryDirectory() as links:
            for pattern in ("CURRENT", "MANIFEST-*", "*.sst", "*.log"):
                for file in glob(path.absolute(), pattern):
                    Path(links, file.name).symlink_to(file)
            with closing(RaftDatabase(Path(links), read_only=True)) as database:
                return read_identity(database)
    except OSError, StorageError:
        return None


def check_state(raft_path: Path, log: RocksLog, state: RocksState) -> None:
    """Raise CorruptionError if the state's applied index is outside the log."""
    try:
        applied_index = StateMachine(state).applied_index
    except FsmError as error:
        raise formats.unreadable_state(state.path, str(error), formats.protocol_in(log)) from None
    if applied_index > log.last_index():
        raise CorruptionError(
            raft_path,
            f"ends at entry {log.last_index()}, but entry {applied_index} was applied: "
            "the log has lost its end",
        )
    if applied_index < log.first_index() - 1:
        raise CorruptionError(
            state.path, f"is at entry {applied_index}, but the log starts at {log.first_index()}"
        )


def read_generation(database: RaftDatabase) -> int:
    """Return the number of the live state generation; raises CorruptionError."""
    try:
        return stable.decode_generation(database.get(stable.GENERATION) or b"")
    except ValueError as error:
        raise CorruptionError(database.path, str(error)) from None


def is_empty(path: Path) -> bool:
    """Return whether the database holds only what an interrupted creation leaves. Blocking."""
    # Column families are made one by one, after the database itself.
    if not exists(path / "CURRENT") or not rocks.has_raft_families(path):
        return not any(
            file.suffix == ".sst" or (file.suffix == ".log" and file.stat().st_size > 0)
            for file in rglob(path, "*")
        )
    with closing(RaftDatabase(path, read_only=True)) as database:
        return database.last_entry_index() is None and database.get(stable.HARD_STATE) is None


@contextmanager
def locating_corruption(database: Path) -> Iterator[None]:
    """Within the block, make each CorruptionError name the file that is really damaged.

    Use it while opening a database; it blocks. RocksDB never names a write-ahead log, and blames
    the manifest for some table damage.
    """
    manifest = current_manifest(database)
    try:
        yield
    except CorruptionError as error:
        if error.path.suffix in DATA_SUFFIXES or not error.path.is_relative_to(database):
            raise
        for path in replayed_files(database):
            check_checksums(path)
        if error.path == manifest and "entry in MANIFEST" not in error.detail:
            raise CorruptionError(database, f"one of its tables (*.sst): {error.detail}") from None
        raise


def read_identity(database: RaftDatabase) -> Identity:
    """Return the database's identity record. Raises CorruptionError."""
    record = database.get(stable.IDENTITY)
    if record is None:
        raise CorruptionError(database.path, "has no identity record")
    try:
        return stable.decode_identity(record)
    except ValueError as error:
        raise CorruptionError(database.path, str(error)) from None


def _check_identity(path: Path, identity: Identity, node_id: str) -> None:
    if identity.format_version > DIRECTORY_FORMAT:
        needed = (
            f"anchor {identity.needs} or newer" if identity.needs else "the version that wrote it"
        )
        raise UnsupportedFormatError(
            f"{path}: has format {identity.format_version}, but anchor {VERSION} supports up to "
            f"{DIRECTORY_FORMAT}; use {needed}"
        )
    if identity.node_id != node_id:
        raise ForeignDirectoryError(
            f"{path}: belongs to node {identity.node_id!r}, not to {node_id!r}; "
            "use that --id, or another --dir"
        )


SLICE_SECONDS = 0.001


class Scrub:
    """Reads all records of a node, one time slice per ``step``.

    The caller sets the rate and calls from a native thread. A step holds the GIL for about its
    duration, plus at most one disk read, and does not fill the caches. Cached blocks are read from
    disk only in a later pass. Write-ahead logs are not read.

    RocksDB verifies a table block's checksum only when the block is read. A member that serves only
    a few keys would otherwise discover corruption just when the cluster has lost another member.
    """

    def __init__(self, database: RaftDatabase, state: RocksState) -> None:
        self._families = [*database.families(), state.family()]
        self._paths = [database.path] * (len(self._families) - 1) + [state.path]
        self._visitors = [None] * (len(self._families) - 1) + [state.large_records.add]
        self._current = 0
        self._next_key = b""

    def step(self, seconds: float = SLICE_SECONDS) -> bool:
        """Continue reading for this long; return True at the end of a pass.

        Raises CorruptionError, after which the node must stop.
        """
        family, path = self._families[self._current], self._paths[self._current]
        next_key = rocks.scan_for(
            family, path, self._next_key, seconds, self._visitors[self._current]
        )
        self._next_key = next_key or b""
        if next_key is not None:
            return False
        self._current = (self._current + 1) % len(self._families)
        return self._current == 0

    def close(self) -> None:
        """Release the databases. Call this before closing them."""
        self._families.clear()
