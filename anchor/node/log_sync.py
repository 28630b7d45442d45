"""Syncs the log without blocking the hub: the kernel does it if it can, else a native thread.

gevent's own thread pool does this too, with queues, conditions and results in Python around every
call. Every write of every client passes here, on the leader and on each follower, so it is worth a
queue in C on the way there and a watcher on the way back, and best of all no thread.
"""

from __future__ import annotations

import time
from _queue import SimpleQueue  # the native one: gevent patches what queue exports
from typing import TYPE_CHECKING, Any, Protocol

import gevent
from gevent import get_hub, getcurrent
from gevent.monkey import get_original

if TYPE_CHECKING:
    from collections.abc import Callable

    from greenlet import greenlet


_READ = 1  # libev's event


class Background(Protocol):
    """What can make the call without our thread, now and then: ``storage.RocksLog``."""

    @property
    def synced_event(self) -> int | None:
        """A file descriptor that can be read when it is done; None: it never can."""

    def begin_sync(self) -> bool:
        """Begin, and say so; False: it cannot this time."""

    def end_sync(self) -> None:
        """It is done: raise what the call would."""


class Disk:
    """Makes the blocking ``call`` when told to ``begin``; ``wait`` sleeps until it is done.

    Begin again only after a ``wait`` has returned. Whatever ``call`` raises, ``wait`` raises.
    """

    def __init__(self, call: Callable[[], None], background: Background | None = None) -> None:
        allocate_lock = get_original("_thread", "allocate_lock")
        self._call = call
        self._background = background
        self._finished = False
        self._error: BaseException | None = None
        self._began = 0.0
        self._took_seconds = 0.0
        self._parked: greenlet | None = None
        self._begun: SimpleQueue[bool] = SimpleQueue()  # False: end
        self._ended: Any = allocate_lock()
        self._ended.acquire()
        loop = get_hub().loop
        self._watcher = loop.async_()
        self._watcher.start(self._on_finished)
        self._event: Any = None
        self._is_in_background = False
        if background is not None and background.synced_event is not None:
            self._event = loop.io(background.synced_event, _READ)
            self._event.start(self._on_synced, background)
        get_original("_thread", "start_new_thread")(self._run, ())

    def begin(self) -> None:
        """Have the call made; returns at once."""
        self._is_in_background = self._background is not None and self._background.begin_sync()
        self._began = time.perf_counter()
        if not self._is_in_background:
            self._begun.put(True)

    def wait(self) -> float:
        """Sleep until the call that was begun, or is begun meanwhile, has ended: in how long."""
        while not self._finished:
            self._parked = getcurrent()
            try:
                get_hub().switch()
            finally:
                self._parked = None
        self._finished = False
        error, self._error = self._error, None
        if error is not None:
            raise error
        return self._took_seconds

    def stop(self, timeout_seconds: float) -> bool:
        """End the thread, after the call that is under way; False if that does not end in time."""
        self._begun.put(False)
        deadline = time.monotonic() + timeout_seconds
        while self._is_in_background or not self._ended.acquire(False):
            if time.monotonic() > deadline:
                return False
            gevent.sleep(0.002)  # the thread cannot wake a greenlet any more
        for watcher in (self._watcher, self._event):
            if watcher is not None:
                watcher.stop()
                watcher.close()
        return True

    def _run(self) -> None:
        """The native thread."""
        while self._begun.get():
            try:
                self._call()
            except BaseException as error:  # noqa: BLE001 - it is raised where it is waited for
                self._error = error
            self._took_seconds = time.perf_counter() - self._began
            self._watcher.send()
        self._ended.release()

    def _on_synced(self, background: Background) -> None:
        try:
            background.end_sync()
        except Exception as error:  # noqa: BLE001 - as above
            self._error = error
        self._took_seconds = time.perf_counter() - self._began
        self._is_in_background = False
        self._on_finished()

    def _on_finished(self) -> None:
        self._finished = True
        if self._parked is not None:
            self._parked.switch()
