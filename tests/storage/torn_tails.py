"""Appends to the log, and damages the end of RocksDB's write-ahead log."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from anchor.fsm import encode_batch, encode_put
from anchor.raft import Entry, EntryKind

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.storage import DataDirectory


PAGE_BYTES = 4096


def put(index: int, value: bytes) -> Entry:
    """Return an entry that puts the value."""
    return Entry(index, 1, EntryKind.COMMAND, encode_batch(1, index, [encode_put(b"k", value)]))


def append(directory: DataDirectory, size_bytes: int) -> Entry:
    """Append an entry with a random value of this size, without a sync."""
    index = directory.log.last_index() + 1
    entry = put(index, random.Random(index).randbytes(size_bytes))
    directory.log.append([entry])
    return entry


def newest_log(path: Path) -> Path:
    """Return the newest write-ahead log of a data directory."""
    return max((path / "raft.db").glob("*.log"))


def zero(path: Path, start: int, end: int) -> None:
    """Overwrite a range with zeros, without extending the file."""
    with path.open("r+b") as file:
        file.seek(start)
        file.write(bytes(min(end, path.stat().st_size) - start))
