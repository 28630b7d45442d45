"""RocksDB options, and helpers around the binding.

The binding holds the GIL in ``write``, ``get`` and ``create_checkpoint``, and releases it in
``flush_wal``, ``flush``, ``compact_range`` and ``close``. A write is therefore never synchronous.
It goes to the page cache (a few µs, non-blocking), and is made durable by ``flush_wal`` in a native
thread or by the kernel (:mod:`anchor.storage.log.kernel_sync`). Checkpoints bypass the binding
(:mod:`anchor.storage.state.checkpoint`).

For the same reason RocksDB must never stall a write until a flush or compaction has finished: that
would freeze the whole process. Its stall thresholds are out of reach, and the caller keeps the
memtables bounded instead, by writing less while the backlog (:func:`state_backlog`) is high.

The binding's RocksDB is built without ``sync_file_range``, so ``bytes_per_sync`` has no effect.
Each table reaches the disk in one burst, and a sync of the log can wait behind it.
"""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import chain, compress, count, groupby, islice
from time import perf_counter
from typing import TYPE_CHECKING, Any, NamedTuple

from rocksdict import (
    AccessType,
    BlockBasedOptions,
    BottommostLevelCompaction,
    Cache,
    CompactOptions,
    DataBlockIndexType,
    DBCompressionType,
    DBRecoveryMode,
    Env,
    Options,
    Rdict,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)

from anchor.fsm import prefix_end
from anchor.storage.disk_space import is_large, is_small
from anchor.storage.errors import DiskFullError, translate
from anchor.storage.rocksdb_files import DATA_SUFFIXES
from anchor.storage.rocksdb_files.framing import check_kinds
from anchor.storage.rocksdb_files.manifest import replayed_files
from anchor.system.file_status import exists

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from rocksdict import RdictIter

_MEBIBYTE = 1 << 20


class Sizes(NamedTuple):
    """Memtable, table and compaction sizes. They bound the temporary disk space in use.

    A flush of both memtables must fit into the reserve (:mod:`anchor.storage.disk_space`).
    """

    state_buffer_bytes: int
    log_buffer_bytes: int
    level_zero_tables: int  # this many level-0 tables trigger a compaction
    log_level_zero_tables: int  # likewise in the log
    log_postponed_tables: int  # with fewer level-0 tables, reclaiming dropped entries can wait
    level_bytes: int  # target size of level 1
    table_bytes: int
    max_compaction_bytes: int  # soft limit on the input of one state compaction
    # The size range of one manual compaction that frees space; at least one table.
    slice_bytes: int
    min_slice_bytes: int


ORDINARY = Sizes(
    state_buffer_bytes=8 * _MEBIBYTE,
    log_buffer_bytes=4 * _MEBIBYTE,
    level_zero_tables=8,
    # More than the log has between two snapshots, so most entries are dropped before any rewrite.
    log_level_zero_tables=24,
    log_postponed_tables=0,
    level_bytes=32 * _MEBIBYTE,
    table_bytes=16 * _MEBIBYTE,
    max_compaction_bytes=64 * _MEBIBYTE,
    slice_bytes=32 * _MEBIBYTE,
    min_slice_bytes=16 * _MEBIBYTE,
)
SMALL = Sizes(
    state_buffer_bytes=2 * _MEBIBYTE,
    log_buffer_bytes=2 * _MEBIBYTE,
    level_zero_tables=2,
    log_level_zero_tables=4,
    log_postponed_tables=0,
    level_bytes=4 * _MEBIBYTE,
    table_bytes=2 * _MEBIBYTE,
    max_compaction_bytes=8 * _MEBIBYTE,
    slice_bytes=8 * _MEBIBYTE,
    min_slice_bytes=4 * _MEBIBYTE,
)
"""For small disks.

Writing a 40 MiB state needs up to 20 MiB extra instead of 30, and freeing deleted data needs 8 MiB
instead of a second copy.
"""
LARGE = ORDINARY._replace(
    state_buffer_bytes=16 * _MEBIBYTE,
    # Its table must fit into the ballast, for a node to start on a full disk.
    log_buffer_bytes=12 * _MEBIBYTE,
    log_level_zero_tables=28,
    log_postponed_tables=18,
)
"""For large disks with enough memory.

The log takes a sixth less CPU time for entries from 20 KB on. A buffer of 32 MiB saves no more.

Freeing the space of dropped entries rewrites those that remain. While entries are dropped every few
seconds, ``log_postponed_tables`` therefore frees them only about every 256 MiB. A compaction of the
history and low disk space free them at once. A half-random value then costs the log 1.6 times its
size: once in the write-ahead log, and once compressed in a table.
"""
# Measured: the peak temporary space of a slice compaction, as a multiple of the slice.
SLICE_SPACE_FACTOR = 1.5

# The fraction of tombstones that triggers a table's compaction. Pure deletions give less than half,
# as each also adds a history record; a queue of put and deleted jobs gives a quarter.
TOMBSTONE_RATIO = 0.2

MIN_MERGED_TABLES = 8  # Fewer adjacent small tables are left alone.

# A backlog of 1 is this many full memtables that wait for a flush, or this many level-0 tables.
BACKLOG_MEMTABLES = 2
BACKLOG_LEVEL_ZERO_TABLES = 20
_UNREACHABLE_COUNT = 1 << 20

_MEMTABLE_FILTER_BYTES = 160 << 10  # allocated with the memtable, even for an empty state

# One system call reads several blocks. More gains nothing, and a seek reads this from each level.
_SCAN_READAHEAD_BYTES = 16 << 10

LOG_FAMILY = "log"
STABLE_FAMILY = "stable"


def sizes_on(directory: Path) -> Sizes:
    """Return the sizes that suit the disk of this directory and the memory."""
    if is_small(directory):
        return SMALL
    return LARGE if is_large(directory) else ORDINARY


def _database_options() -> Options:
    """Return the options of both databases: strict checks, few resources and little logging."""
    options = Options(raw_mode=True)
    options.set_paranoid_checks(True)
    # The default, point in time, silently drops acknowledged writes after a flipped bit.
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_is_fd_close_on_exec(True)
    options.set_max_background_jobs(2)
    # The threads are shared by the process. A flush of the log must not wait for one of the state.
    Env().set_high_priority_background_threads(2)
    # Otherwise the caller that drops the last iterator over obsolete tables deletes their files.
    options.set_avoid_unnecessary_blocking_io(True)
    options.set_max_open_files(256)
    # RocksDB opens at most 16 tables at first, and would use 16 threads for that.
    options.set_max_file_opening_threads(1)
    options.set_keep_log_file_num(2)
    options.set_max_log_file_size(_MEBIBYTE)
    options.set_max_manifest_file_size(4 * _MEBIBYTE)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    return options


def _log_tables(cache: Cache) -> BlockBasedOptions:
    """Return table options for the log, which is read sequentially if at all."""
    tables = BlockBasedOptions()
    tables.set_block_cache(cache)
    tables.set_block_size(16 << 10)
    tables.set_format_version(5)
    return tables


def _state_tables(cache: Cache) -> BlockBasedOptions:
    """Return table options for the state, tuned for point lookups.

    Filters and indexes stay in memory outside the block cache: 10 bits per key, and under 1% of the
    data. In the cache, data evicted them, and finding them took a third of a lookup's time.
    """
    tables = BlockBasedOptions()
    tables.set_block_cache(cache)
    tables.set_block_size(4 << 10)
    tables.set_format_version(5)
    # A lookup decodes keys linearly within a restart interval, and a hash index picks the interval.
    # Its cost is dominated by CPU cache misses.
    tables.set_block_restart_interval(4)
    tables.set_data_block_index_type(DataBlockIndexType.binary_and_hash())
    tables.set_data_block_hash_ratio(0.75)
    tables.set_index_block_restart_interval(16)
    tables.set_bloom_filter(10, False)
    return tables


def _configure_memtables(options: Options, *, size_bytes: int) -> None:
    """Set the size of a memtable, and turn write stalls off."""
    options.set_write_buffer_size(size_bytes)
    options.set_max_write_buffer_number(_UNREACHABLE_COUNT)
    options.set_level_zero_slowdown_writes_trigger(_UNREACHABLE_COUNT)
    options.set_level_zero_stop_writes_trigger(_UNREACHABLE_COUNT)
    options.set_soft_pending_compaction_bytes_limit(0)
    options.set_hard_pending_compaction_bytes_limit(0)


def _configure_levels(options: Options, sizes: Sizes) -> None:
    """Configure levels so that each compaction rewrites only a few tables.

    Ten million small records compress into one table of the default size. With the defaults, every
    fourth flush rewrote all of them and left none in the cache.
    """
    options.set_level_zero_file_num_compaction_trigger(sizes.level_zero_tables)
    options.set_max_bytes_for_level_base(sizes.level_bytes)
    options.set_target_file_size_base(sizes.table_bytes)
    # Otherwise a few scattered deletions rewrite most of the state in one compaction.
    options.set_max_compaction_bytes(sizes.max_compaction_bytes)
    # Compact tables with many tombstones promptly. A listing must skip them and blocks the node
    # meanwhile: 0.6 s after a million jobs have passed through a queue.
    options.add_compact_on_deletion_collector_factory(0, 0, TOMBSTONE_RATIO)


def open_raft(path: Path, *, create: bool = False, read_only: bool = False) -> Rdict:
    """Open ``raft.db`` with its two column families. Blocking: replays the WAL."""
    cache, sizes = Cache(2 * _MEBIBYTE), sizes_on(path.parent)
    families = {}
    for name, size_bytes in (
        ("default", _MEBIBYTE // 4),
        (STABLE_FAMILY, _MEBIBYTE // 4),
        (LOG_FAMILY, 64 * _MEBIBYTE),  # not reached: the size of the WAL starts the flush
    ):
        families[name] = family = Options(raw_mode=True)
        _configure_memtables(family, size_bytes=size_bytes)
        family.set_block_based_table_factory(_log_tables(cache))
        # Compressing costs less than the kernel's work on the bytes that it saves.
        family.set_compression_type(DBCompressionType.lz4())
        # Small, because every compaction rewrites the log's newest table: the write count
        # (anchor.storage.log.sync_receipts) sorts after all entries.
        family.set_target_file_size_base(8 * _MEBIBYTE)
    families[LOG_FAMILY].set_level_zero_file_num_compaction_trigger(sizes.log_level_zero_tables)
    options = _database_options()
    options.create_if_missing(create)
    options.create_missing_column_families(create)
    # Both families are flushed together, so that no table is ahead of a log that others need,
    # and a log that is missing is noticed (anchor.storage.rocksdb_files).
    # The limit on the WAL does that. An atomic flush would too, but it syncs the directory while it
    # holds the database's mutex, for which other calls then wait with the GIL held.
    options.set_max_total_wal_size(sizes.log_buffer_bytes)
    return _open(path, options, families, read_only=read_only)


def has_raft_families(path: Path) -> bool:
    """Whether ``raft.db`` has its two column families. Blocking; changes nothing."""
    try:
        return {LOG_FAMILY, STABLE_FAMILY} <= set(Rdict.list_cf(str(path)))
    except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
        raise translate(error, path) from None


def open_state(path: Path, cache: Cache, *, create: bool = False, read_only: bool = False) -> Rdict:
    """Open a generation of the state. Blocking."""
    options, sizes = _database_options(), sizes_on(path.parent)
    options.create_if_missing(create)
    # Each snapshot parses it in Python, in at most 30 ms (anchor.storage.state.checkpoint).
    options.set_max_manifest_file_size(_MEBIBYTE // 8)
    _configure_memtables(options, size_bytes=sizes.state_buffer_bytes)
    _configure_levels(options, sizes)
    options.set_block_based_table_factory(_state_tables(cache))
    # Each write first looks up its key, which usually is not in the memtable. A filter finds that
    # out in a third of the time.
    filter_ratio = min(0.02, _MEMTABLE_FILTER_BYTES / sizes.state_buffer_bytes)
    options.set_memtable_prefix_bloom_ratio(filter_ratio)
    options.set_memtable_whole_key_filtering(True)
    options.set_compression_type(DBCompressionType.lz4())
    # Without explicit options, the binding derives those of an existing family from the stored
    # ones, with a smaller cache and no filter.
    return _open(path, options, {"default": options}, read_only=read_only)


def _open(path: Path, options: Options, families: dict[str, Options], *, read_only: bool) -> Rdict:
    access = AccessType.read_only(False) if read_only else AccessType.read_write()
    if exists(path / "CURRENT"):
        for file in replayed_files(path):
            check_kinds(file)
    try:
        return Rdict(str(path), options, column_families=families, access_type=access)
    except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
        raise translate(error, path) from None


def measure(family: Rdict, *properties: str) -> int:
    """Return the sum of these integer RocksDB properties. Non-blocking: a few µs."""
    return sum(family.property_int_value(f"rocksdb.{name}") or 0 for name in properties)


def state_backlog(family: Rdict, buffer_bytes: int) -> float:
    """Return how far flushes and compactions are behind; from 1 on, writers should slow down.

    The active memtable does not count, because only another write starts its flush. Non-blocking.
    """
    active_bytes = measure(family, "cur-size-active-mem-table")
    waiting_bytes = measure(family, "cur-size-all-mem-tables") - active_bytes
    memtables = _count_memtables(waiting_bytes, buffer_bytes, ORDINARY.state_buffer_bytes)
    return _backlog(memtables, measure(family, "num-files-at-level0"))


def log_backlog(entries: Rdict, stable: Rdict, sizes: Sizes) -> float:
    """Return the same for ``raft.db``, whose active memtable grows while a flush runs.

    Level-0 tables count only once their compaction is due. Non-blocking.
    """
    is_flushing = any(measure(family, "num-immutable-mem-table") for family in (entries, stable))
    waiting_bytes = measure(entries, "cur-size-active-mem-table") if is_flushing else 0
    tables = measure(entries, "num-files-at-level0") - sizes.log_level_zero_tables
    memtables = _count_memtables(waiting_bytes, sizes.log_buffer_bytes, ORDINARY.log_buffer_bytes)
    return _backlog(memtables, tables)


def _count_memtables(waiting_bytes: int, buffer_bytes: int, ordinary_bytes: int) -> float:
    """Return how many memtables these bytes count as.

    Only the first can be larger than an ordinary one. A larger buffer thus adds to the memory that
    a slow disk can tie up, instead of multiplying it.
    """
    unit_bytes = min(buffer_bytes, ordinary_bytes)
    return max(0, waiting_bytes - (buffer_bytes - unit_bytes)) / unit_bytes


def _backlog(memtables: float, level_zero_tables: int) -> float:
    return max(memtables / BACKLOG_MEMTABLES, level_zero_tables / BACKLOG_LEVEL_ZERO_TABLES)


def flush(family: Rdict, path: Path) -> None:
    """Write the memtables of a column family to a table. Blocking, GIL released."""
    try:
        family.flush()
    except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
        raise translate(error, path) from None


def compact(
    database: Rdict,
    family: Rdict,
    path: Path,
    key_range: tuple[bytes | None, bytes | None] = (None, None),
    *,
    rewrite: bool = False,
) -> bool:
    """Compact a key range; return False if the disk is too full. Blocking, GIL released.

    An ordinary compaction may only move a table, or skip it in the last level, with its dead data.
    With ``rewrite``, every table in the range is replaced. Other failures raise StorageError.
    """
    options = CompactOptions()
    if rewrite:
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
    # The binding discards the result. RocksDB counts each failure, though, and rejects writes after
    # all but a lack of space. While it rejects writes, it skips compactions without counting them.
    errors = measure(database, "background-errors")
    try:
        check_writable(database, path)
        family.compact_range(*key_range, options)
        check_writable(database, path)
    except DiskFullError:
        return False
    except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
        raise translate(error, path) from None
    return measure(database, "background-errors") == errors


def live_tables(family: Rdict, path: Path) -> set[Path]:
    """Return the tables that the database uses, in all its families. Takes a few µs per table."""
    return {path / table["name"].lstrip("/") for table in family.live_files()}


def check_writable(database: Rdict, path: Path) -> None:
    """Raise the StorageError of a failed flush or compaction, if RocksDB accepts no more writes.

    RocksDB reports it only to a writer, and a caller that waits for the backlog writes nothing.
    ``database`` must be the default column family, which counts the errors of all families.
    """
    if measure(database, "background-errors"):
        try:
            database.write(WriteBatch(raw_mode=True), without_wal())
        except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
            raise translate(error, path) from None


def data_bytes(family: Rdict) -> int:
    """Return the size of the live tables and blob files. Non-blocking."""
    return measure(family, "live-sst-files-size", "live-blob-file-size")


def table_sizes(family: Rdict) -> tuple[int, int]:
    """Return the size of the keys and values in the tables: as stored, and uncompressed."""
    properties = family.property_value("rocksdb.aggregated-table-properties") or ""
    sizes = {
        name.strip(): size for name, _, size in (p.partition("=") for p in properties.split(";"))
    }
    raw_bytes = int(sizes.get("raw key size", 0)) + int(sizes.get("raw value size", 0))
    table_bytes = int(sizes.get("data block size", 0)) + int(sizes.get("filter block size", 0))
    return table_bytes, raw_bytes


def compaction_bytes(path: Path, families: Iterable[Rdict]) -> int:
    """Return the size of the data files that are not live. Non-blocking: a few µs per file.

    These are the output of running compactions, which will free at least as much, and obsolete
    files that are still being read.
    """
    size_bytes = 0
    for entry in os.scandir(path):
        with suppress(FileNotFoundError):
            size_bytes += entry.stat().st_size if entry.name.endswith(DATA_SUFFIXES) else 0
    return max(0, size_bytes - sum(map(data_bytes, families)))


def is_within(family: Rdict, path: Path, size_bytes: int) -> bool:
    """Return whether all keys and values total at most ``size_bytes``. Scans until decided."""
    iterator = family.iter(scan_options())
    iterator.seek_to_first()
    while iterator.valid():
        size_bytes -= len(iterator.key()) + len(iterator.value())
        if size_bytes < 0:
            return False
        iterator.next()
    check_status(iterator, path)
    return True


def end_of_slice(family: Rdict, start: bytes | None, slice_bytes: int) -> bytes | None:
    """Return the key that ends ``slice_bytes`` of tables from ``start``; None for the last slice.

    Non-blocking. Compacting all keys at once would write several hundred MiB before freeing any.
    """
    size_bytes = 0
    for table in sorted(family.live_files(), key=lambda table: table["start_key"]):
        if start is not None and table["end_key"] < start:
            continue
        key: bytes = table["start_key"]
        if size_bytes and size_bytes + table["size"] > slice_bytes and key > (start or b""):
            return key
        size_bytes += table["size"]
    return None


def small_table_range(family: Rdict, sizes: Sizes) -> tuple[bytes, bytes] | None:
    """Return a key range of many adjacent small tables in the last level, or None. Non-blocking.

    RocksDB never merges tables whose keys are no longer written. A queue leaves such tables behind
    if a few of its keys stay. The tables of the range fit into the smallest slice.
    """
    tables = sorted(family.live_files(), key=lambda table: table["start_key"])
    last_level = max([1, *(table["level"] for table in tables)])
    tables = [table for table in tables if table["level"] == last_level]
    small_bytes = sizes.table_bytes // MIN_MERGED_TABLES
    for is_small_run, group in groupby(tables, lambda table: table["size"] < small_bytes):
        run = list(group)
        if is_small_run and len(run) >= MIN_MERGED_TABLES:
            size_bytes = sum(table["size"] for table in run)
            while size_bytes > sizes.min_slice_bytes:
                size_bytes -= run.pop()["size"]
            return run[0]["start_key"], run[-1]["end_key"]
    return None


def close(path: Path, handles: list[Rdict]) -> None:
    """Close all handles of a database; the caller must hold no other references. Blocking.

    Closing flushes. If that fails, the data stays in the write-ahead log, if there is one. The
    database is closed anyway, and the last error is raised.
    """
    last_error: Exception | None = None
    while handles:
        try:
            handles[0].close()
        except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
            last_error = error
        del handles[0]
    if last_error is not None:
        raise translate(last_error, path) from None


def scan_for(
    family: Rdict,
    path: Path,
    start: bytes,
    seconds: float,
    visit: Callable[[bytes, bytes], None] | None = None,
) -> bytes | None:
    """Read and verify from ``start`` for this long; return the next key, or None at the end.

    Calls ``visit`` with each key and record. Raises CorruptionError.
    """
    iterator = family.iter(scan_options())
    iterator.seek(start)
    deadline = perf_counter() + seconds
    while iterator.valid():
        if perf_counter() >= deadline:
            next_key: bytes = iterator.key()
            if next_key != start:
                return next_key
        if visit is not None:
            visit(iterator.key(), iterator.value())
        iterator.next()
    check_status(iterator, path)
    return None


def iterate(
    iterator: RdictIter, path: Path, prefix: bytes, start: bytes | None, end: bytes | None = None
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys with ``prefix`` from ``start`` on, with their records. Raises StorageError.

    Without a ``start``, it begins at the iterator's position. ``end`` is the end of the prefix. It
    stays alive as long as the result, for use as a bound.
    """
    if start is not None:
        iterator.seek(max(prefix, start))
    if end is None and prefix.strip(b"\xff"):
        end = prefix_end(prefix)
    get_key, get_value, advance = iterator.key, iterator.value, iterator.next
    # The key is None after the last one, and after an error.
    while (key := get_key()) is not None:
        if end is not None and key >= end:
            return
        yield key, get_value()
        advance()
    check_status(iterator, path)


def scan(family: Rdict, path: Path, start: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Iterate from ``start`` on, without filling the block cache. Raises StorageError.

    Nothing may be written meanwhile. For records that are not cached, this takes two thirds of the
    time of ``iterate``, and no Python code runs for each.
    """
    item_numbers = count(1)

    def remaining() -> Iterator[tuple[bytes, bytes]]:
        # ``items`` ends silently at an error, so an iterator that reports errors confirms the end.
        yielded_count = next(item_numbers) - 1
        checked = iterate(family.iter(scan_options()), path, b"", start)
        yield from islice(checked, yielded_count, None)

    options = scan_options()
    options.set_readahead_size(_SCAN_READAHEAD_BYTES)
    items: Iterator[Any] = family.items(from_key=start, read_opt=options)
    # This counts in C: ``compress`` takes a number for each item, and drops none, as none is 0.
    counted_items = compress(items, item_numbers)
    return chain(counted_items, remaining())


def check_status(iterator: RdictIter, path: Path) -> None:
    """Raise the error that ended an iteration early, such as corruption, if there was one."""
    try:
        iterator.status()
    except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
        raise translate(error, path) from None


def without_wal() -> WriteOptions:
    """Return write options for the state, which relies on the Raft log instead of a WAL."""
    options = WriteOptions()
    options.disable_wal = True  # type: ignore[method-assign,assignment]  # the stub is wrong
    return options


def scan_options() -> ReadOptions:
    """Return read options for a scan that must not evict data from the block cache."""
    options = ReadOptions()
    options.set_verify_checksums(True)
    options.fill_cache(False)  # type: ignore[call-arg]  # the stub omits the argument
    return options
