"""The configuration of the blocking client.

It runs on threads or greenlets whose every wait can be interrupted.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import socket
import threading
import time
import weakref
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.follower import Callbacks, updaters
from anchor.client.config.guard import Guard
from anchor.client.config.mirror import ConfigView, Mirror, sleep
from anchor.client.core.callbacks import reject_async, synchronous
from anchor.client.errors import ClientError
from anchor.client.http.fork_safety import (
    call_after_fork,
    call_in_uwsgi_worker,
    detect_fork,
    is_uwsgi_parent,
    prepare_for_threads,
    start_threads_later,
)
from anchor.client.http.pool import ConnectionPool
from anchor.client.sync_io import Closing, TimedSocket, connect_async, run_sync

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator

    from anchor.client.config.layers import Prefixes
    from anchor.client.config.snapshot import ConfigSnapshot, ConfigUpdate
    from anchor.client.core.operations import Operations
    from anchor.client.http.credentials import Credentials
    from anchor.client.sync_io import Connection

CATCH_UP_SECONDS = 1.0
"""How long a new worker of uWSGI waits for current values."""

_open: dict[int, Config[Any]] = {}  # by ID, because a mapping is not hashable


class Config[K: (str, bytes), V = Any](ConfigView[K, V], Closing):
    """The keys below a prefix, kept current by background threads. Call ``close``, or use ``with``.

    Any thread can read it. In a forked child it keeps itself current too.
    """

    def __init__(  # noqa: PLR0913, PLR0917 - the client's parts and the caller's options
        self,
        operations: Operations[Any],
        credentials: Credentials | None,
        prefix: Prefixes[K],
        on_change: Callable[[ConfigUpdate[K, V]], object] | None,
        on_error: Callable[[ClientError], object] | None,
        guard: Guard[K] | None = None,
    ) -> None:
        super().__init__(operations)
        guard = guard or Guard(prefix)
        self._credentials: Credentials | None = credentials
        reject_async(on_change, on_error)
        self._callbacks: Callbacks[K] = Callbacks(synchronous(on_change), synchronous(on_error))
        self._runtime: ThreadRuntime = ThreadRuntime(credentials)
        self._mirror: Mirror[K] = Mirror(guard.layers, self._runtime, has_checks=guard.has_checks)
        self._guard: Guard[K] = guard
        run_sync(guard.load(operations, self._mirror))
        self._callbacks.start_at(self._mirror.visible)
        self._is_started: bool = False
        self._is_deferred: bool = is_uwsgi_parent()  # until a worker has caught up
        _open[id(self)] = self
        if not self._is_deferred:
            self._ensure_started()

    def wait_for(
        self, revision: int | None = None, *, timeout: float | None = None
    ) -> ConfigSnapshot[K, V]:
        """Wait until a revision, or the result of ``put``, is visible; return the snapshot.

        Without a revision, wait for every write that was acknowledged before this call. Raises
        ConfigTimeout after ``timeout`` seconds (by default the client's), or ``error`` if that is
        permanent, or InvalidConfig if ``validate`` has rejected the keys.
        """
        self._ensure_started()
        try:
            return run_sync(self._wait_for(revision, timeout))
        except Stopped:
            raise self._mirror.closed_error() from None

    def close(self) -> None:
        """Stop the updates. The last values remain readable."""
        detect_fork()
        _open.pop(id(self), None)
        self._is_deferred = False
        self._mirror.is_closed = True
        self._runtime.stop()
        if reporter := self._guard.reporter:
            run_sync(reporter.close(self._operations))

    def _current_mirror(self) -> Mirror[K]:
        if self._is_deferred and not is_uwsgi_parent():
            _start_deferred()
        detect_fork()
        return self._mirror

    def _catch_up(self, deadline: float) -> None:
        self._ensure_started()  # Without a master, the parent itself becomes a worker.
        with contextlib.suppress(ClientError, RuntimeError, Stopped):  # ``staleness`` shows it
            run_sync(self._mirror.wait_for(None, deadline - clock()))
        self._is_deferred = False

    def _ensure_started(self) -> None:
        detect_fork()
        if self._is_started:
            return
        self._is_started = True
        try:
            self._start(self._runtime, self._mirror)
        except BaseException:  # too many threads, or a signal: the caller will not close it
            self.close()
            raise

    def _start(self, runtime: ThreadRuntime, mirror: Mirror[K]) -> None:
        operations = self._operations.reading_through(runtime.connections, runtime.sleep)
        operations = self._guard.reader(operations)
        for name, work in updaters(operations, mirror):
            runtime.start(name, work)
        runtime.start("config-callbacks", partial(self._callbacks.run, mirror))
        if self._guard.has_checks:
            runtime.start("config-guard", partial(self._guard.run, operations, mirror))
        if reporter := self._guard.reporter:
            runtime.start("config-reporter", partial(reporter.run, operations, mirror))

    def _continue_in_child(self) -> None:
        self._is_started = True
        self._runtime.abandon()
        self._runtime = ThreadRuntime(self._credentials)
        self._mirror = self._mirror.copy(self._runtime)
        with self._reporting_thread_failure():
            start_threads_later(partial(self._start_in_child, self._runtime, self._mirror))

    def _start_in_child(self, runtime: ThreadRuntime, mirror: Mirror[K]) -> None:
        with self._reporting_thread_failure():
            self._start(runtime, mirror)

    @contextlib.contextmanager
    def _reporting_thread_failure(self) -> Iterator[None]:
        try:
            yield
        except RuntimeError as error:  # too many threads, or the interpreter is exiting
            self._runtime.stop()
            self._mirror.record_error(ClientError(f"updates stopped after a fork: {error}"))


def open_configs() -> list[Config[Any]]:
    """Return this process's blocking configurations that have not been closed."""
    return list(_open.values())


def close_all_of(operations: Operations[Any] | None) -> None:
    """Close the configurations of one client, or of all."""
    for config in open_configs():
        if operations is None or config._operations is operations:  # noqa: SLF001 - not for applications
            config.close()


def _continue_all_in_child() -> None:
    for config in open_configs():
        config._continue_in_child()  # noqa: SLF001 - not for applications


def _start_deferred() -> None:
    """Start the updates in a worker of uWSGI, whose values are as old as its parent process."""
    deadline = clock() + CATCH_UP_SECONDS
    for config in open_configs():
        config._catch_up(deadline)  # noqa: SLF001 - not for applications


# A thread that waits in gevent can crash the interpreter's shutdown, so the threads end before it.
atexit.register(close_all_of, None)
call_after_fork(_continue_all_in_child)
call_in_uwsgi_worker(_start_deferred)


STOP_SECONDS = 1.0
"""How long ``stop`` waits for a thread that is in a callback or in a DNS lookup."""

_ABORT_INTERVAL_SECONDS = 0.001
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
    """See :class:`anchor.client.config.mirror.Runtime`. It has its own ``connections``."""

    def __init__(self, credentials: Credentials | None) -> None:
        prepare_for_threads()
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
        deadline = clock() + STOP_SECONDS
        for thread in self._threads:
            is_other = thread is not threading.current_thread()
            while is_other and thread.is_alive() and clock() < deadline:
                with self._condition:
                    for sock in self._sockets:  # repeatedly, as it has no effect before ``connect``
                        sock.abort()
                    self._condition.wait(_ABORT_INTERVAL_SECONDS)  # eventlet's ``join`` would raise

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

    async def run_blocking[T](self, work: Callable[[], T]) -> T:
        return work()

    async def call[T](self, callback: Callable[[T], object], argument: T) -> BaseException | None:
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
