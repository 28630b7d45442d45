"""Raft gets its ticks however busy the node is, and periodic timers fire together."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from anchor.event_loop import aligned_timers
from anchor.node.node import Node


def test_a_tick_runs_the_replica_immediately() -> None:
    """The work loop may be queued behind a thousand clients, and a heartbeat must not wait."""
    steps: list[str] = []

    def step() -> None:
        steps.append("step")
        loop.is_dead = True  # one tick is enough

    loop = SimpleNamespace(
        is_dead=False,
        heartbeat_seconds=0.001,
        advance_clock=lambda: steps.append("clock"),
        step=step,
        seconds_until=lambda _ticks: 1.0,
    )
    node = Mock(loop=loop, _next_sweep=float("inf"))
    node.raft.ticks_until_election = 10
    Node._tick(node)
    assert steps == ["clock", "step"]


def test_periodic_timers_fire_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regardless of when each starts waiting."""
    monkeypatch.setattr(aligned_timers, "_EPOCH", 3.25)
    wake_ups = set()
    for now in (50.0, 50.02, 50.07):
        monkeypatch.setattr("time.monotonic", lambda now=now: now)
        wake_ups |= {round(now + aligned_timers.until(interval), 6) for interval in (0.1, 0.2, 0.5)}
    assert wake_ups == {50.05, 50.15, 50.25}


def test_an_early_wake_up_waits_for_the_next_period(monkeypatch: pytest.MonkeyPatch) -> None:
    """A timer that fires slightly early must not fire twice in one period."""
    monkeypatch.setattr(aligned_timers, "_EPOCH", 0.0)
    monkeypatch.setattr("time.monotonic", lambda: 99.999)
    assert aligned_timers.until(0.1) == pytest.approx(0.101)
    monkeypatch.setattr("time.monotonic", lambda: 100.03)
    assert aligned_timers.until(0.1) == pytest.approx(0.07)
