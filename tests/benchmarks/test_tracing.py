"""The write timeline, built from lines in the format of ``perf script``."""

from __future__ import annotations

import platform

import pytest

from tests.benchmarks.tracing import (
    CLIENT,
    LOG,
    TraceEvent,
    draw_timeline,
    median_timeline,
    parse_events,
)
from tests.tiers import UNSUPPORTED

NODES = {7: "node1", 8: "node1", 9: "node2"}
FILES = {7: {5: CLIENT, 6: "node2"}, 8: {}, 9: {4: "a peer"}}


def call(thread: int, microseconds: float, way: str, what: str) -> str:
    """One line of ``perf script``."""
    return f" {thread} {microseconds / 1e6:.6f}: raw_syscalls:sys_{way}: NR {what}"


@pytest.mark.skipif(
    platform.machine() != "x86_64", reason=f"{UNSUPPORTED}x86_64 system call numbers"
)
def test_only_system_calls_that_belong_to_a_write_are_kept() -> None:
    """Failed calls and calls on unrelated files are ignored."""
    lines = [
        call(7, 10, "enter", "45 (5, 0, 0)"),
        call(7, 11, "exit", "45 = -11"),
        call(7, 20, "enter", "45 (5, 0, 0)"),
        call(7, 22, "exit", "45 = 100"),
        call(7, 30, "enter", "44 (6, 0, 0)"),
        call(9, 33, "enter", "45 (4, 0, 0)"),
        call(7, 35, "exit", "44 = 80"),
        call(9, 36, "exit", "45 = 80"),
        call(8, 40, "enter", "75 (e, 0, 0)"),
        call(8, 90, "exit", "75 = 0"),
        call(7, 95, "enter", "1 (63, 0, 0)"),
        call(7, 96, "exit", "1 = 8"),
    ]
    events = [
        (22, "node1", "receives from", CLIENT),
        (30, "node1", "sends to", "node2"),
        (36, "node2", "receives from", "a peer"),
        (90, "node1", "has synced", LOG),
    ]
    found = sorted(parse_events(lines, NODES, FILES))
    assert [(round(when), *what) for when, *what in found] == events


def test_each_event_is_drawn_at_its_median_time() -> None:
    """Times count from when the leader receives the request. Rare events are omitted."""
    events = [
        TraceEvent(1000 * write + later, "node1", what, CLIENT)
        for write, took in enumerate((10, 30, 20))
        for later, what in ((0, "receives from"), (took, "sends to"))
    ]
    events.append(TraceEvent(1005, "node1", "sends to", "node2"))
    found = median_timeline(events, "node1")
    assert found == [
        TraceEvent(0, "node1", "receives from", CLIENT),
        TraceEvent(20, "node1", "sends to", CLIENT),
    ]
    assert draw_timeline(found).splitlines()[1].endswith("· node1 sends to its client")
