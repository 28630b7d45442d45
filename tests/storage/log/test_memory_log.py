"""The simulated power cut of the in-memory log."""

from __future__ import annotations

from anchor.raft import HardState
from tests.support.storage.builders import entries, snapshot
from tests.support.storage.memory_log import MemoryLog


def test_crash_loses_unsynced_entries_hard_state_and_snapshot() -> None:
    log = MemoryLog()
    log.append(entries(1, 4), HardState(1, "a"))
    log.record_snapshot(snapshot(3))
    log.sync()
    log.append(entries(3, 9, term=2), HardState(2, "b"))
    log.record_snapshot(snapshot(4))
    log.drop_prefix(2)
    log.crash()
    assert log.entries(1, 4, 1 << 30) == entries(1, 4)
    assert log.hard_state() == HardState(1, "a")
    assert log.snapshot() == snapshot(3)


def test_synced_contents_are_not_changed_by_later_writes() -> None:
    log = MemoryLog()
    log.append(entries(1, 2))
    log.sync()
    for _ in range(2):
        log.append(entries(2, 5, term=3))
        log.crash()
        assert log.entries(1, 2, 1 << 30) == entries(1, 2)
