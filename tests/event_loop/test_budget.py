"""Budgets grant their shares in order, and lose none."""

from types import SimpleNamespace
from unittest.mock import Mock

import gevent
import pytest

from anchor.event_loop.budget import Budget, ReclaimingBudget


def spawn(function, *arguments, **options):
    """Start a greenlet, and let it run until it waits."""
    greenlet = gevent.spawn(function, *arguments, **options)
    gevent.sleep(0)
    return greenlet


def test_no_waiter_overtakes_another_even_if_it_would_fit():
    budget = Budget(100)
    assert budget.reserve(60)
    waiting = [spawn(budget.reserve, size) for size in (50, 10, 41)]
    assert (budget.used, budget.waiting) == (60, 3)
    budget.release(60)
    assert [each.get() for each in waiting[:2]] == [True, True]
    assert (budget.used, budget.waiting) == (60, 1)
    budget.release(10)
    assert waiting[2].get()


def test_a_timeout_follows_the_clock_and_admits_the_waiters_behind():
    clock = SimpleNamespace(now=0.0)
    budget = Budget(100, lambda: clock.now)
    assert budget.reserve(60)
    assert not budget.reserve(50, 0)
    first, second = spawn(budget.reserve, 50, 0.01), spawn(budget.reserve, 40)
    first.join(0.15)
    assert budget.waiting == 2
    clock.now = 1
    assert (first.get(), second.get(), budget.used) == (False, True, 100)


def test_a_size_above_the_limit_is_admitted_alone():
    budget = Budget(100)
    assert budget.reserve(300, 0)
    assert not budget.reserve(1, 0)
    budget.release(300)
    assert budget.reserve(100, 0)


def test_a_cancelled_waiter_reserves_nothing():
    budget = Budget(100)
    assert budget.reserve(60)
    first, second = spawn(budget.reserve, 50, owner="call"), spawn(budget.reserve, 40)
    budget.cancel("another call")
    budget.cancel("call")
    assert (first.get(), second.get(), budget.used) == (False, True, 100)


def test_a_holder_that_is_cancelled_as_it_gets_its_share_returns_it():
    budget, holder, cancelled = ReclaimingBudget(1), Mock(), Mock()
    assert budget.try_acquire(holder, 1)
    waiting = spawn(pytest.raises, TimeoutError, budget.acquire, cancelled, 1, 60)
    cancelled.check_cancelled.side_effect = TimeoutError
    budget.release_share(holder)
    waiting.get()
    assert (budget.used, budget.waiting) == (0, 0)


def test_connections_take_turns_after_the_priority_queue():
    budget, holder, order = ReclaimingBudget(1), Mock(), []

    def use(name, **options):
        own = Mock()
        assert budget.acquire(own, 1, 60, **options)
        order.append(name)
        budget.release_share(own)

    assert budget.try_acquire(holder, 1)
    users = [spawn(use, name, connection_id=ord(name)) for name in "aaab"]
    users.append(spawn(use, "!", first=True))
    holder.reclaim.side_effect = lambda: budget.release_share(holder)
    gevent.joinall(users, raise_error=True)
    assert "".join(order) == "!abaa"
