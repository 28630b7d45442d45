"""The runtime of a blocking configuration: threads or greenlets whose every wait can be ended."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
import weakref
from typing import TYPE_CHECKING, Any, TypeVar

from anchor.client.config.runtime import sleep
from anchor.client.connections import ConnectionPool
from anchor.client.sockets import TimedSocket
from anchor.client.sync_io import connect_async, run_sync

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from anchor.client.core.credentials import Credentials
    from anchor.client.sync_io import Connection

T = TypeVar("T")

STOP_SECONDS = 1.0
"""How long ``stop`` waits for a thread that is in a callback or in a DNS lookup."""

_ABORT_INTERVAL_SECONDS = 0.02
_PAUSE_SECONDS = 1e-6  # with 0, gevent would not poll its sockets


class Stopped(BaseException):
    """Unwinds a thread of a runtime that was stopped."""


class _Thread(threading.Thread):
    """A thread that ends quietly even if ``threading`` has lost track of it.

    That happens to a greenlet that survives a fork, and to a thread that starts before gevent
    patches the process, as in a Gunicorn worker.
    """

    def _delete(self) -> None:
        with contextlib.suppress(KeyError):
            super()._delete()  # type: ignore[misc]  # private, so it has no stub


class ThreadRuntime:
    """See :class:`anchor.client.config.runtime.Runtime`. It has its own ``connections``."""

    def __init__(self, credentials: Credentials | None) -> None:
        self.connections = ConnectionPool(self._connect)
        self._credentials = credentials
        self._is_stopped = False
        self._condition = threading.Condition()
        self._threads: list[threading.Thread] = []
        self._sockets: weakref.WeakSet[TimedSocket] = weakref.WeakSet()

    def start(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run a coroutine function in a new thread, unless the runtime was stopped."""

        def run() -> None:
            try:
                run_sync(work())
            except BaseException:
                if not self._is_stopped:  # otherwise it is Stopped, or from an aborted socket
                    raise

        with self._condition:
            if not self._is_stopped:
                thread = _Thread(target=run, name=name, daemon=True)
                thread.start()
                self._threads.append(thread)

    def stop(self) -> None:
        """End the threads and close the connections."""
        with self._condition:
            self._is_stopped = True
            self._condition.notify_all()
        self.connections.close()
        deadline = time.monotonic() + STOP_SECONDS
        for thread in self._threads:
            is_other = thread is not threading.current_thread()
            while is_other and thread.is_alive() and time.monotonic() < deadline:
                with self._condition:
                    sockets = list(self._sockets)
                for sock in sockets:  # repeatedly, because it has no effect before ``connect``
                    sock.abort()
                thread.join(_ABORT_INTERVAL_SECONDS)

    def abandon(self) -> None:
        """Stop in a forked child, without waiting and without disturbing the parent.

        Greenlets survive a fork and would read the parent's data, so each socket is replaced by
        one that is at its end.
        """
        self._is_stopped = True
        ended, peer = socket.socketpair()
        peer.close()
        with ended:
            ended.setblocking(False)
            for sock in list(self._sockets):
                with contextlib.suppress(OSError):  # already closed
                    os.dup2(ended.fileno(), sock.fileno(), inheritable=False)

    def notify(self) -> None:
        with self._condition:
            self._condition.notify_all()

    async def wait_until(self, condition: Callable[[], object], seconds: float) -> bool:
        timeout = None if seconds >= threading.TIMEOUT_MAX else max(0.0, seconds)
        with self._condition:
            is_true = self._condition.wait_for(lambda: self._is_stopped or condition(), timeout)
        self._check()
        return bool(is_true)

    async def sleep(self, seconds: float) -> None:
        await sleep(self, seconds)

    async def pause(self) -> None:
        time.sleep(_PAUSE_SECONDS)  # noqa: ASYNC251 - there is no event loop
        self._check()

    async def call(self, callback: Callable[[T], object], argument: T) -> BaseException | None:
        self._check()
        try:
            callback(argument)
        except BaseException as error:  # noqa: BLE001 - even SystemExit would end only this thread
            return error
        return None

    def _check(self) -> None:
        if self._is_stopped:
            raise Stopped

    async def _connect(self, endpoint: str, timeout: float) -> Connection:
        self._check()
        with contextlib.ExitStack() as duplicates:

            def track(sock: socket.socket) -> None:
                # A duplicate can abort the TLS handshake too, which takes over the original.
                duplicate = TimedSocket(sock.dup(), 0.0)
                duplicates.callback(duplicate.close)
                self._track(duplicate)

            connection = await connect_async(endpoint, timeout, self._credentials, track)
        self._track(connection.timed)
        if self._is_stopped:
            connection.close()
            raise Stopped
        return connection

    def _track(self, sock: TimedSocket) -> None:
        with self._condition:
            self._sockets.add(sock)
