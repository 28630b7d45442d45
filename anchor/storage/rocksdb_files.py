"""Parses RocksDB's write-ahead logs and manifests, to find damage that RocksDB ignores."""

from __future__ import annotations

import os
import re
import struct
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.text import counted
from anchor.fsm.encoding.fast_path import read_varint
from anchor.storage.errors import CorruptionError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

BLOB_SUFFIX = ".blob"
DATA_SUFFIXES = (".sst", BLOB_SUFFIX)
"""Tables and blob files. RocksDB never changes them once they are written."""


# Parses the framing of RocksDB's write-ahead logs and manifests, without RocksDB.
#
# RocksDB accepts a log whose last record was torn by a crash. But it treats any record whose length
# points past the end of the file as torn, and a zero header as the end. One flipped bit in a length
# therefore makes it silently drop all later records, synced or not (RocksDB 9.8, mode
# ``tolerate_corrupted_tail_records``). This module detects such damage, and leaves the checksums of
# complete records to RocksDB.
#
# The file consists of 32 KiB blocks, and records are split into fragments that never cross a block.
# A fragment's header holds a masked CRC (4 bytes), the length (2) and the type (1), all
# little-endian. The CRC covers the type and the content.

BLOCK_BYTES = 32 << 10

HEADER = struct.Struct("<IHB")
FULL, _FIRST, _MIDDLE, LAST = 1, 2, 3, 4
_RECYCLED = {5, 6, 7, 8, 11}


def records(path: Path, size_bytes: int | None = None) -> Iterator[bytes]:
    """Yield all complete records. Raises CorruptionError for bad framing, except a torn end.

    Checksums are left to RocksDB. Blocking. ``size_bytes`` limits the read to a prefix of the file.
    """
    content = path.read_bytes()[:size_bytes]
    fragments: list[bytes] = []
    for kind, fragment in _fragments(path, content):
        if (kind in (FULL, _FIRST)) == bool(fragments) or kind > LAST:
            raise CorruptionError(path, f"has record fragments out of sequence ({kind})")
        fragments.append(fragment)
        if kind in (FULL, LAST):
            yield b"".join(fragments)
            fragments.clear()


def check_kinds(path: Path) -> None:
    """Raise CorruptionError for a record type that anchor never writes. Blocking: 90 MB/s.

    A flipped bit can produce a type of recycled logs. RocksDB 9.8 loops forever on such a record
    while holding the GIL, even if it is torn. A torn record of any other type is ignored.
    """
    for kind, _ in _fragments(path, path.read_bytes()):
        if kind > LAST:
            raise CorruptionError(path, f"has a record of unknown kind {kind}")


def check_checksums(path: Path) -> None:
    """Raise CorruptionError if a complete record is damaged. Blocking and slow: 10 MB/s."""
    for _ in _fragments(path, path.read_bytes(), verify=True):
        pass


def _fragments(path: Path, content: bytes, *, verify: bool = False) -> Iterator[tuple[int, bytes]]:
    """Yield the type and content of each complete fragment."""
    position = 0
    while position < len(content):
        block_end = position - position % BLOCK_BYTES + BLOCK_BYTES
        if block_end - position < HEADER.size:  # zero padding at the end of a block
            position = block_end
            continue
        start = position + HEADER.size
        if start > len(content):
            return  # a torn header
        crc, length, kind = HEADER.unpack_from(content, position)
        if kind == 0 and length == 0:
            _check_end(path, content, position)
            return
        if start + length > min(block_end, len(content)):
            if kind in _RECYCLED:
                raise CorruptionError(path, f"ends in a record of unknown kind {kind}")
            _check_torn(path, content, position, crc)
            return
        if verify and masked_crc(content[start - 1 : start + length]) != crc:
            raise CorruptionError(path, f"is damaged: checksum mismatch at byte {position}")
        yield kind, content[start : start + length]
        position = start + length


def _check_end(path: Path, content: bytes, position: int) -> None:
    """Check that only zeros follow a zero header, which marks unwritten space."""
    if content.count(0, position) != len(content) - position:
        raise CorruptionError(path, f"has a hole at byte {position}, and more after it")


def _check_torn(path: Path, content: bytes, position: int, crc: int) -> None:
    """Check that a fragment which extends past the end is torn, and not of a corrupt length.

    It is torn if the file ends in its block and no prefix of the data matches its checksum.
    """
    block_end = position - position % BLOCK_BYTES + BLOCK_BYTES
    body = content[position + HEADER.size - 1 : block_end]
    if len(content) > block_end or prefix_with_masked_crc(body, crc) is not None:
        raise CorruptionError(path, f"has a record of a wrong length at byte {position}")


# CRC-32C (Castagnoli) with RocksDB's masking. Slow: meant for single suspect blocks.

_POLYNOMIAL = 0x82F63B78  # reflected


def _byte_remainder(byte: int) -> int:
    remainder = byte
    for _ in range(8):
        remainder = (remainder >> 1) ^ (_POLYNOMIAL if remainder & 1 else 0)
    return remainder


_TABLE = [_byte_remainder(byte) for byte in range(256)]


def prefix_with_masked_crc(content: bytes, masked_crc: int) -> int | None:
    """Return the length of the shortest prefix of ``content`` with this masked CRC, or None."""
    wanted = _unmask(masked_crc) ^ 0xFFFFFFFF
    remainder = 0xFFFFFFFF
    table = _TABLE
    for position, byte in enumerate(content):
        remainder = table[(remainder ^ byte) & 0xFF] ^ (remainder >> 8)
        if remainder == wanted:
            return position + 1
    return None


def masked_crc(content: bytes) -> int:
    """Return the masked CRC of ``content``."""
    remainder = 0xFFFFFFFF
    table = _TABLE
    for byte in content:
        remainder = table[(remainder ^ byte) & 0xFF] ^ (remainder >> 8)
    crc = remainder ^ 0xFFFFFFFF
    return (((crc >> 15) | (crc << 17)) + 0xA282EAD8) & 0xFFFFFFFF


def _unmask(masked_crc: int) -> int:
    """Undo the rotation and offset that RocksDB applies so that CRCs of CRCs stay strong."""
    rotated = (masked_crc - 0xA282EAD8) & 0xFFFFFFFF
    return ((rotated >> 17) | (rotated << 15)) & 0xFFFFFFFF


# Reads the live data files and the last sequence number from a RocksDB manifest.
#
# A manifest is a file of records, each a version edit. An edit consists of numbered fields, some
# with a fixed layout and most with a length prefix.

_CURRENT = re.compile(r"MANIFEST-[0-9]+\n")
_LAST_SEQUENCE = 4
_OLDEST_LOG = 10
_SAFE_TO_IGNORE = 1 << 13  # fields with this bit have a length prefix
_END_OF_FILE_FIELDS, _END_OF_BLOB_FIELDS = 1, 0
_OLDEST_BLOB_FILE = 4  # among the fields of a table


class _Reader:
    """Reads varints from a version edit. Raises IndexError at its end, or ValueError.

    The methods that skip data return how much they skipped.
    """

    def __init__(self, edit: bytes) -> None:
        self._edit = edit
        self._position = 0

    def at_end(self) -> bool:
        return self._position >= len(self._edit)

    def number(self) -> int:
        number, self._position = read_varint(self._edit, self._position)
        return number

    def string(self) -> int:
        length = self.number()
        self._position += length
        return length

    def file_fields(self) -> int:
        """Return the oldest blob file that the table refers to, or 0."""
        oldest_blob_file = 0
        while (field := self.number()) != _END_OF_FILE_FIELDS:
            length = self.string()
            if field == _OLDEST_BLOB_FILE:
                oldest_blob_file, _ = read_varint(self._edit, self._position - length)
        return oldest_blob_file

    def blob_fields(self) -> int:
        count = 0
        while self.number() != _END_OF_BLOB_FIELDS:
            self.string()
            count += 1
        return count


_N, _S, _F, _B = _Reader.number, _Reader.string, _Reader.file_fields, _Reader.blob_fields

_DELETED_FILE = 6
_NEW_FILES = (7, 100, 102, 103)  # four formats
_NEW_BLOB_FILE, _BLOB_GARBAGE = 400, 401  # They start with the file number and a count of records.

# The layout of each field, by number. File fields start with the level and the file number.
_SHAPES: dict[int, tuple[Callable[[_Reader], int], ...]] = {
    1: (_S,),  # comparator
    2: (_N,),  # log number
    3: (_N,),  # next file number
    _LAST_SEQUENCE: (_N,),
    5: (_N, _S),  # compaction cursor
    _DELETED_FILE: (_N, _N),
    7: (_N, _N, _N, _S, _S),
    100: (_N, _N, _N, _S, _S, _N, _N),
    102: (_N, _N, _N, _N, _S, _S, _N, _N),
    103: (_N, _N, _N, _S, _S, _N, _N, _F),
    9: (_N,),  # previous log number
    _OLDEST_LOG: (_N,),
    200: (_N,),  # column family
    201: (_S,),  # added
    202: (),  # dropped
    203: (_N,),  # highest column family
    300: (_N,),  # atomic group
    _NEW_BLOB_FILE: (_N, _N, _N, _S, _S, _B),
    _BLOB_GARBAGE: (_N, _N, _N, _B),
}


class Manifest(NamedTuple):
    """The combined result of all edits: the last sequence number and the live file numbers."""

    last_sequence: int
    tables: set[int]
    oldest_log: int  # write-ahead logs with a lower number are obsolete
    blob_files: set[int]


def current_manifest(database: Path) -> Path:
    """Return the manifest that ``CURRENT`` names. Raises CorruptionError."""
    current = database / "CURRENT"
    try:
        name = current.read_text("ascii")
    except FileNotFoundError:
        missing = current if database.is_dir() else database
        raise CorruptionError(missing, "is missing") from None
    except UnicodeDecodeError:
        name = ""
    if not _CURRENT.fullmatch(name):
        raise CorruptionError(current, "does not name a manifest")
    manifest = database / name.rstrip("\n")
    if not manifest.is_file():
        raise CorruptionError(manifest, "is missing")
    return manifest


def read_manifest(path: Path, size_bytes: int | None = None) -> Manifest | None:
    """Read all edits; return None for an unknown field. Blocking; raises CorruptionError."""
    last_sequence = oldest_log = 0
    tables: dict[int, int] = {}  # with the oldest blob file of each
    live_blobs = Counter[int]()  # by file
    for field, values in _manifest_fields(path, size_bytes):
        if field not in _SHAPES:
            return None
        if field == _LAST_SEQUENCE:
            last_sequence = max(last_sequence, values[0])
        elif field == _OLDEST_LOG:
            oldest_log = max(oldest_log, values[0])
        elif field == _DELETED_FILE:
            tables.pop(values[1], None)
        elif field in _NEW_FILES:
            tables[values[1]] = values[-1] if field == _NEW_FILES[-1] else 0
        elif field in (_NEW_BLOB_FILE, _BLOB_GARBAGE):
            live_blobs[values[0]] += values[1] if field == _NEW_BLOB_FILE else -values[1]
    # No edit deletes a blob file. It ends when it is all garbage, or older than all references.
    oldest = min(filter(None, tables.values()), default=float("inf"))
    blob_files = {number for number in +live_blobs if number >= oldest}
    return Manifest(last_sequence, set(tables), oldest_log, blob_files)


def _manifest_fields(path: Path, size_bytes: int | None) -> Iterator[tuple[int, list[int]]]:
    """Yield the number and the values of each field. Nothing after an unknown one is valid."""
    for record in records(path, size_bytes):
        edit = _Reader(record)
        try:
            while not edit.at_end():
                field = edit.number()
                if field & _SAFE_TO_IGNORE:
                    edit.string()
                else:
                    yield field, [read(edit) for read in _SHAPES.get(field, ())]
        except (IndexError, ValueError):
            raise CorruptionError(path, "has a truncated edit") from None


def live_logs(database: Path, manifest: Manifest | None) -> list[Path]:
    """Return the write-ahead logs that RocksDB replays, oldest first.

    RocksDB deletes obsolete logs in any order, so a crash can leave gaps between those.
    """
    oldest = 0 if manifest is None else manifest.oldest_log
    logs = (log for log in database.glob("*.log") if log.stem.isdecimal())
    return sorted((log for log in logs if int(log.stem) >= oldest), key=lambda log: int(log.stem))


# Checks that no writes are missing from the write-ahead logs, which RocksDB does not.
#
# Each record starts with the sequence number of its first change and its number of changes. The
# sequence must have no gap across all logs, and the first log must continue from the manifest's
# last sequence number.

BATCH_HEADER = struct.Struct("<QI")


def check_write_ahead_logs(database: Path) -> None:
    """Raise CorruptionError if synced writes are certainly missing from the logs. Blocking."""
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


# Tracks which of RocksDB's write-ahead logs holds the newest writes.
#
# RocksDB starts a new log whenever a memtable is full, during or between writes, without notice.
# But each write extends exactly one log, so a log that has grown after a write contains that write.


class CurrentLog:
    """Call ``wrote`` right after each write, numbering the writes from 1."""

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


# Finds where a power cut may have left part of a write-ahead log or a manifest unwritten.
#
# A file system writes the pages of an unsynced file in any order, and may record the new file size
# first. After a power cut, an unwritten sector reads as zeros, and written sectors may follow it. A
# sector that was written before the last append reads as zeros from the old end of the file. An
# older write-ahead log may also end early while a newer one has data.
#
# This module only recognizes those shapes. A flipped bit has none of them and remains corruption.
# :mod:`anchor.storage.torn_tails` decides whether the affected bytes had been synced.

SECTOR_BYTES = 512


class Tail(NamedTuple):
    """The last ``size_bytes`` of a file, from the record boundary at ``offset``."""

    path: Path
    offset: int
    size_bytes: int


def find_tails(database: Path) -> list[Tail]:
    """Return the tails to remove so that the database holds a prefix of its writes. Blocking.

    Raises CorruptionError for some kinds of damage that a power cut cannot cause.
    """
    manifest = current_manifest(database)
    intact_bytes = {manifest: _intact_bytes(manifest.read_bytes())}
    parsed = read_manifest(manifest, intact_bytes[manifest])
    logs = live_logs(database, parsed)
    next_sequence = None if parsed is None else parsed.last_sequence + 1
    is_torn = False
    for log in logs:
        # The logs form one sequence, so every log after the first gap is a tail as a whole.
        intact_bytes[log] = 0 if is_torn else _intact_bytes(log.read_bytes())
        batches = [
            BATCH_HEADER.unpack_from(record)
            for record in records(log, intact_bytes[log])
            if len(record) >= BATCH_HEADER.size
        ]
        if batches and log != logs[0] and next_sequence and batches[0][0] > next_sequence:
            intact_bytes[log] = 0
        elif batches:
            next_sequence = sum(batches[-1])
        is_torn = is_torn or intact_bytes[log] < log.stat().st_size
    tails = [Tail(path, end, path.stat().st_size - end) for path, end in intact_bytes.items()]
    return [tail for tail in tails if tail.size_bytes]


def _intact_bytes(content: bytes) -> int:
    """Return the offset of the first partly unwritten record, or else the size of the file."""
    position = record_start = 0
    while position < len(content):
        block_end = position - position % BLOCK_BYTES + BLOCK_BYTES
        if block_end - position < HEADER.size:
            position = block_end
            continue
        start = position + HEADER.size
        if start > len(content):
            break
        crc, length, kind = HEADER.unpack_from(content, position)
        end = start + length
        if end > min(block_end, len(content)):
            # Either the file ends inside this fragment, or its length field is corrupt.
            is_cut_short = len(content) <= block_end and kind <= LAST
            if is_cut_short and prefix_with_masked_crc(content[start - 1 :], crc) is None:
                break
            return len(content)
        # Values may contain zeros too, so the (slow) checksum decides.
        if _has_zero_sector(content, position, end) and masked_crc(content[start - 1 : end]) != crc:
            break
        position = end
        if kind in (FULL, LAST):
            record_start = end
    return record_start


def _has_zero_sector(content: bytes, position: int, end: int) -> bool:
    """Return whether the fragment has zeros from a possible write boundary to a sector's end.

    RocksDB may issue a separate write for a fragment's header and for its payload.
    """
    next_sector = position - position % SECTOR_BYTES + SECTOR_BYTES
    for start in (position, position + HEADER.size, *range(next_sector, end, SECTOR_BYTES)):
        if start < end and not content[start]:
            stop = min(len(content), start - start % SECTOR_BYTES + SECTOR_BYTES)
            if content.count(0, start, stop) == stop - start:
                return True
    return False
