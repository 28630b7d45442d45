"""``LogSyncer`` runs a blocking sync without blocking the event loop."""

from __future__ import annotations

import os
import threading
import time

import gevent
import pytest
from gevent.event import Event

from anchor.node.log_sync import LogSyncer


class Syncer(LogSyncer):
    """A syncer whose results a test can wait for."""

    def __init__(self, sync, async_log=None) -> None:
        self._has_result = Event()
        super().__init__(sync, self._has_result.set, async_log)

    def wait(self) -> float:
        assert self._has_result.wait(5)
        self._has_result.clear()
        return self.result()


def test_the_sync_runs_in_a_native_thread() -> None:
    release = threading.Event()
    threads: list[int] = []

    def call() -> None:
        threads.append(threading.get_ident())
        release.wait(5)

    syncer = Syncer(call)
    syncer.begin()
    gevent.spawn_later(0.01, release.set)  # runs only if the event loop is not blocked
    assert 0 < syncer.wait() < 5  # seconds
    assert syncer.stop(5)
    assert threads != [threading.get_ident()]
    assert release.is_set()


def test_each_begin_is_one_sync() -> None:
    calls: list[int] = []
    syncer = Syncer(lambda: calls.append(len(calls)))
    for _ in range(100):
        syncer.begin()
        syncer.wait()
    assert syncer.stop(5)
    assert calls == list(range(100))


def test_the_result_is_the_error_of_the_sync() -> None:
    """A failed fsync must not go unnoticed."""

    def call() -> None:
        raise OSError("no")

    syncer = Syncer(call)
    syncer.begin()
    with pytest.raises(OSError, match="no"):
        syncer.wait()
    assert syncer.stop(5)


def test_stop_waits_for_the_running_sync() -> None:
    """The log must not be closed while a sync uses it."""
    finished: list[bool] = []

    def call() -> None:
        time.sleep(0.05)  # a slow disk
        finished.append(True)

    syncer = Syncer(call)
    syncer.begin()
    assert syncer.stop(5)
    assert finished == [True]


class AsyncLog:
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


def test_an_asynchronous_sync_is_preferred_to_the_thread() -> None:
    log, calls = AsyncLog(), []
    syncer = Syncer(lambda: calls.append(log.begun), log)
    for _ in range(4):
        syncer.begin()
        assert 0 <= syncer.wait() < 5
    assert calls == [2, 4]
    log.error = OSError("no")
    syncer.begin()
    with pytest.raises(OSError, match="no"):
        syncer.wait()
    assert syncer.stop(5)


def test_stop_times_out_on_a_hung_disk() -> None:
    release = threading.Event()
    syncer = Syncer(release.wait)  # type: ignore[arg-type]  # what it returns is dropped
    syncer.begin()
    assert not syncer.stop(0.02)
    release.set()
