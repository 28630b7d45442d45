"""One generation of the state machine's data: a RocksDB database without a WAL.

After a crash it holds the writes up to its last flush, each one atomically, and the Raft log
replays the rest. It has one column family, so a flush covers the data and the applied index
together.
"""

from __future__ import annotations

from _thread import RLock  # a native lock, which gevent does not replace
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakSet

from rocksdict import Cache, ReadOptions, WriteBatch

from anchor.conventions.protocols import SHARED_VALUES_PROTOCOL
from anchor.fsm.bodies import (
    BODY_PREFIX,
    MIN_SEPARATED_BYTES,
    STUB_FORMAT,
    body_key,
    decode_stub,
    encode_stub,
    is_large,
)
from anchor.fsm.encoding.records import (
    APPLIED_KEY,
    CONFIGURATION_KEY,
    HISTORY_PREFIX,
    KEY_PREFIX,
    TOMBSTONE_PREFIX,
)
from anchor.fsm.store import ChangesWithGaps
from anchor.fsm.transaction import prefix_end
from anchor.storage import rocks
from anchor.storage.errors import StorageError, translate
from anchor.storage.state import blobs, separation
from anchor.storage.state.checkpoint import make_checkpoint
from anchor.storage.state.empty_ranges import EmptyRanges
from anchor.storage.state.history_cache import HistoryCache, open_iterator, upper_bound
from anchor.storage.state.separation import AFTER_BODIES, LargeRecords, RecordCache, is_stub
from anchor.system.cgroup_limits import memory_bytes
from anchor.system.failpoints import point

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from pathlib import Path

    from rocksdict import Rdict

    from anchor.storage.hard_links import TableLinker


class RocksState:
    """The ``fsm.StateStore`` on disk.

    Non-blocking (µs): ``get``, ``write``. Blocking, GIL released, for a native thread: ``flush``,
    ``checkpoint``, ``compact``, ``close``.
    """

    def __init__(self, path: Path, *, create: bool = False, read_only: bool = False) -> None:
        self.path = path
        self._cache = StateCache()
        self._rocks = rocks.open_state(path, self._cache.cache, create=create, read_only=read_only)
        self._open_blob_files(read_only=read_only)
        self._cache.resize(self._records_to_cache())
        self._write_options = rocks.without_wal()
        self._write_lock = RLock()  # orders ``write``, ``write_again`` and the empty ranges
        self._empty_ranges = EmptyRanges()
        self._live_limit: tuple[int, int] | None = None  # live and written bytes before relocating
        self.buffer_bytes = rocks.sizes_on(path.parent).state_buffer_bytes
        self.written_bytes = self._flushed_bytes = 0  # since it was opened
        self.merge_policy = blobs.MergePolicy(self.buffer_bytes)
        self.large_records = LargeRecords()
        self.record_cache = RecordCache(self._cache.bytes_for_large_records)
        self.on_write: Callable[[Mapping[bytes, bytes | None]], None] = lambda _changes: None
        self.history_cache = HistoryCache()
        # The open point-in-time views.
        self.views: WeakSet[object] = WeakSet()
        self.has_stubs = self._get_stored(BODY_PREFIX) is not None

    def _open_blob_files(self, *, read_only: bool) -> None:
        """Check the blob files, and write new ones if the protocol allows. Closes on failure."""
        self._may_separate = False
        self._blob_compression = blobs.BlobCompression()
        try:
            blobs.check_files(self.blob_files)
            if not read_only and separation.allows_separation(self._get_stored(CONFIGURATION_KEY)):
                self._start_separating()
        except StorageError:
            with suppress(StorageError):
                self.close()
            raise

    def _start_separating(self) -> None:
        """Split large records and write blob files from now on. The first call blocks briefly."""
        if not self._may_separate:
            blobs.enable(self._rocks, self.path)
            self._may_separate = True

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None. Raises CorruptionError if it is damaged."""
        record = self._get_stored(key)
        if self.has_stubs and record and is_stub(key, record):
            return self._whole(key, record)
        return record

    def peek(self, key: bytes) -> bytes | None:
        """Like ``get``, but return a Stub for a record that has a body."""
        record = self._get_stored(key)
        if self.has_stubs and record and is_stub(key, record):
            return self._peeked(key, record)
        return record

    def _whole(self, key: bytes, stub: bytes) -> bytes:
        return self.record_cache.read(key, stub, self._get_stored, self.path)

    def _peeked(self, key: bytes, stub: bytes) -> bytes:
        if stub[0] == STUB_FORMAT:
            return decode_stub(stub)
        return separation.whole_record(key, stub, self._get_stored, self.path)

    def _get_stored(self, key: bytes) -> bytes | None:
        try:
            record: bytes | None = self._rocks.get(key)
        except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
            raise translate(error, self.path) from None
        return record

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the records at these keys, for two thirds of the cost of separate gets."""
        return self._read_many(keys, self._whole)

    def peek_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the ``peek`` of each key."""
        return self._read_many(keys, self._peeked)

    def _read_many(
        self, keys: list[bytes], read_stub: Callable[[bytes, bytes], bytes]
    ) -> list[bytes | None]:
        # MultiGet takes half as long again for a single key.
        records = [self._get_stored(keys[0])] if len(keys) == 1 else self._get_many_stored(keys)
        if self.has_stubs:
            for position, record in enumerate(records):
                if record and record[0] >= STUB_FORMAT and is_stub(keys[position], record):
                    records[position] = read_stub(keys[position], record)
        return records

    def _get_many_stored(self, keys: list[bytes]) -> list[bytes | None]:
        try:
            records: list[bytes | None] = self._rocks.get(keys)  # type: ignore[arg-type,assignment]
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None
        return records

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Apply the changes atomically. They are not durable before the next ``flush``.

        The caller deletes the bodies of the records that it replaces (:mod:`anchor.fsm.bodies`).
        """
        batch = WriteBatch(raw_mode=True)
        put, delete = batch.put, batch.delete
        self.large_records.discard(changes)
        large_changes: list[tuple[bytes, bytes]] = []
        for key, record in changes.items():
            if record is None:
                delete(key)
            elif len(record) < MIN_SEPARATED_BYTES:
                put(key, record)
            else:
                large_changes.append((key, record))
        if separation.allows_separation(changes.get(CONFIGURATION_KEY)):
            self._start_separating()
        has_new_stubs = bool(large_changes) and self._put_large(large_changes, batch)
        if isinstance(changes, ChangesWithGaps):
            # Without these, one step of an iterator reads all deleted values, and holds the GIL.
            for start, end in changes.gaps:
                batch.delete_range(start, end)
        self.written_bytes += batch.size_in_bytes()
        point("apply.before")
        try:
            with self._write_lock:
                self._empty_ranges.note_write(changes)
                self._rocks.write(batch, self._write_options)
        except Exception as error:  # noqa: BLE001 - as above
            raise translate(error, self.path) from None
        self.has_stubs |= has_new_stubs
        self.on_write(changes)
        point("apply.after")

    def _put_large(self, changes: list[tuple[bytes, bytes]], batch: WriteBatch) -> bool:
        """Add large records to the batch, and return whether any of them was split."""
        has_stubs = False
        # The batch is one buffer that is copied whenever it grows, so the largest record goes last.
        for key, record in sorted(changes, key=lambda change: len(change[1])):
            self.large_records.add(key, record)
            if not self._may_separate or not is_large(key, record):
                batch.put(key, record)
                continue
            if not has_stubs and not self.has_stubs:
                batch.put(BODY_PREFIX, b"")
            has_stubs = True
            batch.put(key, encode_stub(record))
            batch.put(body_key(key, record), record)
        return has_stubs

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        if prefix[:1] == KEY_PREFIX:
            items = self._iterate_keys(prefix, max(prefix, start))
        else:
            iterator = open_iterator(self._rocks, ReadOptions(), upper_bound(prefix))
            if prefix == HISTORY_PREFIX:
                stored = partial(rocks.iterate, iterator, self.path)
                return self.history_cache.iterate(stored, self._get_stored(APPLIED_KEY), start)
            start = max(start, AFTER_BODIES) if self.has_stubs else start
            items = rocks.iterate(iterator, self.path, prefix, start)
        if not self.has_stubs or prefix[:1] not in (b"", KEY_PREFIX):
            return items
        bodies = separation.PinnedBodies(self._rocks, self.path, ReadOptions())
        return separation.with_bodies(items, bodies.get, self.path, self.record_cache.read)

    def _iterate_keys(self, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        # Without a bound, RocksDB would step over all deleted keys that follow the prefix.
        end = prefix_end(prefix)
        with self._write_lock:
            iterator = open_iterator(self._rocks, ReadOptions(), end)
            self._empty_ranges.seek(iterator, start)
        return rocks.iterate(iterator, self.path, prefix, None, end)

    def scan(self, start: bytes, *, keys_only: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield all keys from ``start`` on with their records, without caching them."""
        if not self.has_stubs:
            return rocks.scan(self._rocks, self.path, start)
        items = rocks.scan(self._rocks, self.path, max(start, AFTER_BODIES))
        if keys_only:
            return separation.with_headers(items)
        return separation.with_bodies(items, self._get_stored, self.path)

    def flush(self) -> None:
        """Make all writes so far durable."""
        point("flush.before")
        written_bytes = self.written_bytes
        rocks.flush(self._rocks, self.path)
        self._flushed_bytes = written_bytes
        point("flush.after")
        self._cache.resize(self._records_to_cache())

    def checkpoint(self, path: Path, linker: TableLinker) -> None:
        """Create ``path`` as a hard-linked copy of all flushed data."""
        make_checkpoint(self.path, path, linker)

    def backlog(self) -> float:
        """Return :func:`rocks.state_backlog`. Raises the error of a failed flush. Non-blocking."""
        backlog = rocks.state_backlog(self._rocks, self.buffer_bytes)
        if backlog >= 1:
            rocks.check_writable(self._rocks, self.path)
        return backlog

    def table_bytes(self) -> int:
        """Return the disk space used by the tables and blob files. Non-blocking."""
        return rocks.data_bytes(self._rocks)

    def blob_bytes(self) -> int:
        """Return the disk space used by the blob files. Non-blocking."""
        return rocks.measure(self._rocks, "live-blob-file-size")

    def garbage_bytes(self) -> int:
        """Return how much of the blob files is known to be garbage. Non-blocking."""
        return rocks.measure(self._rocks, "live-blob-file-garbage-size")

    def blob_files(self) -> list[blobs.BlobFile]:
        """Return the blob files in use. Takes a few µs per file."""
        return blobs.live_files(self._rocks, self.path)

    def compaction_bytes(self) -> int:
        """Return the bytes that running compactions have written. Non-blocking."""
        return rocks.compaction_bytes(self.path, [self._rocks])

    def live_bytes(self) -> int:
        """Estimate the data size without overwritten and deleted values. Non-blocking.

        Deletions count only after they are compacted.
        """
        live_bytes = rocks.measure(self._rocks, "estimate-live-data-size") + self.memtable_bytes()
        if limit := self._live_limit:  # RocksDB counts relocated records twice for a while.
            return min(live_bytes, limit[0] + self.written_bytes - limit[1])
        return live_bytes

    def memtable_bytes(self) -> int:
        """Return the size of the writes that are not in a table yet. Non-blocking."""
        # RocksDB reports the memory of its memtables, which grows by 1 MiB for the first few bytes.
        return min(
            rocks.measure(self._rocks, "cur-size-all-mem-tables"),
            self.written_bytes - self._flushed_bytes,
        )

    def compression_ratio(self) -> float:
        """Return the stored size of the records as a fraction of their size. Non-blocking."""
        in_tables = rocks.table_sizes(self._rocks)
        in_blob_files = self._blob_compression.sizes(self._rocks, self.path)
        stored_bytes, raw_bytes = map(sum, zip(in_tables, in_blob_files, strict=True))
        return min(1.0, stored_bytes / raw_bytes) if raw_bytes else 1.0

    def key_count(self) -> int:
        """Estimate the number of records, too high while keys are overwritten. Non-blocking."""
        return rocks.measure(self._rocks, "estimate-num-keys")

    def _records_to_cache(self) -> int:
        """Return ``key_count`` without the tables that hold nothing but history."""
        records = total = self.key_count()
        tables = self._rocks.live_files()
        for table in tables:
            if table["start_key"] >= TOMBSTONE_PREFIX and table["end_key"][:1] <= HISTORY_PREFIX:
                # Like RocksDB, assume the average for a table whose statistics it has not loaded.
                entries = table["num_entries"] or total // len(tables)
                records -= entries - 2 * table["num_deletions"]
        return min(records, total)

    def is_within(self, size_bytes: int) -> bool:
        """Return whether all records total at most ``size_bytes``. Blocks while it scans."""
        return rocks.is_within(self._rocks, self.path, size_bytes)

    def end_of_slice(self, start: bytes | None, slice_bytes: int) -> bytes | None:
        """Return the end key of a slice of this size from ``start``; None for the last slice."""
        return rocks.end_of_slice(self._rocks, start, slice_bytes)

    def small_table_range(self) -> tuple[bytes, bytes] | None:
        """Return a key range whose small tables ``rewrite`` should merge, or None. Non-blocking."""
        return rocks.small_table_range(self._rocks, rocks.sizes_on(self.path.parent))

    def compact(self, start: bytes | None = None, end: bytes | None = None) -> bool:
        """Reclaim the dead data in the key range; return False if the disk is too full for that.

        Blocking, GIL released. Other failures raise StorageError.
        """
        return rocks.compact(self._rocks, self._rocks, self.path, (start, end))

    def rewrite(self, start: bytes | None = None, end: bytes | None = None) -> bool:
        """Like ``compact``, but leave none of the range's tables."""
        return rocks.compact(self._rocks, self._rocks, self.path, (start, end), rewrite=True)

    def compact_references(self) -> bool:
        """Drop the references to deleted bodies, and with them the blob files that are dead.

        RocksDB would not do that for a long time, because references are tiny. See ``compact``.
        """
        return not self.blob_bytes() or self.compact(BODY_PREFIX, AFTER_BODIES)

    @contextmanager
    def limiting_live_bytes(self) -> Iterator[None]:
        """Keep ``write_again`` from raising ``live_bytes`` within the block."""
        written_bytes = self.written_bytes
        self._live_limit = self.live_bytes(), written_bytes
        try:
            yield
        finally:
            self._live_limit = None

    def write_again(self, record: blobs.BlobRecord) -> int:
        """Write the key's current record unless it is evidently another; return its size."""
        with self._write_lock:
            current = self._get_stored(record.key)
            if current is None or len(current) != record.value_bytes:
                return 0
            try:
                self._rocks.put(record.key, current, self._write_options)
            except Exception as error:  # noqa: BLE001 - as above
                raise translate(error, self.path) from None
        return len(current)

    def has_stopped_compacting(self) -> bool:
        """Return whether RocksDB has silently stopped compacting. Non-blocking.

        That happens after a compaction runs out of space. RocksDB resumes once the free space
        exceeds that compaction's input, or when it is reopened.
        """
        if not rocks.measure(self._rocks, "background-errors"):
            return False
        # The error count persists after it resumes, but a full compaction leaves one lower level.
        levels = {table["level"] for table in self._rocks.live_files()}
        return len(levels) > 1 or 0 in levels

    def reopen(self) -> None:
        """Reopen the database. It must have no ``views`` and no concurrent users.

        Blocks for a few ms, or for a second if compactions have just stopped.
        """
        self.flush()  # there is no WAL
        self.close()
        self._rocks = rocks.open_state(self.path, self._cache.cache)
        self._open_blob_files(read_only=False)

    def family(self) -> Rdict:
        """Return the column family, for reading. It must not outlive the state."""
        return self._rocks

    def close(self) -> None:
        """Flush and close. No other call may follow."""
        handles = [self._rocks]
        del self._rocks
        rocks.close(self.path, handles)


_MEBIBYTE = 1 << 20
_MIN_BYTES = 64 * _MEBIBYTE
_MAX_BYTES = 1024 * _MEBIBYTE
_MEMORY_SHARE = 384  # The machine may run other programs, and its page cache holds the tables too.
_RECORD_BYTES = 128
"""Cache space per small record: about 60 bytes, plus the third that cannot always be filled."""


class StateCache:
    """RocksDB's block cache for a state, sized by the machine's memory and the number of records.

    The cache matters for small records, where a miss verifies and decompresses a whole block. A
    large record has its own block and is read almost as fast from the page cache, whose memory the
    kernel can reclaim. A few hundred large records would fill this cache, so their size does not
    count. Neither does the history, whose millions of records are rarely read twice.

    The cached blocks are uncompressed.
    """

    def __init__(self) -> None:
        self._limit_bytes = _limit_bytes()
        self._base_bytes = max(memory_bytes() // _MEMORY_SHARE, _MIN_BYTES)
        # A clock cache records a hit in the entry itself, whereas an LRU cache touches three
        # entries. Without an estimate of the block size, its table grows on demand instead of
        # taking 16 MiB at once.
        self.cache = Cache.new_hyper_clock_cache(self._limit_bytes, 0)
        self.resize(0)

    def resize(self, records: int) -> None:
        """Resize the cache for this many records.

        Non-blocking; excess blocks are evicted gradually.
        """
        wanted = max(records * _RECORD_BYTES, self._base_bytes)
        self.cache.set_capacity(min(wanted, self._limit_bytes))

    def bytes_for_large_records(self) -> int:
        """Return what the blocks leave of the cache's base size, but at least a quarter of that."""
        base_bytes = min(self._base_bytes, self._limit_bytes)
        return max(base_bytes - self.cache.get_usage(), base_bytes // 4)


def _limit_bytes() -> int:
    """Return a sixteenth of the available memory, but between 16 MiB and 1 GiB."""
    return min(max(memory_bytes() // 16, 16 * _MEBIBYTE), _MAX_BYTES)


MAX_UNFLUSHED_BYTES = 32 << 20


class BulkState(RocksState):
    """A new state that a restore fills, in bounded memory.

    Waits for the disk while it is written, so ``write`` blocks.

    RocksDB's write stalls are off, because a node applies its own back pressure. Memtables would
    otherwise pile up whenever the input is faster than the disk.
    """

    def __init__(self, path: Path, protocol_version: int = 0) -> None:
        super().__init__(path, create=True)
        # The configuration is written after the keys.
        if protocol_version >= SHARED_VALUES_PROTOCOL:
            self._start_separating()

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        super().write(changes)
        if rocks.measure(self._rocks, "cur-size-all-mem-tables") > MAX_UNFLUSHED_BYTES:
            rocks.flush(self._rocks, self.path)  # ``self.flush`` would also enlarge the cache
