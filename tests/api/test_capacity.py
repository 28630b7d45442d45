"""Capacity for what is large: in line, for a while."""

from __future__ import annotations

import gevent
import pytest

from anchor.api.http.responses import Problem
from anchor.api.net.body_budget import Capacity


class Clock:
    """Says what a test has set."""

    now = 0.0

    def __call__(self) -> float:
        """Say it."""
        return self.now


def take(capacity: Capacity, size: int, log: list[int]) -> None:
    """Wait for capacity, and note who got it."""
    capacity.take(size, 5)
    log.append(size)


def test_who_finds_no_room_waits_in_line() -> None:
    """Nobody overtakes, not even where it would fit."""
    capacity, log = Capacity(100, Clock()), list[int]()
    capacity.take(60)
    waiting = [gevent.spawn(take, capacity, size, log) for size in (50, 10, 41)]
    gevent.sleep(0)
    assert log == []
    capacity.give_back(60)
    gevent.joinall(waiting[:2])
    assert log == [50, 10]
    capacity.give_back(10)
    gevent.joinall(waiting)
    assert log == [50, 10, 41]


def test_who_waits_too_long_is_refused() -> None:
    """And whoever has no patience, at once; those behind get their turn."""
    clock = Clock()
    capacity = Capacity(100, clock)
    capacity.take(60)
    with pytest.raises(Problem, match="too many large values"):
        capacity.take(50)
    waiting = gevent.spawn(capacity.take, 50, 5)
    gevent.sleep(0)
    clock.now = 3
    behind = gevent.spawn(capacity.take, 40, 5)
    gevent.sleep(0)
    clock.now = 5
    capacity.expire()
    behind.get()
    with pytest.raises(Problem) as refused:
        waiting.get()
    assert (refused.value.status, refused.value.retryable) == (503, True)


def test_what_is_larger_than_all_room_gets_it_alone() -> None:
    """Else it never would."""
    capacity = Capacity(100, Clock())
    capacity.take(300)
    with pytest.raises(Problem):
        capacity.take(1)
    capacity.give_back(300)
    capacity.take(100)
