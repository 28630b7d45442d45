"""The memory budget for large bodies: a FIFO queue with timeouts."""

from __future__ import annotations

import gevent
import pytest

from anchor.api.http.responses import Problem
from anchor.api.net.body_budget import BodyBudget


class Clock:
    """A clock that the test sets."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


def take(capacity: BodyBudget, size: int, log: list[int]) -> None:
    """Wait for the budget and log the size that was admitted."""
    capacity.acquire(size, 5)
    log.append(size)


def test_who_finds_no_room_waits_in_line() -> None:
    """No request overtakes another, even if it would fit."""
    capacity, log = BodyBudget(100, Clock()), list[int]()
    capacity.acquire(60)
    waiting = [gevent.spawn(take, capacity, size, log) for size in (50, 10, 41)]
    gevent.sleep(0)
    assert log == []
    capacity.release(60)
    gevent.joinall(waiting[:2])
    assert log == [50, 10]
    capacity.release(10)
    gevent.joinall(waiting)
    assert log == [50, 10, 41]


def test_who_waits_too_long_is_refused() -> None:
    """The waiters behind it are then admitted. A timeout of zero rejects at once."""
    clock = Clock()
    capacity = BodyBudget(100, clock)
    capacity.acquire(60)
    with pytest.raises(Problem, match="too many large values"):
        capacity.acquire(50)
    waiting = gevent.spawn(capacity.acquire, 50, 5)
    gevent.sleep(0)
    clock.now = 3
    behind = gevent.spawn(capacity.acquire, 40, 5)
    gevent.sleep(0)
    clock.now = 5
    capacity.expire()
    behind.get()
    with pytest.raises(Problem) as refused:
        waiting.get()
    assert (refused.value.status, refused.value.retryable) == (503, True)


def test_what_is_larger_than_all_room_gets_it_alone() -> None:
    capacity = BodyBudget(100, Clock())
    capacity.acquire(300)
    with pytest.raises(Problem):
        capacity.acquire(1)
    capacity.release(300)
    capacity.acquire(100)
