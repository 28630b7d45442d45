"""Reads the live data files and the last sequence number from a RocksDB manifest.

A manifest is a file of records, each a version edit. An edit consists of numbered fields, some
with a fixed layout and most with a length prefix.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.encoding.fast_path import read_varint
from anchor.storage.errors import CorruptionError
from anchor.storage.rocksdb_files.framing import records
from anchor.system.file_status import glob, is_dir, is_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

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
        missing = current if is_dir(database) else database
        raise CorruptionError(missing, "is missing") from None
    except UnicodeDecodeError:
        name = ""
    if not _CURRENT.fullmatch(name):
        raise CorruptionError(current, "does not name a manifest")
    manifest = database / name.rstrip("\n")
    if not is_file(manifest):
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
        except IndexError, ValueError:
            raise CorruptionError(path, "has a truncated edit") from None


def live_logs(database: Path, manifest: Manifest | None) -> list[Path]:
    """Return the write-ahead logs that RocksDB replays, oldest first.

    RocksDB deletes obsolete logs in any order, so a crash can leave gaps between those. On ext4
    with ``data=writeback``, a deleted log can also return with the blocks of other files.
    """
    oldest = 0 if manifest is None else manifest.oldest_log
    logs = (log for log in glob(database, "*.log") if log.stem.isdecimal())
    return sorted((log for log in logs if int(log.stem) >= oldest), key=lambda log: int(log.stem))


def replayed_files(database: Path) -> Iterator[Path]:
    """Yield the manifest and then the live logs. A caller can thus check the manifest first."""
    manifest = current_manifest(database)
    yield manifest
    # The newest log is always live, and parsing a large manifest takes a second.
    has_older_logs = len(live_logs(database, None)) > 1
    yield from live_logs(database, read_manifest(manifest) if has_older_logs else None)
