"""The state's blob files, which hold its large records so that compactions need not rewrite them.

A flush writes each record of ``MIN_SEPARATED_BYTES`` or more to a blob file, and only a reference
to a table. A blob file never changes. When a compaction drops a reference, RocksDB counts the
record as *garbage* of its file, and it deletes a file that holds nothing else.

A file that is partly garbage stays until it is *relocated*: its live records are written again,
and a compaction drops the old references. RocksDB's own garbage collection is off, because it goes
by age and would rewrite the oldest quarter of the files at every compaction, dead or not.

Every flush starts a new file, however little it writes, and RocksDB never merges them. Small files
are therefore relocated together (:class:`MergePolicy`).

Releases before protocol 7 leave blob files out of their snapshots, so none is written until the
cluster has that protocol, and until then a node can return to such a release. Older records
move into blob files when their tables are compacted.
"""

from __future__ import annotations

import os
import re
import struct
from contextlib import suppress
from itertools import chain, islice
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.fsm.bodies import MIN_SEPARATED_BYTES
from anchor.fsm.encoding.fast_path import read_varint
from anchor.storage import rocks
from anchor.storage.errors import (
    CorruptionError,
    DiskFullError,
    StorageError,
    translate,
    translate_os,
)
from anchor.storage.rocksdb_files import BLOB_SUFFIX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from contextlib import AbstractContextManager
    from pathlib import Path

    from rocksdict import Rdict

STEP_BYTES = 32 << 20
"""A relocation moves at most this much, or one file, before other file operations get a turn."""
STEP_FILES = 1024  # likewise for a merge
MAX_SMALL_FILES = 32
"""More small files than this are merged. Each merge also costs a flush and a compaction."""

_HEADER_BYTES, _FOOTER_BYTES = 30, 32  # of a file
_RECORD_HEADER = struct.Struct("<QQ16x")  # the sizes of the key and of the compressed value
_MAX_VARINT_BYTES = 5
_LISTED_FILE = re.compile(
    r"^blob_file_number: (\d+) .*? total_blob_bytes: (\d+) .* garbage_blob_bytes: (\d+)$",
    re.MULTILINE,
)
_SAMPLED_RECORDS, _SAMPLED_FILES = 64, 4  # at a time; together they take about half a millisecond


class BlobFile(NamedTuple):
    """A blob file that the database uses. The sizes are those of its compressed records."""

    path: Path
    total_bytes: int
    garbage_bytes: int

    @property
    def live_bytes(self) -> int:
        """The size of the records that tables refer to."""
        return self.total_bytes - self.garbage_bytes

    @property
    def garbage_share(self) -> float:
        """The fraction of the file that is garbage."""
        return self.garbage_bytes / self.total_bytes


class BlobRecord(NamedTuple):
    """A record of a blob file, which may be garbage."""

    key: bytes
    stored_bytes: int  # with its header and key
    value_bytes: int  # before compression


def enable(family: Rdict, path: Path) -> None:
    """Write blob files from now on, until the database is closed.

    This holds the GIL for a few fsyncs, so it must not be called regularly.
    """
    options = {
        "enable_blob_files": "true",
        "min_blob_size": str(MIN_SEPARATED_BYTES),
        "blob_compression_type": "kLZ4Compression",
        # A relocation needs space for the live records of at least one file.
        "blob_file_size": str(rocks.sizes_on(path.parent).table_bytes),
    }
    try:
        family.set_options(options)
    except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
        # The options apply even if their file, which is never read, does not fit.
        if not isinstance(failure := translate(error, path), DiskFullError):
            raise failure from None


def live_files(family: Rdict, path: Path) -> list[BlobFile]:
    """Return the blob files that the database uses, oldest first. Takes a few µs per file."""
    if not rocks.measure(family, "num-blob-files"):
        return []
    listing = family.property_value("rocksdb.sstables") or ""
    return [
        BlobFile(path / f"{int(number):06d}{BLOB_SUFFIX}", int(total), int(garbage))
        for number, total, garbage in _LISTED_FILE.findall(listing)
    ]


def check_files(list_files: Callable[[], list[BlobFile]]) -> None:
    """Raise CorruptionError for a missing or truncated file. RocksDB opens a database with one."""
    for file in list_files():
        expected = _HEADER_BYTES + file.total_bytes + _FOOTER_BYTES
        try:
            actual = file.path.stat().st_size
        except FileNotFoundError:
            if all(each.path != file.path for each in list_files()):
                continue  # Opening has started a compaction, which has deleted the file.
            raise CorruptionError(file.path, "is missing") from None
        except OSError as error:
            raise translate_os(error, file.path) from None
        if actual != expected:
            raise CorruptionError(file.path, f"has {actual} bytes instead of {expected}")


def read_records(file: BlobFile) -> Iterator[BlobRecord]:
    """Yield the records of a file in key order; none if RocksDB has deleted it. Blocking.

    It skips the values, and verifies no checksums. Raises StorageError.
    """
    offset, end = _HEADER_BYTES, _HEADER_BYTES + file.total_bytes
    try:
        with file.path.open("rb", buffering=0) as opened:
            while offset < end:
                header = os.pread(opened.fileno(), _RECORD_HEADER.size, offset)
                key_bytes, compressed_bytes = _RECORD_HEADER.unpack(header)
                stored_bytes = len(header) + key_bytes + compressed_bytes
                if offset + stored_bytes > end:
                    raise CorruptionError(file.path, f"has a damaged record at byte {offset}")
                # A compressed value starts with its original size.
                start = os.pread(
                    opened.fileno(), key_bytes + _MAX_VARINT_BYTES, offset + len(header)
                )
                yield BlobRecord(start[:key_bytes], stored_bytes, read_varint(start, key_bytes)[0])
                offset += stored_bytes
    except FileNotFoundError:
        return
    except OSError as error:
        raise translate_os(error, file.path) from None
    except struct.error, IndexError, ValueError:
        raise CorruptionError(file.path, f"has a damaged record at byte {offset}") from None


class Database(Protocol):
    """What a relocation needs of a ``RocksState``."""

    buffer_bytes: int

    def limiting_live_bytes(self) -> AbstractContextManager[None]: ...
    def write_again(self, record: BlobRecord) -> int: ...
    def flush(self) -> None: ...
    def compact(self, start: bytes, end: bytes) -> bool: ...


def relocate(state: Database, files: list[BlobFile]) -> bool:
    """Write the live records of these blob files again, so that RocksDB deletes the files.

    Blocking, for a native thread. Reads and writes may continue meanwhile. Returns False if the
    disk is too full to compact the old references.
    """
    ranges: dict[bytes, tuple[bytes, bytes]] = {}  # by the first byte, to keep them narrow
    unflushed_bytes = 0
    with state.limiting_live_bytes():
        for record in chain.from_iterable(map(read_records, files)):
            key = record.key
            first, last = ranges.get(key[:1], (key, key))
            ranges[key[:1]] = min(first, key), max(last, key)
            unflushed_bytes += state.write_again(record)
            if unflushed_bytes >= state.buffer_bytes:  # Nothing else bounds the memtables.
                state.flush()
                unflushed_bytes = 0
        state.flush()
        return all(state.compact(first, last) for first, last in ranges.values())


class BlobCompression:
    """Estimates how well the blob files are compressed, which RocksDB does not record."""

    def __init__(self) -> None:
        self._ratios: dict[Path, float] = {}  # original bytes per stored byte, by sampled file
        self._version = -1
        self._sizes = 0, 0

    def sizes(self, family: Rdict, path: Path) -> tuple[int, int]:
        """Return the stored and the original size of the live records.

        Each call samples a few new files, and assumes that the others compress like the known ones.
        """
        version = rocks.measure(family, "current-super-version-number")
        if version != self._version:
            files, known = live_files(family, path), self._ratios
            self._ratios = {file.path: known[file.path] for file in files if file.path in known}
            new_files = [file for file in files if file.path not in known]
            self._ratios.update({file.path: _sample(file) for file in new_files[:_SAMPLED_FILES]})
            self._version = version if len(new_files) <= _SAMPLED_FILES else -1
            sampled = [file for file in files if file.path in self._ratios]
            ratio = sum(file.live_bytes * self._ratios[file.path] for file in sampled) / max(
                1, sum(file.live_bytes for file in sampled)
            )
            stored_bytes = sum(file.live_bytes for file in files)
            self._sizes = stored_bytes, int(stored_bytes * ratio)
        return self._sizes


def _sample(file: BlobFile) -> float:
    records = []
    with suppress(StorageError):  # Reads and the scrub report damage that matters.
        records = list(islice(read_records(file), _SAMPLED_RECORDS))
    stored_bytes = sum(record.stored_bytes for record in records)
    return sum(record.value_bytes for record in records) / stored_bytes if records else 1.0


class GarbagePolicy(NamedTuple):
    """How much garbage may stay. The default is none."""

    start_share: float = 0.0  # Nothing is relocated unless more of all bytes are garbage.
    kept_share: float = 0.0  # This much garbage may stay per live byte.
    min_file_share: float = 0.0  # Files with a lower share of garbage stay.

    def choose(self, files: list[BlobFile]) -> list[BlobFile]:
        """Return the files to relocate, the highest share of garbage first."""
        garbage_bytes = sum(file.garbage_bytes for file in files)
        live_bytes = sum(file.live_bytes for file in files)
        if garbage_bytes <= self.start_share * (garbage_bytes + live_bytes):
            return []
        chosen = []
        for file in sorted(files, key=lambda file: -file.garbage_share):
            if (
                garbage_bytes <= self.kept_share * live_bytes
                or file.garbage_share < self.min_file_share
            ):
                break
            chosen.append(file)
            garbage_bytes -= file.garbage_bytes
        return chosen


class MergePolicy:
    """Chooses small files to relocate together, so that the number of files follows the data size.

    A file is small if its live values fill less than an eighth of a memtable. Sizes are those
    before compression: a flush writes at most one memtable, so a file of compressible values can
    be tiny although no merge would enlarge it.

    No file makes up more than half of a merge. Each merge thus doubles the size of a value's file,
    and a value is written again only a few times before its file is no longer small.
    """

    def __init__(self, buffer_bytes: int) -> None:
        self._small_bytes = buffer_bytes // 8
        self._sizes: dict[BlobFile, int] = {}

    def choose(self, files: list[BlobFile]) -> list[BlobFile]:
        """Return the files of the next merge, if one is due. Blocks while it reads new files."""
        sizes = self._sizes = {file: self._sizes.get(file) or self._measure(file) for file in files}
        small_files = [file for file in files if sizes[file] < self._small_bytes]
        if len(small_files) <= MAX_SMALL_FILES:
            return []
        chosen = sorted(small_files, key=lambda file: sizes[file])[:STEP_FILES]
        total_bytes = sum(sizes[file] for file in chosen)
        while chosen and not 2 * sizes[chosen[-1]] <= total_bytes <= STEP_BYTES:
            total_bytes -= sizes[chosen.pop()]
        return chosen

    def _measure(self, file: BlobFile) -> int:
        """Estimate the size of the live values, but only until the file proves not to be small."""
        if file.total_bytes >= self._small_bytes:  # ``GarbagePolicy`` takes it if little is live.
            return self._small_bytes
        size_bytes = 0
        try:
            for record in read_records(file):
                size_bytes += record.value_bytes * file.live_bytes // file.total_bytes
                if size_bytes >= self._small_bytes:
                    break
        except StorageError:  # The file stays. Reads and the scrub report damage that matters.
            return self._small_bytes
        return size_bytes


def files_within(files: Iterable[BlobFile], spare_bytes: int) -> list[BlobFile]:
    """Return the first files whose live records fit into this space and one step together."""
    fitting: list[BlobFile] = []
    live_bytes = 0
    for file in files:
        if live_bytes + file.live_bytes <= (
            min(spare_bytes, STEP_BYTES) if fitting else spare_bytes
        ):
            fitting.append(file)
            live_bytes += file.live_bytes
    return fitting
