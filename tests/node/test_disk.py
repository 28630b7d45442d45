"""``LogSyncer`` runs a blocking sync without blocking the event loop."""

from __future__ import annotations

import os
import threading
import time

import gevent
import pytest

from anchor.node.log_sync import LogSyncer


def test_the_call_runs_in_a_native_thread_while_the_hub_goes_on() -> None:
    release = threading.Event()
    threads: list[int] = []

    def call() -> None:
        threads.append(threading.get_ident())
        release.wait(5)

    disk = LogSyncer(call)
    disk.begin()
    gevent.spawn_later(0.01, release.set)  # runs only if the event loop is not blocked
    assert 0 < disk.wait() < 5  # seconds
    assert disk.stop(5)
    assert threads != [threading.get_ident()]
    assert release.is_set()


def test_each_begin_is_one_call() -> None:
    calls: list[int] = []
    disk = LogSyncer(lambda: calls.append(len(calls)))
    for _ in range(100):
        disk.begin()
        disk.wait()
    assert disk.stop(5)
    assert calls == list(range(100))


def test_what_the_call_raises_is_raised_where_it_is_waited_for() -> None:
    """A failed fsync must not go unnoticed."""

    def call() -> None:
        raise OSError("no")

    disk = LogSyncer(call)
    disk.begin()
    with pytest.raises(OSError, match="no"):
        disk.wait()
    assert disk.stop(5)


def test_stop_waits_for_the_call_under_way() -> None:
    """The log must not be closed while a sync uses it."""
    finished: list[bool] = []

    def call() -> None:
        time.sleep(0.05)  # a slow disk
        finished.append(True)

    disk = LogSyncer(call)
    disk.begin()
    assert disk.stop(5)
    assert finished == [True]


class Kernel:
    """A log that syncs asynchronously every other time."""

    def __init__(self) -> None:
        self.synced_event, self._done = os.pipe()
        self.begun = 0
        self.error: Exception | None = None

    def begin_sync(self) -> bool:
        self.begun += 1
        if self.begun % 2:
            os.write(self._done, b"x")
        return bool(self.begun % 2)

    def end_sync(self) -> None:
        os.read(self.synced_event, 1)
        if self.error is not None:
            raise self.error


def test_who_can_do_it_in_the_background_is_asked_first() -> None:
    kernel, calls = Kernel(), []
    disk = LogSyncer(lambda: calls.append(kernel.begun), kernel)
    for _ in range(4):
        disk.begin()
        assert 0 <= disk.wait() < 5
    assert calls == [2, 4]
    kernel.error = OSError("no")
    disk.begin()
    with pytest.raises(OSError, match="no"):
        disk.wait()
    assert disk.stop(5)


def test_stop_does_not_wait_for_ever() -> None:
    release = threading.Event()
    disk = LogSyncer(release.wait)  # type: ignore[arg-type]  # what it returns is dropped
    disk.begin()
    assert not disk.stop(0.02)
    release.set()
