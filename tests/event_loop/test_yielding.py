"""Long tasks take turns on the event loop."""

import socket

import gevent
from gevent.socket import wait_read

from anchor.event_loop import yielding
from anchor.event_loop.yielding import Yielder, yield_fairly


def take_turns(name, log):
    for _ in range(3):
        yield_fairly()
        log.append(name)


def test_a_long_task_does_not_starve_the_others():
    log = []
    gevent.joinall([gevent.spawn(take_turns, name, log) for name in "abc"], raise_error=True)
    assert "".join(log) == "abcabcabc"


def test_a_killed_task_passes_its_turn_on():
    log = []
    tasks = [gevent.spawn(take_turns, name, log) for name in "abcd"]
    gevent.spawn(gevent.killall, [tasks[0], tasks[2]]).join()
    gevent.joinall(tasks, timeout=60)
    assert (log.count("b"), log.count("d")) == (3, 3)


def run_beside_busy_loop(monkeypatch, deferral_seconds, keeps_busy):
    """Return the order of a long task's steps and of the loop iterations that have events."""
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)
    monkeypatch.setattr(yielding, "MAX_DEFERRAL_SECONDS", deferral_seconds)
    log = []

    def long_task():
        yielder = Yielder()
        for _ in range(3):
            yielder.maybe_yield()
            log.append("long")

    def requests():
        while keeps_busy(log):
            wait_read(readable.fileno())
            log.append("short")

    readable, other = socket.socketpair()
    with readable, other:
        other.send(b"x")
        gevent.joinall([gevent.spawn(requests), gevent.spawn(long_task)], raise_error=True)
    return log


def test_a_long_task_waits_until_the_loop_is_idle(monkeypatch):
    log = run_beside_busy_loop(monkeypatch, 600, lambda log: len(log) < 5)
    assert log == ["short"] * 5 + ["long"] * 3


def test_a_long_task_finishes_although_the_loop_is_never_idle(monkeypatch):
    log = run_beside_busy_loop(monkeypatch, 0.001, lambda log: log.count("long") < 3)
    assert log.count("long") == 3
    assert "short" in log
