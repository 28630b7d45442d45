"""What a crash leaves of a write-ahead log that has zeros ahead of its records.

Random crashes almost never give these states, so each is constructed. ``test_torn_tails.py`` has
those that a log without zeros can have too.
"""

import os
from contextlib import suppress

import pytest

from anchor.storage import CorruptionError
from anchor.storage.rocksdb_files import tails
from anchor.storage.rocksdb_files.framing import BLOCK_BYTES, HEADER
from anchor.storage.rocksdb_files.tails import SECTOR_BYTES, Tail, find_tails
from tests.support.storage.builders import as_after_a_crash, configuration, opened
from tests.support.storage.torn_tails import (
    LAST_SYNCED,
    PADDING_BYTES,
    Crashed,
    append,
    assert_rejected_unchanged,
    newest_log,
    records_end,
    with_two_logs,
    zero,
)

CACHE_LINE_BYTES = 64
BLOCK_END = 2 * BLOCK_BYTES

either_mark = pytest.mark.parametrize("stale_mark", [False, True], ids=["current", "stale"])


@pytest.fixture(scope="module")
def crashed(tmp_path_factory):
    """Two unsynced records of a few sectors follow the synced ones."""
    return Crashed(tmp_path_factory.mktemp("padded"), PADDING_BYTES, (700, 600))


@pytest.fixture(scope="module", params=[300, HEADER.size, 3, 0])
def at_block_end(request, crashed, tmp_path_factory):
    """The second unsynced record begins this many bytes before the end of a block."""
    overhead = crashed.ends[LAST_SYNCED + 1] - crashed.synced_bytes - 700
    filler = BLOCK_END - request.param - crashed.synced_bytes - overhead
    built = Crashed(tmp_path_factory.mktemp("block"), PADDING_BYTES, (filler, 600))
    assert built.ends[LAST_SYNCED + 1] == BLOCK_END - request.param
    return built


def check_losses(crashed, path, losses):
    """Zero each range in turn. Only the records from the first changed one on may be lost."""
    log = newest_log(crashed.copy(path))
    intact = log.read_bytes()
    for number, (start, end) in enumerate(losses):
        if not (lost := intact[start:end].lstrip(b"\0")):
            continue
        first_change = min(end, len(intact)) - len(lost)
        offset = crashed.ends[crashed.last_index_before(first_change)]
        content = intact[:start] + bytes(len(intact[start:end])) + intact[end:]
        log.write_bytes(content)
        torn = [Tail(log, offset, len(intact) - offset)] if any(content[offset:]) else []
        assert find_tails(log.parent) == torn, (start, end)
        if number % 99 == 3:  # A start takes much longer.
            copy = crashed.copy(path.with_name("copy"), (start, end), stale_mark=number % 2)
            warnings = crashed.assert_opens_with_entries_before(copy, first_change)
            assert len(warnings) == len(torn)


@either_mark
def test_a_kill_leaves_no_warning(crashed, tmp_path, stale_mark):
    path = crashed.copy(tmp_path / "d", stale_mark=stale_mark)
    assert not crashed.assert_opens_with_entries_before(path, crashed.size_bytes)


@pytest.mark.parametrize("zeros", [1, HEADER.size - 1, HEADER.size, BLOCK_BYTES])
def test_padding_that_was_cut_short_is_no_tail(at_block_end, tmp_path, zeros):
    path, end = at_block_end.copy(tmp_path / "d"), at_block_end.ends[LAST_SYNCED + 1]
    os.truncate(newest_log(path), end)
    os.truncate(newest_log(path), end + zeros)
    assert not at_block_end.assert_opens_with_entries_before(path, end)


@pytest.mark.system
def test_unsynced_data_may_end_at_any_byte(crashed, tmp_path):
    starts = range(crashed.synced_bytes, crashed.size_bytes)
    losses = [(start, crashed.size_bytes) for start in starts]
    check_losses(crashed, tmp_path / "d", losses)


@pytest.mark.system
def test_unsynced_data_may_end_at_any_byte_around_the_end_of_a_block(at_block_end, tmp_path):
    losses = [(start, at_block_end.size_bytes) for start in range(BLOCK_END - 20, BLOCK_END + 20)]
    check_losses(at_block_end, tmp_path / "d", losses)


def from_the_start_of_a_record(crashed):
    start = crashed.synced_bytes
    return [(start, end) for end in range(start + 1, crashed.size_bytes)]


def up_to_the_end_of_a_sector(crashed):
    starts = range(crashed.synced_bytes, crashed.size_bytes)
    return [(start, start - start % SECTOR_BYTES + SECTOR_BYTES) for start in starts]


def in_one_cache_line(crashed):
    first = crashed.synced_bytes - crashed.synced_bytes % CACHE_LINE_BYTES
    starts = range(first, crashed.size_bytes, CACHE_LINE_BYTES)
    return [(max(start, crashed.synced_bytes), start + CACHE_LINE_BYTES) for start in starts]


@pytest.mark.system
@pytest.mark.parametrize(
    "zeros", [from_the_start_of_a_record, up_to_the_end_of_a_sector, in_one_cache_line]
)
def test_the_disk_may_read_a_page_while_a_write_fills_it(crashed, tmp_path, zeros):
    check_losses(crashed, tmp_path / "d", zeros(crashed))


def test_an_unwritten_sector_is_a_tear_even_if_one_bit_would_repair_it(
    crashed, tmp_path, monkeypatch
):
    """Random data has that property once in many thousand times."""
    monkeypatch.setattr(tails, "byte_with_flipped_bit", lambda _: HEADER.size - 1)
    start = crashed.ends[LAST_SYNCED + 1] // SECTOR_BYTES * SECTOR_BYTES
    assert start >= crashed.synced_bytes + HEADER.size
    check_losses(crashed, tmp_path / "d", [(start, start + SECTOR_BYTES)])


def test_zeros_at_the_end_of_an_older_log_keep_the_one_synced_write_of_the_newer(crashed, tmp_path):
    """The mark is stale and no receipt follows that write, so nothing would reveal its loss."""
    with_two_logs(crashed, tmp_path / "d", LAST_SYNCED - 2)
    end = crashed.ends[LAST_SYNCED - 1]
    assert not crashed.assert_opens_with_entries_before(tmp_path / "d", end)


def test_an_older_log_of_only_zeros_is_torn(crashed, tmp_path):
    """A log without records gets no padding, so it has lost them."""
    first = with_two_logs(crashed, tmp_path / "d", LAST_SYNCED)
    zero(first, 0, crashed.size_bytes)
    assert [each.path for each in find_tails(first.parent)] == [first, newest_log(tmp_path / "d")]


@pytest.mark.parametrize("kept_bytes", [0, 3, 100])
def test_a_zeroed_synced_end_is_rejected(crashed, tmp_path, kept_bytes):
    start = crashed.ends[LAST_SYNCED - 1] + kept_bytes
    path = crashed.copy(tmp_path / "d", (start, crashed.size_bytes))
    assert_rejected_unchanged(path, "writes that were synced")


@pytest.mark.system
@pytest.mark.parametrize("value_bytes", [100, 600, BLOCK_BYTES])
def test_a_flipped_bit_in_the_last_record_is_no_tear(tmp_path, value_bytes):
    """The record has zeros in all the places where a tear has them, and may have been synced."""
    path = tmp_path / "d"
    with as_after_a_crash(tmp_path / "live", path) as directory:
        directory.bootstrap("c", configuration())
        start = records_end(newest_log(directory.path))
        append(directory, value_bytes, zeros=CACHE_LINE_BYTES + 1)
    log = newest_log(path)
    end = records_end(log)
    intact = log.read_bytes()[:end] + bytes(PADDING_BYTES)
    headers = [start, BLOCK_BYTES] if end > BLOCK_BYTES else [start]
    positions = {*(at + each for at in headers for each in range(HEADER.size))}
    positions.update(range(start, end, 1 + value_bytes // 20))
    for position, bit in ((each, 1 << bit) for each in sorted(positions) for bit in range(8)):
        if intact[position] == bit:
            continue  # A byte that has become zero may belong to a tear.
        log.write_bytes(
            intact[:position] + bytes([intact[position] ^ bit]) + intact[position + 1 :]
        )
        with suppress(CorruptionError):
            assert all(tail.offset > start for tail in find_tails(log.parent)), (position, bit)
        if position - start in {4, 5, 6}:  # the length and the type
            with pytest.raises(CorruptionError), opened(path):
                pass


@either_mark
@pytest.mark.parametrize("length", [10, 800, 4000])
def test_a_wrong_length_of_the_last_record_is_rejected(crashed, tmp_path, length, stale_mark):
    path = crashed.copy(tmp_path / "d", stale_mark=stale_mark)
    with newest_log(path).open("r+b") as log:
        log.seek(crashed.ends[LAST_SYNCED + 1] + 4)
        log.write(length.to_bytes(2, "little"))
    assert_rejected_unchanged(path, "checksum mismatch")
