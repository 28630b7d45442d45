"""Builds the directory of a crashed node, and damages the end of its write-ahead log."""

from __future__ import annotations

import os
import random
import select
import shutil
from typing import TYPE_CHECKING

import pytest

from anchor.fsm import encode_batch, encode_put
from anchor.raft import Entry, EntryKind
from anchor.storage import CorruptionError
from anchor.storage.log.raft_database import WriteCounts
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.rocksdb_files.framing import BLOCK_BYTES, HEADER
from tests.support.storage.builders import as_after_a_crash, configuration, opened

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.storage import DataDirectory, RocksLog


PAGE_BYTES = 4096
PADDING_BYTES = 70_000
SYNCED_SIZES = (100, 9000, 100, 35_000, 3000, 9000)
UNSYNCED_SIZES = (5000, 100, 70_000, 100, 100, 9000)
LAST_SYNCED = 1 + len(SYNCED_SIZES)
STALE_MARK = WriteCounts(log=0, stable=1)  # The mark as the creation of the directory synced it.


def put(index: int, value: bytes) -> Entry:
    """Return an entry that puts the value."""
    return Entry(index, 1, EntryKind.COMMAND, encode_batch(1, index, [encode_put(b"k", value)]))


def append(directory: DataDirectory, size_bytes: int, zeros: int = 0) -> Entry:
    """Append an entry whose value has this many random bytes and then zeros, without a sync."""
    index = directory.log.last_index() + 1
    entry = put(index, random.Random(index).randbytes(size_bytes) + bytes(zeros))
    directory.log.append([entry])
    return entry


def sync_in_background(log: RocksLog) -> bool:
    """Sync as a node does; return whether the kernel did it in the background."""
    if not log.begin_sync():
        log.sync()
        return False
    assert log.synced_event is not None
    assert select.select([log.synced_event], [], [], 10)[0]
    log.end_sync()
    return True


def newest_log(path: Path) -> Path:
    """Return the newest write-ahead log of a data directory."""
    return max((path / "raft.db").glob("*.log"))


def zero(path: Path, start: int, end: int) -> None:
    """Overwrite a range with zeros, without extending the file."""
    with path.open("r+b") as file:
        file.seek(start)
        file.write(bytes(min(end, path.stat().st_size) - start))


def records_end(log: Path) -> int:
    """Return where the records of an undamaged write-ahead log end, and its padding begins."""
    content, end = log.read_bytes(), 0
    while True:
        position = end if -end % BLOCK_BYTES >= HEADER.size else end + -end % BLOCK_BYTES
        header = content[position : position + HEADER.size]
        if not any(header):
            return end
        end = position + HEADER.size + HEADER.unpack(header)[1]


def contents(path: Path) -> dict[Path, bytes]:
    """Return the content of every file that holds data."""
    files = (file for file in path.rglob("*") if file.is_file())
    return {file: file.read_bytes() for file in files if not file.name.startswith(("LOG", "lock"))}


class Crashed:
    """A directory with synced entries followed by unsynced ones, all in one write-ahead log.

    ``padding_bytes`` zeros follow its records, whatever the file system is.
    """

    def __init__(self, root: Path, padding_bytes: int, unsynced_sizes=UNSYNCED_SIZES) -> None:
        self._path = root / "crashed"
        self.padding_bytes = padding_bytes
        self.entries: list[Entry] = []
        self.ends: dict[int, int] = {}  # The end of each entry's record.
        with as_after_a_crash(root / "live", self._path) as directory:
            directory.bootstrap("c", configuration())
            for size_bytes in SYNCED_SIZES + unsynced_sizes:
                entry = append(directory, size_bytes)
                self.entries.append(entry)
                self.ends[entry.index] = records_end(newest_log(directory.path))
                if entry.index <= LAST_SYNCED:
                    directory.log.sync()
        self.synced_bytes = self.ends[LAST_SYNCED]
        self.size_bytes = max(self.ends.values())
        os.truncate(newest_log(self._path), self.size_bytes + padding_bytes)

    def copy(self, path: Path, *holes: tuple[int, int], stale_mark: bool = False) -> Path:
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(self._path, path)
        for start, end in holes:
            zero(newest_log(path), start, end)
        if stale_mark:
            SyncMark.create(path / "synced", STALE_MARK)
        return path

    def unsynced_pages(self) -> list[tuple[int, int]]:
        first = self.synced_bytes - self.synced_bytes % PAGE_BYTES
        starts = range(first, self.size_bytes, PAGE_BYTES)
        return [(max(start, self.synced_bytes), start + PAGE_BYTES) for start in starts]

    def last_index_before(self, offset: int) -> int:
        return max(index for index, end in self.ends.items() if end <= offset)

    def assert_opens_with_entries_before(self, path: Path, offset: int) -> list[str]:
        """Return the warnings about discarded bytes."""
        last = self.last_index_before(offset)
        with opened(path) as directory:
            assert directory.log.last_index() == last, "the log ends at another entry"
            assert directory.log.entries(2, last, 1 << 30) == self.entries[: last - 1]
            return [line for line in directory.warnings if "discarded" in line]


def assert_rejected_unchanged(path: Path, match: str) -> None:
    """Assert that opening reports corruption and changes no file."""
    before = contents(path)
    with pytest.raises(CorruptionError, match=match) as caught, opened(path):
        pass
    assert ".trial" not in str(caught.value)
    assert contents(path) == before


def with_two_logs(crashed: Crashed, path: Path, last_in_first: int) -> Path:
    """Split the log as RocksDB does when a memtable is full, and return the first file."""
    first = newest_log(crashed.copy(path, stale_mark=True))
    content, end = first.read_bytes(), crashed.ends[last_in_first]
    moved = content[end : crashed.ends[last_in_first + 1]]
    assert end // BLOCK_BYTES == (end + len(moved)) // BLOCK_BYTES  # It is a single fragment.
    first.with_stem(f"{int(first.stem) + 50:06d}").write_bytes(moved + bytes(crashed.padding_bytes))
    first.write_bytes(content[:end] + bytes(crashed.padding_bytes))
    return first
