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


def acquire(budget: BodyBudget, size: int, log: list[int]) -> None:
    """Wait for the budget and log the size that was admitted."""
    budget.acquire(size, 5)
    log.append(size)


def test_waiters_are_admitted_in_order() -> None:
    """No request overtakes another, even if it would fit."""
    budget, log = BodyBudget(100, Clock()), list[int]()
    budget.acquire(60)
    waiting = [gevent.spawn(acquire, budget, size, log) for size in (50, 10, 41)]
    gevent.sleep(0)
    assert log == []
    budget.release(60)
    gevent.joinall(waiting[:2])
    assert log == [50, 10]
    budget.release(10)
    gevent.joinall(waiting)
    assert log == [50, 10, 41]


def test_a_waiter_is_rejected_after_its_timeout() -> None:
    """The waiters behind it are then admitted. A timeout of zero rejects at once."""
    clock = Clock()
    budget = BodyBudget(100, clock)
    budget.acquire(60)
    with pytest.raises(Problem, match="too many large values"):
        budget.acquire(50)
    waiting = gevent.spawn(budget.acquire, 50, 5)
    gevent.sleep(0)
    clock.now = 3
    second = gevent.spawn(budget.acquire, 40, 5)
    gevent.sleep(0)
    clock.now = 5
    budget.expire()
    second.get()
    with pytest.raises(Problem) as raised:
        waiting.get()
    assert (raised.value.status, raised.value.retryable) == (503, True)


def test_a_size_above_the_limit_is_admitted_alone() -> None:
    budget = BodyBudget(100, Clock())
    budget.acquire(300)
    with pytest.raises(Problem):
        budget.acquire(1)
    budget.release(300)
    budget.acquire(100)
