"""Behaviour that the in-memory and the on-disk log share."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from anchor.raft import Compacted, Entry, EntryKind, HardState, LogStorage, Unavailable
from anchor.storage import RocksLog
from tests.support.storage.builders import entries, entry, opened, snapshot
from tests.support.storage.memory_log import MemoryLog

ALL = 1 << 30


@pytest.fixture(params=["memory", "rocks"])
def log(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MemoryLog | RocksLog]:
    """Yield an empty log."""
    with ExitStack() as resources:
        if request.param == "memory":
            yield MemoryLog()
        else:
            yield resources.enter_context(opened(tmp_path / "d")).log


def indexes(read: list[Entry]) -> list[int]:
    """Return the entries' indexes."""
    return [item.index for item in read]


def test_new_log_is_empty(log: MemoryLog | RocksLog) -> None:
    storage: LogStorage = log
    assert (storage.first_index(), storage.last_index(), storage.term(0)) == (1, 0, 0)
    assert storage.hard_state() == HardState(0, None)
    assert storage.snapshot() is None
    assert storage.configuration_entries() == []


def test_appended_entries_are_read_back_unchanged(log: MemoryLog | RocksLog) -> None:
    written = [*entries(1, 3), Entry(4, 2, EntryKind.NOOP, b""), entry(5, 2)]
    log.append(written[:2])
    log.append(written[2:])
    assert log.entries(1, 5, ALL) == written
    assert log.entries(2, 4, ALL) == written[1:4]
    assert [log.term(index) for index in range(6)] == [0, 1, 1, 1, 2, 2]


def test_read_is_limited_by_max_bytes_but_returns_at_least_one_entry(
    log: MemoryLog | RocksLog,
) -> None:
    written = entries(1, 5)
    log.append(written)
    size = written[0].size_bytes
    assert indexes(log.entries(1, 5, 0)) == [1]
    assert indexes(log.entries(1, 5, 2 * size - 1)) == [1]
    assert indexes(log.entries(1, 5, 2 * size)) == [1, 2]
    assert indexes(log.entries(2, 3, ALL)) == [2, 3]


def test_read_outside_the_log_raises_compacted_or_unavailable(log: MemoryLog | RocksLog) -> None:
    log.append(entries(1, 9))
    log.record_snapshot(snapshot(5))
    log.drop_prefix(4)
    with pytest.raises(Compacted):
        log.entries(4, 6, ALL)
    with pytest.raises(Compacted):
        log.term(3)
    with pytest.raises(Unavailable):
        log.entries(9, 10, ALL)
    with pytest.raises(Unavailable):
        log.term(10)
    assert log.entries(7, 6, ALL) == []


@pytest.mark.parametrize("start", [1, 3, 5])
def test_append_replaces_all_entries_from_its_first_index(
    log: MemoryLog | RocksLog, start: int
) -> None:
    log.append(entries(1, 5))
    log.append(entries(start, start, term=2))
    assert log.last_index() == start
    assert log.entries(1, start, ALL) == [*entries(1, start - 1), entry(start, 2)]


def test_long_tail_is_replaced_like_a_short_one(log: MemoryLog | RocksLog) -> None:
    log.append(entries(1, 3000))
    log.append(entries(3, 4, term=2))
    assert log.last_index() == 4
    with pytest.raises(Unavailable):
        log.term(5)
    log.append(entries(5, 3000, term=2))
    assert log.entries(1, 3000, ALL) == [*entries(1, 2), *entries(3, 3000, term=2)]


@pytest.mark.parametrize(
    "wrong",
    [
        pytest.param(entries(4, 4), id="a gap after the log"),
        pytest.param(entries(0, 1), id="before the log"),
        pytest.param([entry(3), entry(5)], id="a gap within"),
        pytest.param([entry(3, 2), entry(4, 1)], id="a term that falls"),
    ],
)
def test_non_consecutive_entries_are_rejected_and_nothing_is_written(
    log: MemoryLog | RocksLog, wrong: list[Entry]
) -> None:
    log.append(entries(1, 2))
    with pytest.raises(ValueError, match="entry"):
        log.append(wrong, HardState(9, None))
    assert log.entries(1, log.last_index(), ALL) == entries(1, 2)
    assert log.hard_state() == HardState()


@pytest.mark.parametrize("vote", [None, "node2", "", "ü"])
def test_hard_state_is_stored_with_and_without_entries(
    log: MemoryLog | RocksLog, vote: str | None
) -> None:
    """No vote is different from a vote for an empty id."""
    log.append([], HardState(7, vote))
    assert log.hard_state() == HardState(7, vote)
    log.append(entries(1, 1, term=8), HardState(8, None))
    assert log.hard_state() == HardState(8, None)
    log.append(entries(2, 2, term=8))
    assert log.hard_state() == HardState(8, None)


def test_configuration_entries_follow_truncation_replacement_and_compaction(
    log: MemoryLog | RocksLog,
) -> None:
    first, second, third = (entry(index, 1, EntryKind.CONFIGURATION) for index in (1, 3, 5))
    log.append([first, entry(2), second, entry(4), third])
    assert log.configuration_entries() == [first, second, third]
    log.append([entry(5, 2)])
    assert log.configuration_entries() == [first, second]
    log.append([entry(3, 3), entry(4, 3, EntryKind.CONFIGURATION)])
    assert log.configuration_entries() == [first, entry(4, 3, EntryKind.CONFIGURATION)]
    log.record_snapshot(snapshot(3, 3))
    log.drop_prefix(2)
    assert log.configuration_entries() == [entry(4, 3, EntryKind.CONFIGURATION)]


def test_dropping_a_prefix_keeps_its_last_term(log: MemoryLog | RocksLog) -> None:
    log.append([*entries(1, 4), *entries(5, 9, term=2)])
    log.record_snapshot(snapshot(6, 2))
    log.drop_prefix(5)
    assert (log.first_index(), log.last_index()) == (6, 9)
    assert (log.term(5), log.term(6)) == (2, 2)
    log.drop_prefix(6)
    assert log.entries(7, 9, ALL) == entries(7, 9, term=2)
    log.append(entries(7, 7, term=3))
    assert log.last_index() == 7


def test_all_entries_can_be_dropped(log: MemoryLog | RocksLog) -> None:
    log.append(entries(1, 4))
    log.record_snapshot(snapshot(4))
    log.drop_prefix(4)
    assert (log.first_index(), log.last_index(), log.term(4)) == (5, 4, 1)
    log.append(entries(5, 5))
    assert log.entries(5, 5, ALL) == entries(5, 5)


@pytest.mark.parametrize("index", [0, 2, 6, 7, 10])
def test_only_existing_entries_that_a_snapshot_includes_can_be_dropped(
    log: MemoryLog | RocksLog, index: int
) -> None:
    log.append(entries(1, 9))
    with pytest.raises(ValueError, match="cannot be dropped"):
        log.drop_prefix(2)
    log.record_snapshot(snapshot(5))
    log.drop_prefix(2)
    with pytest.raises(ValueError, match="entry"):
        log.drop_prefix(index)
    assert (log.first_index(), log.last_index()) == (3, 9)


def test_newest_snapshot_is_recorded(log: MemoryLog | RocksLog) -> None:
    log.append(entries(1, 9))
    log.record_snapshot(snapshot(5))
    log.record_snapshot(snapshot(7))
    assert log.snapshot() == snapshot(7)
    assert log.term(7) == 1


def test_installed_snapshot_replaces_a_shorter_or_conflicting_log(
    log: MemoryLog | RocksLog,
) -> None:
    log.append(entries(1, 3))
    log.install(snapshot(8, 3), 2)
    assert (log.first_index(), log.last_index(), log.term(8)) == (9, 8, 3)
    assert log.snapshot() == snapshot(8, 3)
    log.append(entries(9, 12, term=3))
    log.install(snapshot(10, 4), 3)
    assert (log.first_index(), log.last_index(), log.term(10)) == (11, 10, 4)
    with pytest.raises(Unavailable):
        log.term(11)


def test_installed_snapshot_also_discards_a_matching_log(log: MemoryLog | RocksLog) -> None:
    """The core does not install a snapshot that its log matches (§7)."""
    log.append([*entries(1, 5), entry(6, 1, EntryKind.CONFIGURATION), *entries(7, 9)])
    log.install(snapshot(5, 1), 2)
    assert (log.first_index(), log.last_index(), log.term(5)) == (6, 5, 1)
    assert log.configuration_entries() == []
    with pytest.raises(Unavailable):
        log.term(6)


def test_hard_state_is_installed_with_the_snapshot(
    log: MemoryLog | RocksLog,
) -> None:
    """A last entry with a later term than the current one counts as corruption."""
    log.append(entries(1, 3), HardState(1))
    log.install(snapshot(8, 3), 2, HardState(3, "other"))
    assert log.hard_state() == HardState(3, "other")
    log.install(snapshot(9, 3), 3)
    assert log.hard_state() == HardState(3, "other")


def test_snapshot_older_than_the_compacted_index_is_rejected(log: MemoryLog | RocksLog) -> None:
    log.install(snapshot(8), 2)
    with pytest.raises(ValueError, match="snapshot up to 7"):
        log.install(snapshot(7), 3)


def test_empty_append_and_sync_are_allowed(log: MemoryLog | RocksLog) -> None:
    log.append([])
    log.sync()
    assert log.last_index() == 0
