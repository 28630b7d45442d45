"""Checks the sequence of a database's write-ahead logs, and tracks the newest one."""

from __future__ import annotations

import os
import struct
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.storage.errors import CorruptionError
from anchor.storage.rocksdb_files.framing import records
from anchor.storage.rocksdb_files.manifest import current_manifest, live_logs, read_manifest

if TYPE_CHECKING:
    from pathlib import Path


BATCH_HEADER = struct.Struct("<QI")


def check_write_ahead_logs(database: Path) -> None:
    """Raise CorruptionError if synced writes are certainly missing from the logs. Blocking.

    Each record starts with the sequence number of its first change and its number of changes. The
    sequence must have no gap across all logs, and the first log must continue from the manifest's
    last sequence number.
    """
    manifest = current_manifest(database)
    parsed = read_manifest(manifest)
    in_tables = None if parsed is None else parsed.last_sequence
    expected: int | None = None
    for path in live_logs(database, parsed):
        for record in records(path):
            if len(record) < BATCH_HEADER.size:
                raise CorruptionError(path, f"has a record of only {counted(len(record), 'byte')}")
            first, count = BATCH_HEADER.unpack_from(record)
            if expected is None and in_tables is not None and first > in_tables + 1:
                raise CorruptionError(
                    path,
                    f"begins with change {first}, but {manifest.name} ends with {in_tables}: "
                    "the changes in between are missing",
                )
            if expected is not None and first != expected:
                raise CorruptionError(
                    path, f"continues with change {first}, where change {expected} should be"
                )
            expected = first + count


class CurrentLog:
    """Tracks which of RocksDB's write-ahead logs holds the newest writes.

    RocksDB starts a new log whenever a memtable is full, during or between writes, without notice.
    But each write extends exactly one log, so a log that has grown after a write contains that
    write.

    Call ``wrote`` right after each write, numbering the writes from 1.
    """

    def __init__(self, database: Path) -> None:
        self._database = database
        self._size_bytes = 0
        self._first = 1  # the writes from this number on are in the file
        self._is_enabled = True
        self.file = -1

    def wrote(self, number: int) -> None:
        """Determine which file received this write. Non-blocking."""
        if self.file >= 0:
            size_bytes = os.lseek(self.file, 0, os.SEEK_END)
            if size_bytes > self._size_bytes:
                self._size_bytes = size_bytes
                return
        self._open_newest(number)

    def has_all_after(self, number: int) -> bool:
        """Return whether ``file`` holds all writes after this one."""
        return self._first <= number + 1 and self.file >= 0

    def disable(self) -> None:
        """Stop tracking permanently."""
        self._is_enabled = False
        self.close()

    def close(self) -> None:
        """Close the file."""
        if self.file >= 0:
            os.close(self.file)
            self.file = -1

    def _open_newest(self, number: int) -> None:
        """Open the newest log. Only later writes are certain to be in it."""
        if not self._is_enabled:
            return
        self.close()
        self._first = number + 1
        newest = max(self._database.glob("*.log"), key=lambda path: int(path.stem), default=None)
        if newest is not None:
            # A background flush can delete it first. RocksDB then syncs, until the next write.
            with suppress(FileNotFoundError):
                self.file = os.open(newest, os.O_RDONLY | os.O_CLOEXEC)
                self._size_bytes = os.lseek(self.file, 0, os.SEEK_END)
