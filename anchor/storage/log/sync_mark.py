"""The sync mark: a separate file that records how much of ``raft.db`` is known to be durable.

RocksDB cannot distinguish unacknowledged writes lost in a power cut from synced writes lost later,
through a truncated log or manifest or a deleted file. The mark can, because it holds the write
counts that an fsync has covered. A database that is behind them has lost acknowledged data, and its
member must not vote.

The mark is overwritten in place when a sync has completed, before anything is acknowledged (1 µs).
It fits in one sector, so it cannot be torn. It is not synced itself: after a power cut it may be as
old as the kernel's writeback delay, and is then only a lower bound. Receipts in the write-ahead log
(:mod:`anchor.storage.log.sync_receipts`) cover that delay.
"""

from __future__ import annotations

import os
import struct
import zlib
from typing import TYPE_CHECKING

from anchor.storage.errors import CorruptionError, UnsupportedFormatError
from anchor.storage.log.raft_database import WriteCounts
from anchor.system.failpoints import point
from anchor.system.fsync import sync

if TYPE_CHECKING:
    from pathlib import Path

_MARK = struct.Struct(">8sQQ")  # magic, writes to the log, writes to the stable state
_CHECKSUM = struct.Struct(">I")  # CRC-32 of that
_MAGIC = b"anchor-1"  # the last byte is the format
_NEWER = tuple(b"anchor-%d" % number for number in range(2, 10))


class SyncMark:
    """The open mark file. ``counts`` holds the values that were last read or recorded."""

    def __init__(self, path: Path) -> None:
        """Open the file, which must exist."""
        self.path = path
        self.counts = self.read(path)
        self._file = os.open(path, os.O_WRONLY | os.O_CLOEXEC)

    @staticmethod
    def read(path: Path) -> WriteCounts:
        """Read the counts; raises CorruptionError, UnsupportedFormatError."""
        try:
            encoded = path.read_bytes()
        except FileNotFoundError:
            raise CorruptionError(path, "is missing") from None
        if encoded.startswith(_NEWER):
            raise UnsupportedFormatError(
                f"{path}: has a newer format; use the version of anchor that wrote it or newer"
            )
        if len(encoded) == _MARK.size + _CHECKSUM.size:
            _, *counts = _MARK.unpack_from(encoded)
            if _encode(WriteCounts(*counts)) == encoded:
                return WriteCounts(*counts)
        raise CorruptionError(path, "is damaged")

    @staticmethod
    def create(path: Path, counts: WriteCounts) -> None:
        """Durably create or overwrite the file with these counts. Blocking."""
        handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(handle, _encode(counts), 0)
            sync(handle)
        finally:
            os.close(handle)

    def record(self, counts: WriteCounts) -> None:
        """Record that the writes up to these counts are durable. Non-blocking."""
        if counts == self.counts:
            return
        self.counts = counts
        point("mark.before")
        # An outdated mark is only a weaker bound, so a failed write is not an error.
        try:  # noqa: SIM105 - this runs for every write, and ``suppress`` would dominate its cost
            os.pwrite(self._file, _encode(counts), 0)
        except OSError:
            pass
        point("mark.after")

    def close(self) -> None:
        os.close(self._file)


def _encode(counts: WriteCounts) -> bytes:
    fields = _MARK.pack(_MAGIC, *counts)
    return fields + _CHECKSUM.pack(zlib.crc32(fields))
