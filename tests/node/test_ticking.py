"""Time reaches the core whatever else there is to do."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import pytest

from anchor.node.node import Node
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable


@pytest.mark.parametrize("more", [False, True])
def test_a_tick_is_acted_on_at_once(*, more: bool) -> None:
    """The owner stands in line behind a thousand clients; a heartbeat may not.

    It is woken only for what is left to do.
    """
    done: list[str] = []

    def note(what: str) -> Callable[..., None]:
        return lambda *_: done.append(what)

    def work() -> bool:
        done.append("work")
        node._dead = True  # one tick is enough
        return more

    node = SimpleNamespace(
        _dead=False,
        _beat_seconds=0.001,
        _patience_seconds=lambda: 1.0,
        _next_sweep=float("inf"),
        _work=work,
        _wake=SimpleNamespace(set=note("wake")),
        catch_up_with_time=note("time"),
        vitals=SimpleNamespace(timer_fired=note("lag")),
        _distance=SimpleNamespace(record_timer_lag=lambda _seconds: None),
    )
    Node._tick(cast("Node", node))
    assert done == ["lag", "time", "work", *(["wake"] if more else [])]


def test_those_who_look_round_do_it_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whenever they begin to wait, and however long their work took."""
    monkeypatch.setattr(aligned_timers, "_EPOCH", 3.25)
    wake_ups = set()
    for now in (50.0, 50.02, 50.07):
        monkeypatch.setattr("time.monotonic", lambda now=now: now)
        wake_ups |= {round(now + aligned_timers.until(interval), 6) for interval in (0.1, 0.2, 0.5)}
    assert wake_ups == {50.05, 50.15, 50.25}


def test_who_comes_early_waits_for_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """A timer may ring a moment too soon: that must not make two of one."""
    monkeypatch.setattr(aligned_timers, "_EPOCH", 0.0)
    monkeypatch.setattr("time.monotonic", lambda: 99.999)
    assert aligned_timers.until(0.1) == pytest.approx(0.101)
    monkeypatch.setattr("time.monotonic", lambda: 100.03)
    assert aligned_timers.until(0.1) == pytest.approx(0.07)
