"""Discards the unsynced writes that a power cut left incomplete, and nothing else.

Theory of operation
===================

The node acknowledges only synced writes, so it may discard everything from the first incomplete
record on, provided that record was never synced. It discards a tail only if both of these hold:

1. The damage has the shape of unwritten sectors (:mod:`~anchor.storage.rocksdb_files.tails`).
2. Without the tail, the directory still has every write that is known to have been synced. The
   evidence is the sync mark, the receipts in the write-ahead logs, including those behind the
   hole (:mod:`~anchor.storage.log.sync_receipts`), and the applied index of the state.

One case cannot be decided without a second fsync for every write: the disk zeroes sectors of the
last completed syncs, no later receipt survives, and the power fails before the kernel has written
the sync mark. That is a disk which does not honor fsync, and it looks exactly like a torn write, or
like the padding of a log. So does other damage to those syncs, if their records have zeros anyway.

A manifest needs no evidence of its own. RocksDB deletes the files that an edit replaces only
after it has synced the edit. So either the files from before the torn edit still hold the same
data, or the second check finds that a file or a write is missing.

The second check runs on a trial copy, so a rejected directory is unchanged. The repair itself
only truncates files, the newest first. If it is interrupted, the next start repeats it.
"""

from __future__ import annotations

import os
import shutil
from contextlib import closing, contextmanager, suppress
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.storage.errors import CorruptionError, StorageError
from anchor.storage.inspection import (
    check_state,
    inspect_raft_database,
    locating_corruption,
    read_generation,
)
from anchor.storage.log.raft_database import RaftDatabase
from anchor.storage.log.rocks_log import RocksLog
from anchor.storage.rocksdb_files import DATA_SUFFIXES
from anchor.storage.rocksdb_files.tails import Tail, find_tails
from anchor.storage.state.database import RocksState
from anchor.system.failpoints import point
from anchor.system.file_status import glob, is_dir
from anchor.system.fsync import sync_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from anchor.storage.log.sync_mark import SyncMark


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
    for generation in glob(states, "*"):
        with suppress(CorruptionError):  # An interrupted installation leaves an incomplete one.
            if is_dir(generation) and find_tails(generation):
                return True
    return False
