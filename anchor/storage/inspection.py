"""Checks a data directory for damage: before it is opened, and regularly afterwards.

Opening a RocksDB database for writing repairs, flushes and deletes files. Corruption and foreign
directories must be detected before that.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import closing, contextmanager, suppress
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
from anchor.storage.log.rocks_log import RocksLog
from anchor.storage.log.stable import DIRECTORY_FORMAT, Identity
from anchor.storage.rocksdb_files import (
    DATA_SUFFIXES,
    Tail,
    check_checksums,
    check_write_ahead_logs,
    current_manifest,
    find_tails,
)
from anchor.storage.state.database import RocksState
from anchor.system.failpoints import point
from anchor.system.fsync import sync_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.storage.log.raft_database import WriteCounts
    from anchor.storage.log.sync_mark import SyncMark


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
            for log in original.glob("*.log"):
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

    It is read through links, because even a read-only database writes to its directory. An
    unreadable database passes, since its node may have changed the files meanwhile. Blocking.
    """
    try:
        with tempfile.TemporaryDirectory() as links:
            for pattern in ("CURRENT", "MANIFEST-*", "*.sst", "*.log"):
                for file in path.absolute().glob(pattern):
                    Path(links, file.name).symlink_to(file)
            with closing(RaftDatabase(Path(links), read_only=True)) as database:
                identity = read_identity(database)
    except (OSError, StorageError):
        return
    _check_identity(path, identity, node_id)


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
    if not (path / "CURRENT").exists() or not rocks.has_raft_families(path):
        return not any(
            file.suffix == ".sst" or (file.suffix == ".log" and file.stat().st_size > 0)
            for file in path.rglob("*")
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
        for path in (manifest, *sorted(database.glob("*.log"))):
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


# --------------------------------------------------------------------- torn tails
# Discards the unsynced writes that a power cut left incomplete, and nothing else.
#
# Theory of operation
# ===================
#
# The node acknowledges only synced writes, so it may discard everything from the first incomplete
# record on, provided that record was never synced. It discards a tail only if both of these hold:
#
# 1. The damage has the shape of unwritten sectors (:mod:`~anchor.storage.rocksdb_files`).
# 2. Without the tail, the directory still has every write that is known to have been synced. The
#    evidence is the sync mark, the receipts in the write-ahead logs, including those behind the
#    hole (:mod:`~anchor.storage.log.raft_database`), and the applied index of the state.
#
# One case cannot be decided without a second fsync for every write: the disk zeroes sectors of the
# last completed syncs, no later receipt survives, and the power fails before the kernel has written
# the sync mark. That is a disk which does not honor fsync, and it looks exactly like a torn write.
#
# A manifest needs no evidence of its own. RocksDB deletes the files that an edit replaces only
# after it has synced the edit. So either the files from before the torn edit still hold the same
# data, or the second check finds that a file or a write is missing.
#
# The second check runs on a trial copy, so a rejected directory is unchanged. The repair itself
# only truncates files, the newest first. If it is interrupted, the next start repeats it.


def discard_torn_tails(
    raft_path: Path, state_path: Callable[[int], Path], node_id: str, mark: SyncMark
) -> list[str]:
    """Truncate the torn files of both databases and return a log line for each. Blocking.

    ``state_path`` returns the directory of a state generation. Raises StorageError, before it
    changes anything, if a synced write would be lost.
    """
    if not find_tails(raft_path) and not _any_state_is_torn(state_path(1).parent):
        return []
    with without_torn_tails(raft_path) as raft_trial:
        inspect_raft_database(raft_trial, node_id, mark.counts, original=raft_path)
        with closing(RaftDatabase(raft_trial, read_only=True)) as database:
            live_state = state_path(read_generation(database))
            log = RocksLog(database, mark)
            with without_torn_tails(live_state) as state_trial:
                with locating_corruption(state_trial):
                    state = RocksState(state_trial, read_only=True)
                with closing(state):
                    check_state(raft_trial, log, state)
    tails = find_tails(raft_path) + find_tails(live_state)
    for tail in reversed(tails):
        point("repair.before")
        os.truncate(tail.path, tail.offset)
        sync_file(tail.path)
    return [
        f"{tail.path}: discarded {counted(tail.size_bytes, 'byte')} from byte {tail.offset} on: "
        "a crash or a power cut interrupted writes that were not synced; "
        f"the log ends at {log.last_index()}"
        for tail in tails
    ]


@contextmanager
def without_torn_tails(database: Path) -> Iterator[Path]:
    """Yield a path at which the database, less its torn tails, can be opened read-only. Blocking.

    This is the database itself if nothing is torn, and otherwise a temporary trial copy beside it.
    A StorageError raised in the block names the original files.
    """
    tails = find_tails(database)
    if not tails:
        yield database
        return
    trial = database.with_name(f"{database.name}.trial")
    try:
        _make_trial_copy(database, trial, tails)
        yield trial
    except CorruptionError as error:
        path = database / error.path.name if error.path.parent == trial else error.path
        detail = error.detail.replace(str(trial), str(database))
        if path == trial:
            path = tails[0].path
            detail = (
                f"is damaged from byte {tails[0].offset} on; without that, the database {detail}"
            )
        raise CorruptionError(path, detail) from None
    except StorageError as error:
        error.args = (str(error).replace(str(trial), str(database)),)
        raise
    finally:
        shutil.rmtree(trial, ignore_errors=True)


def _make_trial_copy(database: Path, trial: Path, tails: list[Tail]) -> None:
    shutil.rmtree(trial, ignore_errors=True)
    trial.mkdir(mode=0o700)
    offsets = {tail.path: tail.offset for tail in tails}
    for file in database.iterdir():
        copy = trial / file.name
        if file in offsets:
            with file.open("rb") as source:
                copy.write_bytes(source.read(offsets[file]))
        elif file.suffix in (*DATA_SUFFIXES, ".log") or file.name.startswith(
            ("CURRENT", "MANIFEST-")
        ):
            try:
                copy.symlink_to(file.absolute())
            except OSError:  # The file system has no symbolic links.
                shutil.copyfile(file, copy)


def _any_state_is_torn(states: Path) -> bool:
    for generation in states.glob("*"):
        with suppress(CorruptionError):  # An interrupted installation leaves an incomplete one.
            if generation.is_dir() and find_tails(generation):
                return True
    return False


# --------------------------------------------------------------------- scrub
# The scrub periodically reads all data, to find bit rot before the data is needed.
#
# RocksDB verifies a table block's checksum only when the block is read. A member that serves only a
# few keys would otherwise discover corruption just when the cluster has lost another member.

SLICE_SECONDS = 0.001


class Scrub:
    """Reads all records of a node, one time slice per ``step``.

    The caller sets the rate and calls from a native thread. A step holds the GIL for about its
    duration, plus at most one disk read, and does not fill the caches. Cached blocks are read from
    disk only in a later pass. Write-ahead logs are not read.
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
