"""Timing of commits, applies and syncs, and event-loop lag."""

from __future__ import annotations

import pytest

from anchor.node.events import Events
from anchor.node.machine import NodeMachine
from anchor.node.recorders.timing import (
    WARNING_INTERVAL_SECONDS,
    CommitTimer,
    LoopLag,
    SyncTimer,
)
from anchor.raft import Entry, EntryKind
from tests.support.clock import Clock
from tests.support.fsm.stores import DictStore


@pytest.fixture
def clock() -> Clock:
    return Clock()


def entries(first: int, last: int) -> list[Entry]:
    """Return no-op entries."""
    return [Entry(index, 1, EntryKind.NOOP, b"") for index in range(first, last + 1)]


def test_each_append_is_timed_until_all_of_it_is_committed(clock: Clock) -> None:
    commits = CommitTimer(clock)
    commits.written(1, 2)
    clock.now = 1.0
    commits.written(3, 5)
    clock.now = 3.0
    commits.committed(4)
    assert (commits.durations.count, commits.durations.sum_seconds) == (1, 3.0)
    commits.committed(5)
    assert (commits.durations.count, commits.durations.sum_seconds) == (2, 5.0)


def test_overwritten_entries_are_not_timed(clock: Clock) -> None:
    commits = CommitTimer(clock)
    commits.written(1, 2)
    commits.written(3, 4)
    clock.now = 9.0
    commits.written(2, 4)
    commits.committed(4)
    assert (commits.durations.count, commits.durations.sum_seconds) == (1, 0.0)


def test_apply_records_both_commit_and_apply_times() -> None:
    machine = NodeMachine(DictStore())
    machine.commits.written(1, 3)
    assert machine.apply([]) == []
    assert machine.durations.count == 0
    machine.apply(entries(1, 3))
    assert machine.applied_index == 3
    assert (machine.durations.count, machine.commits.durations.count) == (1, 1)


def test_slow_sync_warnings_are_rate_limited(clock: Clock) -> None:
    """The next warning has the count and the worst time."""
    events = Events()
    syncs = SyncTimer(events, 0.5, clock)
    for seconds in (0.001, 0.6, 0.9, 0.7):
        syncs.record(seconds)
    clock.now = WARNING_INTERVAL_SECONDS
    syncs.record(0.1)
    syncs.record(0.5)
    assert [event.message for event in events.after(0)] == [
        "the disk is slow: syncing the log took 0.60 s",
        "the disk is slow: syncing the log took 0.90 s, and 2 more syncs were slow",
    ]
    assert syncs.durations.count == 6


def test_loop_lag_warnings_are_rate_limited(clock: Clock) -> None:
    events = Events()
    hub_lag = LoopLag(events, 1.0, clock)
    for seconds in (0.001, 0.9, 8.0, 2.0):
        hub_lag.add(seconds)
    clock.now = WARNING_INTERVAL_SECONDS
    hub_lag.add(1.0)
    assert [event.message for event in events.after(0)] == [
        "the event loop ran 8.00 s late: the process was paused or starved",
        "the event loop ran 1.00 s late: the process was paused or starved",
    ]
    assert hub_lag.count == 5
