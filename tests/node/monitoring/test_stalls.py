"""The stall monitor measures iterations of a real event loop."""

from __future__ import annotations

import gc
import subprocess
import sys
import time
from collections.abc import Iterator
from itertools import count

import gevent
import pytest

from anchor.event_loop.yielding import yield_to_loop
from anchor.node.monitoring import stalls
from anchor.node.monitoring.stalls import RecentMaximum, StallMonitor
from tests.node.monitoring.fake_node import FakeNode
from tests.support.clock import Clock


@pytest.fixture
def monitored() -> Iterator[tuple[StallMonitor, Clock]]:
    """A running monitor and its clock."""
    clock = Clock(1.0)
    monitor = StallMonitor(clock, clock, count().__next__)
    monitor.start()
    yield monitor, clock
    monitor.stop()


def burn_cpu(seconds: float) -> None:
    """Compute without yielding, until both CPU clocks agree. A paused machine advances only one."""
    ticks = stalls._tick_clock()
    deadline, tick_deadline = time.thread_time() + seconds, ticks() + seconds
    while time.thread_time() < deadline or ticks() < tick_deadline:
        pass


def test_work_between_two_polls_is_one_stall(monitored: tuple[StallMonitor, Clock]) -> None:
    """Switching greenlets does not end an iteration; only polling the sockets does."""
    monitor, clock = monitored
    for _ in range(10):
        clock.now += 0.002
        yield_to_loop()
    assert monitor.cpu.value == pytest.approx(0.002)
    clock.now += 0.01
    gevent.spawn(setattr, clock, "now", clock.now + 0.01)
    yield_to_loop()
    assert monitor.cpu.value == pytest.approx(0.02)


def test_short_iterations_add_neither_to_each_other_nor_to_a_stall() -> None:
    clock = Clock(1.0)
    monitor = StallMonitor(clock, clock, clock)
    monitor.start()
    for _ in range(20):
        clock.now += 0.3 * stalls.RESOLUTION_SECONDS
        yield_to_loop()
    short_seconds = monitor.cpu.value
    clock.now += 2 * stalls.RESOLUTION_SECONDS
    yield_to_loop()
    monitor.stop()
    assert short_seconds == pytest.approx(0.3 * stalls.RESOLUTION_SECONDS)
    assert monitor.cpu.value == pytest.approx(2 * stalls.RESOLUTION_SECONDS)


@pytest.mark.system
def test_a_stall_is_logged_with_its_code(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first stall starts the sampler, so the second one has a stack."""
    monkeypatch.setattr(stalls, "LOG_INTERVAL_SECONDS", 0.0)
    monitor = StallMonitor()
    monitor.start()
    try:
        for seconds in (0.2, 0.5):
            burn_cpu(seconds)
            yield_to_loop()
    finally:
        monitor.stop()
    assert monitor.cpu.value >= 0.5
    assert "the event loop stalled for " in caplog.messages[0]
    assert "in burn_cpu (test_stalls.py:" in caplog.messages[-1]


def test_a_stall_names_a_long_garbage_collection(
    monitored: tuple[StallMonitor, Clock], caplog: pytest.LogCaptureFixture
) -> None:
    _, clock = monitored

    class SlowToFree:
        def __init__(self) -> None:
            self.cycle = self

        def __del__(self) -> None:
            clock.now += 0.25

    SlowToFree()
    gc.collect()
    yield_to_loop()
    assert "250 ms of CPU time, in a garbage collection that freed " in caplog.messages[0]


def test_a_pause_of_the_virtual_machine_is_not_cpu_time() -> None:
    """The precise clock advances during such a pause, and the tick clock does not."""
    precise, ticks = Clock(1.0), Clock(1.0)
    monitor = StallMonitor(precise, ticks, count().__next__)
    monitor.start()
    precise.now += 0.1
    ticks.now += 0.004
    yield_to_loop()
    monitor.stop()
    assert monitor.cpu.value == pytest.approx(0.004 + stalls.MAX_TICK_SECONDS)


def test_warnings_are_rate_limited(
    monitored: tuple[StallMonitor, Clock], caplog: pytest.LogCaptureFixture
) -> None:
    """A node that stalls all the time does not flood its log."""
    _, clock = monitored
    for _ in range(3):
        clock.now += 0.25
        yield_to_loop()
    assert len(caplog.messages) == 1


def test_a_maximum_is_reported_for_one_minute() -> None:
    """Then the next largest value takes its place."""
    recent = RecentMaximum()
    recent.add(2.0)
    for _ in range(stalls.WINDOW_SECONDS):
        recent.rotate()
        recent.add(1.0)
    assert recent.value == 2.0
    recent.rotate()
    assert recent.value == 1.0


def test_both_clocks_are_exported() -> None:
    """The alert and the soak test read this metric."""
    node = FakeNode()
    node.stats.stalls.cpu.add(0.25)
    node.stats.timer_fired(0.5)
    assert node.metric("event_loop_stall_max_seconds") == {"cpu": 0.25, "wall": 0.5}


SWITCHING_PROGRAM = """
import gc, sys, time
import gevent
from anchor.node.monitoring import stalls

def descend(depth):
    return [descend(depth - 1)] if depth else gevent.sleep(0)

stalls.SAMPLE_SECONDS, stalls.RESOLUTION_SECONDS = 0.0001, 1e9
sys.setswitchinterval(1e-6)
gc.set_threshold(5, 100_000, 100_000)
monitor = stalls.StallMonitor()
monitor.start()
monitor._on_stall(0, 0.05)
while time.process_time() < 1.5:
    gevent.joinall([gevent.spawn(descend, 3 * depth) for depth in range(20)])
assert monitor._sample[1]
"""


@pytest.mark.system
def test_sampling_while_greenlets_come_and_go_does_not_crash() -> None:
    subprocess.run([sys.executable, "-c", SWITCHING_PROGRAM], check=True)
