"""Damage to a write-ahead log: only a torn tail is accepted.

The log holds 200 records, each synced separately except the last. After any damage, inspection must
find all of them or reject the file. Only the last record may be truncated.
"""

from __future__ import annotations

import random
import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from anchor.storage import CorruptionError
from anchor.storage.inspection import inspect_raft_database
from anchor.storage.log.raft_database import RaftDatabase
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.rocksdb_files.framing import BLOCK_BYTES, check_checksums, masked_crc, records
from tests.support.storage.builders import (
    NODE_ID,
    as_after_a_crash,
    configuration,
    entries,
    entry,
    opened,
)
from tests.support.storage.torn_tails import records_end

LAST = 201


class Target:
    """A directory whose newest write-ahead log can be replaced."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.raft = path / "raft.db"
        (self.log,) = (file for file in self.raft.glob("*.log") if file.stat().st_size)
        self.content = self.log.read_bytes()[: records_end(self.log)]
        self.counts = SyncMark.read(path / "synced")
        self.records = list(records(self.log))

    def last_index_with(self, content: bytes) -> int:
        """Return the last index that is found with this content. Raises CorruptionError."""
        self.log.write_bytes(content)
        inspect_raft_database(self.raft, NODE_ID, self.counts)
        with closing(RaftDatabase(self.raft, read_only=True)) as database:
            last = database.last_entry_index() or 0
            assert [index for index, _ in database.entries(1, last)] == list(range(1, last + 1))
        return last

    def rejects(self, content: bytes) -> bool:
        """Return whether this content is rejected; otherwise assert that no entry is missing."""
        try:
            last = self.last_index_with(content)
        except CorruptionError as error:
            return error.path.is_relative_to(self.raft)
        assert last == LAST
        return False

    def record_offsets(self) -> list[int]:
        """Return the offset of each record. All must be in the first block."""
        positions, position = [], 0
        for record in self.records:
            positions.append(position)
            position += 7 + len(record)
        assert position == len(self.content) < BLOCK_BYTES
        return positions


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Target:
    """Return a directory as a killed process leaves it, with all data in the write-ahead log."""
    root = tmp_path_factory.mktemp("wal")
    with as_after_a_crash(root / "d", root / "copy") as directory:
        directory.bootstrap("c", configuration())
        for index in range(2, LAST + 1):
            directory.log.sync()
            directory.log.append([entry(index)])
    return Target(root / "copy")


def flipped(content: bytes, position: int, mask: int) -> bytes:
    """Flip bits of one byte."""
    return content[:position] + bytes([content[position] ^ mask]) + content[position + 1 :]


def test_undamaged_log_is_complete(target: Target) -> None:
    assert target.last_index_with(target.content) == LAST


@pytest.mark.system
def test_flipped_byte_is_rejected_anywhere(target: Target) -> None:
    """Every 97th byte covers all parts of a record, and the first and last records."""
    for position in [*range(0, len(target.content), 97), len(target.content) - 1]:
        assert target.rejects(flipped(target.content, position, 0xFF))


@pytest.mark.costly
@pytest.mark.parametrize("mask", [0x01, 0x10, 0x80])
@pytest.mark.parametrize("byte", [4, 5, 6], ids=["length low", "length high", "type"])
def test_flipped_bit_in_a_header_is_rejected(target: Target, byte: int, mask: int) -> None:
    """RocksDB would treat a length past the end as a torn record, and drop all that follow."""
    for position in target.record_offsets()[::20] + target.record_offsets()[-1:]:
        assert target.rejects(flipped(target.content, position + byte, mask))


@pytest.mark.system
@settings(max_examples=150, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(data=st.data())
def test_random_damage_never_loses_a_synced_record_silently(
    target: Target, data: st.DataObject
) -> None:
    size = len(target.content)
    start = data.draw(st.integers(0, size - 1), label="start")
    end = min(size, start + data.draw(st.sampled_from([1, 7, 60, 512, 4096]), label="length"))
    kind = data.draw(st.sampled_from(["zeros", "noise", "cut out", "doubled"]), label="kind")
    middle = {
        "zeros": bytes(end - start),
        "noise": random.Random(start).randbytes(end - start),
        "cut out": b"",
        "doubled": target.content[start:end] * 2,
    }[kind]
    damaged = target.content[:start] + middle + target.content[end:]
    with suppress(CorruptionError):
        last = target.last_index_with(damaged)
        assert last >= LAST - (start > target.record_offsets()[-1])


@pytest.mark.system
def test_last_record_torn_at_any_byte_is_accepted(target: Target) -> None:
    start = target.record_offsets()[-1]
    for end in range(start, len(target.content)):
        assert target.last_index_with(target.content[:end]) == LAST - 1


@pytest.mark.parametrize("tail", [bytes(1), bytes(100), bytes(50_000), b"x", b"garbage" * 9])
def test_zeros_or_a_torn_record_after_the_end_are_accepted(target: Target, tail: bytes) -> None:
    assert target.last_index_with(target.content + tail) == LAST


@pytest.mark.parametrize("kind", [5, 6, 7, 8, 11])
@pytest.mark.parametrize("size_bytes", [7, 20], ids=["header", "more"])
def test_torn_record_with_a_recycled_type_is_rejected(
    target: Target, kind: int, size_bytes: int
) -> None:
    """RocksDB would loop forever on it."""
    torn = (b"crc_" + (1000).to_bytes(2, "little") + bytes([kind])).ljust(size_bytes, b"x")
    with pytest.raises(CorruptionError, match=f"ends in a record of unknown kind {kind}"):
        target.last_index_with(target.content + torn)


@pytest.mark.parametrize("missing_records", [2, 50, 199])
def test_log_that_lost_synced_records_is_rejected(target: Target, missing_records: int) -> None:
    """Only the sync mark can detect this."""
    end = target.record_offsets()[-missing_records]
    with pytest.raises(CorruptionError, match="acknowledged data was lost"):
        target.last_index_with(target.content[:end])


def test_empty_log_is_rejected(target: Target) -> None:
    """RocksDB would treat it as never written."""
    with pytest.raises(CorruptionError):
        target.last_index_with(b"")


def test_deleted_log_is_rejected(target: Target) -> None:
    """RocksDB would not notice."""
    target.log.unlink()
    with pytest.raises(CorruptionError):
        inspect_raft_database(target.raft, NODE_ID, target.counts)


def test_rejected_start_changes_no_file(target: Target) -> None:
    target.log.write_bytes(flipped(target.content, 5000, 1))
    before = {p: p.read_bytes() for p in target.raft.iterdir() if not p.name.startswith("LOG")}
    with pytest.raises(CorruptionError, match=rf"{target.log}: "), opened(target.path):
        pass
    after = {p: p.read_bytes() for p in target.raft.iterdir() if not p.name.startswith("LOG")}
    assert after == before


def test_torn_record_stays_dropped_after_the_next_crash(target: Target, tmp_path: Path) -> None:
    target.log.write_bytes(target.content[:-3])
    path, copy = tmp_path / "d", tmp_path / "copy"
    shutil.copytree(target.path, path)
    with as_after_a_crash(path, copy) as directory:
        assert directory.log.last_index() == LAST - 1
        directory.log.append([entry(LAST, 1), entry(LAST + 1, 1)])
        directory.log.sync()
    with opened(copy) as directory:
        assert directory.log.entries(1, LAST + 1, 1 << 30)[1:] == entries(2, LAST + 1)


@pytest.mark.system
def test_records_larger_than_a_block_are_read_and_a_missing_fragment_is_detected(
    tmp_path: Path,
) -> None:
    with as_after_a_crash(tmp_path / "d", tmp_path / "copy") as directory:
        directory.bootstrap("c", configuration())
        for start in (2, 2000, 3000):
            directory.log.append(entries(directory.log.last_index() + 1, start + 1000))
        directory.log.sync()
    target = Target(tmp_path / "copy")
    assert len(target.content) > 5 * BLOCK_BYTES
    assert max(len(record) for record in target.records) > 2 * BLOCK_BYTES
    check_checksums(target.log)
    for block in range(len(target.content) // BLOCK_BYTES):
        start, end = block * BLOCK_BYTES, (block + 1) * BLOCK_BYTES
        for middle in (b"", bytes(BLOCK_BYTES), target.content[start:end] * 2):
            assert target.rejects(target.content[:start] + middle + target.content[end:])


def test_checksum_is_crc_32c_with_rocksdbs_mask() -> None:
    """The check value of the catalogue of CRCs, rotated by 15 bits, plus RocksDB's constant."""
    crc = 0xE3069283
    rotated = (crc >> 15 | crc << 17) & 0xFFFFFFFF
    assert masked_crc(b"123456789") == (rotated + 0xA282EAD8) & 0xFFFFFFFF
