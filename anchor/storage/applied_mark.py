"""The applied mark: a small file that names a recently applied entry.

A crash resets the state to its last flush, which may be months old, and the log does not show which
of its entries are committed. With the mark, a node replays them before it serves and without a
leader. Flushing by age would do the same, but would keep a large, quiet store compacting.

A cluster ID, an index and a term identify an entry and all before it (§5.3). So a mark either names
a committed prefix of this log, or is ignored. A missing, old or damaged mark only shortens the
replay, and releases that do not know the file need not update it.
"""

from __future__ import annotations

import os
import struct
import zlib
from typing import TYPE_CHECKING

from anchor.storage.directory import APPLIED_FILE
from anchor.storage.log_replay import replay_log
from anchor.system.fsync import sync_directory

if TYPE_CHECKING:
    from anchor.fsm import StateMachine
    from anchor.storage.directory import DataDirectory

_POSITION = struct.Struct(">QQ")  # index and term; a CRC-32 of them and the cluster ID follows


def encode_mark(directory: DataDirectory, index: int, term: int) -> bytes:
    """Return the mark for an entry of this directory's cluster."""
    position = _POSITION.pack(index, term)
    return position + zlib.crc32(position + directory.identity.cluster_id.encode()).to_bytes(4)


def write_mark(directory: DataDirectory, mark: bytes) -> bool:
    """Durably overwrite the mark in place, which a full disk allows. Blocking; False on failure."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_DSYNC
    try:
        with os.fdopen(os.open(directory.path / APPLIED_FILE, flags, 0o600), "wb") as file:
            if not os.fstat(file.fileno()).st_size:
                sync_directory(directory.path)
            file.write(mark)
    except OSError:
        return False
    return True


def marked_index(directory: DataDirectory) -> int:
    """Return the index of the marked entry, or 0 if the log does not have that entry."""
    try:
        mark = (directory.path / APPLIED_FILE).read_bytes()
        index: int = _POSITION.unpack_from(mark)[0]
    except OSError, struct.error:
        return 0
    log = directory.log
    is_in_log = log.first_index() <= index <= log.last_index()
    return index if is_in_log and mark == encode_mark(directory, index, log.term(index)) else 0


def replay_to_mark(directory: DataDirectory, machine: StateMachine) -> None:
    """Apply the entries that a crash has undone. Blocking. Raises StorageError.

    It does nothing if the disk has no space for a flush, which would stop the node at each start.
    """
    index = marked_index(directory)
    if index > machine.applied_index and directory.can_flush():
        # The running node reports an entry that fails.
        replay_log(machine, directory.state, directory.log, index)
