"""Makes the log and the applied mark durable without blocking the event loop.

The log is synced asynchronously in the kernel, or in a thread. gevent's thread pool would work too,
but it adds Python-level queues and locks to every call. Every write passes here on every member, so
the syncer uses a C queue and an async watcher instead.
"""

from __future__ import annotations

import time
from _queue import SimpleQueue  # the native one: gevent patches what queue exports
from functools import partial
from typing import TYPE_CHECKING, Any

import gevent
from gevent import get_hub
from gevent.monkey import get_original

from anchor.event_loop import aligned_timers, permanent
from anchor.node.sync import in_thread
from anchor.storage.applied_mark import encode_mark, write_mark

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.storage import DataDirectory
    from anchor.storage.log.rocks_log import RocksLog


MARK_SECONDS = 1.0  # how far a crash sets a node back until it has a leader
_READ = 1  # libev's event mask for a readable descriptor


def mark_applied(directory: DataDirectory, machine: StateMachine, marked_index: int) -> None:
    """Keep the applied mark current, forever. An idle node writes nothing."""
    while True:
        gevent.sleep(aligned_timers.until(MARK_SECONDS))
        if (index := machine.applied_index) != marked_index:
            mark = encode_mark(directory, index, machine.applied_term)
            if in_thread(partial(write_mark, directory, mark)):
                marked_index = index


class LogSyncer:
    """Runs a blocking sync in the background, and then calls ``on_finished`` on the event loop.

    That function must not block. It calls ``result``, after which the next sync may begin.
    """

    def __init__(
        self, sync: Callable[[], None], on_finished: Callable[[], None], async_log: RocksLog | None
    ) -> None:
        allocate_lock = get_original("_thread", "allocate_lock")
        self._sync = sync
        self._async_log = async_log
        self._on_finished = on_finished
        self._error: BaseException | None = None
        self._started_at = 0.0
        self._duration_seconds = 0.0
        self._requests: SimpleQueue[bool] = SimpleQueue()  # False stops the thread
        self._exited: Any = allocate_lock()
        self._exited.acquire()
        loop = get_hub().loop
        self._watcher = loop.async_()
        self._watcher.start(self._on_finished)
        self._event: Any = None
        self._is_async = False
        if async_log is not None and async_log.synced_event is not None:
            self._event = loop.io(async_log.synced_event, _READ)
            self._event.start(self._on_synced, async_log)
        permanent.start_thread(self._run)

    def begin(self) -> None:
        """Start a sync and return immediately."""
        self._is_async = self._async_log is not None and self._async_log.begin_sync()
        self._started_at = time.perf_counter()
        if not self._is_async:
            self._requests.put(True)

    def result(self) -> float:
        """Return how many seconds the finished sync took, or raise its error."""
        error, self._error = self._error, None
        if error is not None:
            raise error
        return self._duration_seconds

    def stop(self, timeout_seconds: float) -> bool:
        """Stop the thread after the current sync. Return False if that does not finish in time."""
        self._requests.put(False)
        deadline = time.monotonic() + timeout_seconds
        while self._is_async or not self._exited.acquire(False):
            if time.monotonic() > deadline:
                return False
            gevent.sleep(0.002)  # the exiting thread cannot wake a greenlet
        for watcher in (self._watcher, self._event):
            if watcher is not None:
                watcher.stop()
                watcher.close()
        return True

    def _run(self) -> None:
        """The native thread."""
        while self._requests.get():
            try:
                self._sync()
            except BaseException as error:  # noqa: BLE001 - re-raised by ``result``
                self._error = error
            self._duration_seconds = time.perf_counter() - self._started_at
            self._watcher.send()
        self._exited.release()

    def _on_synced(self, async_log: RocksLog) -> None:
        try:
            async_log.end_sync()
        except Exception as error:  # noqa: BLE001 - as above
            self._error = error
        self._duration_seconds = time.perf_counter() - self._started_at
        self._is_async = False
        self._on_finished()
