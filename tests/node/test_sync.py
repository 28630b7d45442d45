"""No wake-up is lost, and none reaches the wrong greenlet."""

from __future__ import annotations

import time

import gevent

from anchor.node.sync import Signal, Timer, Waiter
from anchor.replica.errors import NoLeader


def test_a_signal_set_before_the_wait_is_not_lost() -> None:
    signal = Signal()
    signal.set()
    with gevent.Timeout(1):
        signal.wait()


def test_a_signal_wakes_once_for_many_sets() -> None:
    signal = Signal()
    woken: list[int] = []

    def work() -> None:
        while True:
            signal.wait()
            woken.append(len(woken))

    worker = gevent.spawn(work)
    gevent.idle()
    for _ in range(5):
        signal.set()
    gevent.idle()
    assert woken == [0]
    signal.set()
    gevent.idle()
    assert woken == [0, 1]
    worker.kill()


def test_a_timer_fires_once_and_never_early() -> None:
    fired: list[float] = []
    timer = Timer(0.005, lambda: fired.append(time.monotonic()))
    for count in range(1, 4):
        started_at = time.monotonic()
        timer.set()
        timer.set()
        gevent.sleep(0.01)
        assert len(fired) == count
        assert fired[-1] - started_at > 0.0045


def test_a_waiter_gets_an_outcome_set_before_or_after_the_wait() -> None:
    early, late = Waiter(1.0), Waiter(1.0)
    early.resolve("early")
    sleeper = gevent.spawn(late.wait)
    gevent.idle()
    late.resolve("late")
    assert early.wait() == "early"
    assert sleeper.get(timeout=1) == "late"


def test_only_the_first_outcome_counts() -> None:
    waiter = Waiter(1.0)
    waiter.resolve("answer")
    waiter.resolve(NoLeader("too late"))
    assert waiter.wait() == "answer"


def test_a_killed_waiter_is_not_woken_later() -> None:
    """Its greenlet may be blocked on something else by then."""
    waiter = Waiter(1.0)
    steps: list[str] = []

    def wait_then_sleep() -> None:
        try:
            waiter.wait()
        except gevent.GreenletExit:
            steps.append("killed")
            gevent.sleep(0.05)  # a stray wake-up would end this at once
            steps.append("slept")

    sleeper = gevent.spawn(wait_then_sleep)
    gevent.idle()
    loop = gevent.get_hub().loop
    started_at = loop.now()
    sleeper.kill(block=False)
    waiter.resolve("answer")
    sleeper.join()
    assert steps == ["killed", "slept"]
    assert loop.now() - started_at >= 0.04
