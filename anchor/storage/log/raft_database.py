"""``raft.db``: a RocksDB database with the column families ``log`` and ``stable``.

This module has no Raft logic. Each family counts its writes in a record that every write updates. A
family that has lost its newest writes is therefore behind the count in the sync mark
(:mod:`anchor.storage.log.sync_mark`).
"""

from __future__ import annotations

import ctypes
import os
import platform
import struct
import sys
import zlib
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from rocksdict import ReadOptions, WriteBatch

from anchor.storage import rocks
from anchor.storage.errors import CorruptionError, DiskFullError, SyncError, translate
from anchor.storage.rocksdb_files import CurrentLog
from anchor.system.fsync import complete_sync

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from rocksdict import Rdict

_INDEX = struct.Struct(">Q")
pack_index = _INDEX.pack

_LAST_INDEX = 2**64 - 2
_LOG_COUNT = pack_index(2**64 - 1)  # an index that no entry reaches
_STABLE_COUNT = b"writes"
_RECEIPT = _LOG_COUNT + b"synced"  # in the log family: see anchor.storage.log.raft_database


class WriteCounts(NamedTuple):
    """How many writes each column family has seen."""

    log: int = 0
    stable: int = 0


class RaftBatch:
    """A batch of changes that ``RaftDatabase.write`` applies atomically."""

    def __init__(self, database: RaftDatabase) -> None:
        self.batch = WriteBatch(raw_mode=True)
        self._log = database.log_handle
        self._stable = database.stable_handle
        self._touch_log = self._touch_stable = 0

    def put_entry(self, index: int, encoded: bytes) -> None:
        self._touch_log = 1
        self.batch.put(pack_index(index), encoded, self._log)

    def delete_entry(self, index: int) -> None:
        self._touch_log = 1
        self.batch.delete(pack_index(index), self._log)

    def delete_entries(self, low: int, high: int) -> None:
        """Delete the entries from ``low`` to ``high`` with a range tombstone, which slows reads."""
        self._touch_log = 1
        self.batch.delete_range(pack_index(low), pack_index(high + 1), self._log)

    def put(self, key: bytes, record: bytes) -> None:
        """Write a stable record."""
        self._touch_stable = 1
        self.batch.put(key, record, self._stable)

    def delete(self, key: bytes) -> None:
        """Delete a stable record."""
        self._touch_stable = 1
        self.batch.delete(key, self._stable)

    def count(self, counts: WriteCounts) -> WriteCounts:
        """Add the updated write counts to the batch, and return them."""
        counts = WriteCounts(counts.log + self._touch_log, counts.stable + self._touch_stable)
        if self._touch_log:
            self.batch.put(_LOG_COUNT, pack_index(counts.log), self._log)
        if self._touch_stable:
            self.batch.put(_STABLE_COUNT, pack_index(counts.stable), self._stable)
        return counts


class RaftDatabase:
    """The open database. RocksDB's errors are raised as StorageError."""

    def __init__(self, path: Path, *, create: bool = False, read_only: bool = False) -> None:
        self.path = path
        self._rocks = rocks.open_raft(path, create=create, read_only=read_only)
        self._log = self._rocks.get_column_family(rocks.LOG_FAMILY)
        self._stable = self._rocks.get_column_family(rocks.STABLE_FAMILY)
        self.log_handle = self._rocks.get_column_family_handle(rocks.LOG_FAMILY)
        self.stable_handle = self._rocks.get_column_family_handle(rocks.STABLE_FAMILY)
        self._written = self._durable = 0  # writes since it was opened
        self._current_log = CurrentLog(path)
        self._kernel = _kernel_sync()
        self.counts = WriteCounts(
            self._read_count(self._log, _LOG_COUNT), self._read_count(self._stable, _STABLE_COUNT)
        )
        self._receipt_tag = tag_of(self._read_at_open(self._log, _RECEIPT))
        self._synced_counts = WriteCounts()  # what the last completed sync covered
        self._receipted_counts: WriteCounts | None = None

    def get(self, key: bytes) -> bytes | None:
        """Return a stable record, or None."""
        try:
            record: bytes | None = self._stable.get(key)
        except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
            raise translate(error, self.path) from None
        return record

    def get_entry(self, index: int) -> bytes:
        """Return an encoded entry. Raises CorruptionError if it is missing."""
        try:
            encoded: bytes | None = self._log.get(pack_index(index))
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None
        if encoded is None:
            raise CorruptionError(self.path, f"entry {index} is missing")
        return encoded

    def entries(
        self, low: int, high: int, *, bypass_cache: bool = False
    ) -> Iterator[tuple[int, bytes]]:
        """Yield the entries from ``low`` to ``high``. Raises CorruptionError if one is missing.

        ``bypass_cache`` keeps the scan out of the block cache.
        """
        iterator = self._log.iter(rocks.scan_options() if bypass_cache else ReadOptions())
        iterator.seek(pack_index(low))
        for index in range(low, high + 1):
            if not iterator.valid() or iterator.key() != pack_index(index):
                rocks.check_status(iterator, self.path)
                raise CorruptionError(self.path, f"entry {index} is missing")
            yield index, iterator.value()
            iterator.next()

    def last_entry_index(self) -> int | None:
        """Return the index of the last entry, or None."""
        iterator = self._log.iter(ReadOptions())
        iterator.seek_for_prev(pack_index(_LAST_INDEX))
        if iterator.valid():
            return int(_INDEX.unpack(iterator.key())[0])
        rocks.check_status(iterator, self.path)
        return None

    def indexes_after(self, prefix: bytes, low: int) -> list[int]:
        """Return the indexes, from ``low`` on, that follow this prefix in stable keys."""
        iterator = self._stable.iter(ReadOptions())
        iterator.seek(prefix + pack_index(low))
        indexes: list[int] = []
        while iterator.valid() and iterator.key().startswith(prefix):
            indexes += _INDEX.unpack(iterator.key()[len(prefix) :])
            iterator.next()
        rocks.check_status(iterator, self.path)
        return indexes

    def write(self, changes: RaftBatch) -> None:
        """Write the changes to the page cache, without syncing. Non-blocking."""
        counts, synced = changes.count(self.counts), self._synced_counts
        if synced is not self._receipted_counts:
            changes.batch.put(_RECEIPT, encode_receipt(self._receipt_tag, synced), self.log_handle)
        try:
            self._rocks.write(changes.batch)
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None
        self.counts, self._receipted_counts = counts, synced
        self._written += 1
        if self._kernel is not None:
            self._current_log.wrote(self._written)

    def sync(self) -> None:
        """Make all writes so far durable. Blocking, GIL released."""
        written, counts = self._written, self.counts
        try:
            self._rocks.flush_wal(True)
            complete_sync(self.path / "CURRENT")  # RocksDB only calls fsync
        except Exception as error:  # noqa: BLE001 - as above
            raise self._sync_error(error) from None
        self._durable, self._synced_counts = written, counts

    def begin_sync(self) -> bool:
        """Start a kernel background sync if all unsynced writes are in one file. Non-blocking.

        If this returns True, call ``end_sync`` once ``synced_event`` is readable; otherwise call
        ``sync``.
        """
        if self._kernel is None or not self._current_log.has_all_after(self._durable):
            return False
        try:
            self._kernel.begin(self._current_log.file)
        except OSError:  # unsupported by the file system, or blocked by a sandbox
            self._current_log.disable()
            return False
        self._syncing = self._written, self.counts
        return True

    @property
    def synced_event(self) -> int | None:
        """The file descriptor that becomes readable when a background sync has finished."""
        return None if self._kernel is None else self._kernel.event_file

    def end_sync(self) -> WriteCounts:
        """Collect a finished background sync, and return the counts it covered. Non-blocking."""
        assert self._kernel is not None  # noqa: S101 - ``begin_sync`` succeeded
        try:
            self._kernel.end()
        except OSError as error:
            raise self._sync_error(error) from None
        self._durable, self._synced_counts = self._syncing
        return self._synced_counts

    def receipts_in(self, write_ahead_log: Path) -> Iterator[WriteCounts]:
        """Yield the counts that this database's receipts in the file state as synced. Blocking."""
        return map(
            WriteCounts._make, find_receipts(write_ahead_log.read_bytes(), self._receipt_tag)
        )

    def _sync_error(self, error: Exception) -> SyncError:
        # Fatal even for a full disk: it is unknown what reached the disk, and a second fsync would
        # not reveal it.
        return SyncError(self.path, translate(error, self.path))

    def check_writable(self) -> None:
        """Raise the StorageError of a failed flush or compaction. Non-blocking."""
        rocks.check_writable(self._rocks, self.path)

    def compact_entries(self, high: int) -> bool:
        """Reclaim deleted entries up to ``high``; False if the disk is too full. Blocking."""
        key_range = pack_index(0), pack_index(high + 1)
        return rocks.compact(self._rocks, self._log, self.path, key_range)

    def rewrite(self) -> None:
        """Replace all tables. Blocking, GIL released. Raises StorageError."""
        for family in (self._stable, self._log):
            if not rocks.compact(self._rocks, family, self.path, rewrite=True):
                raise DiskFullError(f"{self.path}: not enough free disk space to rewrite the log")

    def has_tables_up_to(self, index: int) -> bool:
        """Return whether a table starts at or before this entry. Non-blocking."""
        # This lists the tables of both families, but stable keys sort after every index in use.
        return any(table["start_key"] <= pack_index(index) for table in self._log.live_files())

    def table_bytes(self) -> int:
        """Return the disk space used by the tables of both families. Non-blocking."""
        return sum(rocks.measure(family, "live-sst-files-size") for family in self.families())

    def compaction_bytes(self) -> int:
        """Return the bytes that running compactions have written. Non-blocking."""
        return rocks.compaction_bytes(self.path, self.families())

    def families(self) -> list[Rdict]:
        """Return both families, for reading. They must not outlive the database."""
        return [self._log, self._stable]

    def close(self) -> None:
        """Close the database. Blocking, GIL released. No other call may follow."""
        self._current_log.close()
        if self._kernel is not None:
            self._kernel.close()
        handles = [self._log, self._stable, self._rocks]
        # Any remaining reference would keep the database open and locked.
        del self.log_handle, self.stable_handle, self._log, self._stable, self._rocks
        rocks.close(self.path, handles)

    def _read_at_open(self, family: Rdict, key: bytes) -> bytes | None:
        try:
            record: bytes | None = family.get(key)
        except Exception as error:  # noqa: BLE001 - as above
            self.close()
            raise translate(error, self.path) from None
        return record

    def _read_count(self, family: Rdict, key: bytes) -> int:
        record = self._read_at_open(family, key)
        if record is None:
            return 0
        (count,) = _INDEX.unpack(record)
        return int(count)


def _kernel_sync() -> KernelSync | None:
    try:
        return KernelSync()
    except OSError:
        return None


# --------------------------------------------------------------------- sync receipt
# Sync receipts: records in the write-ahead log that state which earlier writes were durable.
#
# The sync mark is never synced itself, so after a power cut it can be half a minute old. The first
# write after each sync therefore carries a receipt for that sync. A receipt that survives behind a
# hole proves that the hole is in synced data, at no extra fsync.
#
# Record boundaries are unknown behind a hole, so receipts are found by searching for a random tag.
# The tag never leaves the database, which keeps a client's value from passing as a receipt.
# Releases that do not know receipts never read their key.

TAG_BYTES = 8

_FIELDS = struct.Struct(f">{TAG_BYTES}sQQ")  # tag, writes to the log, writes to the stable state
_CHECKSUM = struct.Struct(">I")


def tag_of(receipt: bytes | None) -> bytes:
    """Return the tag of a database's last receipt, or a new tag if it has none."""
    return receipt[:TAG_BYTES] if receipt else os.urandom(TAG_BYTES)


def encode_receipt(tag: bytes, counts: tuple[int, int]) -> bytes:
    """Return a receipt which states that the writes up to these counts are durable."""
    fields = _FIELDS.pack(tag, *counts)
    return fields + _CHECKSUM.pack(zlib.crc32(fields))


def find_receipts(content: bytes, tag: bytes) -> Iterator[tuple[int, int]]:
    """Yield the write counts of each intact receipt in a possibly damaged write-ahead log."""
    position = content.find(tag)
    while 0 <= position <= len(content) - _FIELDS.size:
        _, log, stable = _FIELDS.unpack_from(content, position)
        if content.startswith(encode_receipt(tag, (log, stable)), position):
            yield log, stable
        position = content.find(tag, position + 1)


# --------------------------------------------------------------------- kernel sync
# Syncs a file asynchronously through Linux AIO, without a thread.
#
# A Python thread needs the GIL to start a sync and again to report it, and with a busy event loop
# that wait took longer than the disk. Since Linux 4.18, ``io_submit(2)`` can sync a file in the
# background and signal an eventfd, which the event loop polls like a socket.

# io_setup, io_destroy, io_getevents, io_submit. The C library has no wrappers for them.
_SYSCALLS = {"x86_64": (206, 207, 208, 209), "aarch64": (0, 1, 4, 2)}
_FDSYNC = 3  # IOCB_CMD_FDSYNC
_WITH_EVENT = 1  # IOCB_FLAG_RESFD


class _Request(ctypes.Structure):
    """``struct iocb`` of ``linux/aio_abi.h``."""

    _fields_ = (
        ("data", ctypes.c_uint64),
        ("key", ctypes.c_uint32),
        ("rw_flags", ctypes.c_uint32),
        ("opcode", ctypes.c_uint16),
        ("priority", ctypes.c_int16),
        ("file", ctypes.c_uint32),
        ("buffer", ctypes.c_uint64),
        ("size_bytes", ctypes.c_uint64),
        ("offset", ctypes.c_int64),
        ("reserved", ctypes.c_uint64),
        ("flags", ctypes.c_uint32),
        ("event_file", ctypes.c_uint32),
    )


class _Event(ctypes.Structure):
    """``struct io_event`` of ``linux/aio_abi.h``."""

    _fields_ = (
        ("data", ctypes.c_uint64),
        ("request", ctypes.c_uint64),
        ("result", ctypes.c_int64),
        ("result2", ctypes.c_int64),
    )


class KernelSync:
    """Syncs one file at a time. Raises OSError if AIO is unsupported or not permitted."""

    def __init__(self) -> None:
        if sys.platform != "linux" or platform.machine() not in _SYSCALLS:
            raise OSError("AIO is not supported on this platform")
        setup, destroy, get, submit = _SYSCALLS[platform.machine()]
        # PyDLL keeps the GIL: these calls take 1 µs, and reacquiring it may take much longer.
        syscall = ctypes.PyDLL(None, use_errno=True).syscall
        syscall.restype = ctypes.c_long
        context, one = ctypes.c_ulong(0), ctypes.c_long.from_param(1)
        _check_result(syscall(setup, one, ctypes.byref(context)))
        self.event_file = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._request = _Request(opcode=_FDSYNC, flags=_WITH_EVENT, event_file=self.event_file)
        self._requests = ctypes.pointer(self._request)
        self._event = _Event()
        # The arguments are the same for every sync, so ctypes converts them only once.
        handle = ctypes.c_ulong.from_param(context.value)
        self._submit = partial(syscall, submit, handle, one, ctypes.byref(self._requests))
        self._get_event = partial(syscall, get, handle, one, one, ctypes.byref(self._event), None)
        self._destroy = partial(syscall, destroy, handle)

    def begin(self, file: int) -> None:
        """Start syncing the file. ``event_file`` becomes readable when the sync has finished."""
        self._request.file = file
        _check_result(self._submit())

    def end(self) -> None:
        """Collect the result of the finished sync. Raises OSError if it failed."""
        os.eventfd_read(self.event_file)
        _check_result(self._get_event())
        if self._event.result < 0:
            number = -self._event.result
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        """Wait for any running sync and release the AIO context."""
        _check_result(self._destroy())
        os.close(self.event_file)


def _check_result(result: int) -> None:
    """Raise OSError if this result of a system call means that it failed."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
