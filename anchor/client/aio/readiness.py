"""Waits until a socket is ready, in any event loop.

Windows's default loop has no ``add_reader``. Its own socket operations lose data when they are
canceled, and tie a socket to one loop. So there, a thread waits in ``select`` and wakes the loop.
The thread never reads or writes a connection, and ends when it is idle.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
import threading
from functools import partial
from selectors import EVENT_READ
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.clock import clock

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

_MAX_WAITS_PER_THREAD = 500  # On Windows, ``select`` takes at most 512 sockets.
_IDLE_SECONDS = 1.0

_lock = threading.Lock()  # ensures that no selector gets a wait while it ends
_selectors: list[_Selector] = []


async def is_ready(sock: socket.socket, event: int, until: float) -> bool:
    """Wait for EVENT_READ or EVENT_WRITE; return False at ``until`` on the client's clock."""
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[bool] = loop.create_future()
    if event == EVENT_READ:
        register, unregister = loop.add_reader, loop.remove_reader
    else:
        register, unregister = loop.add_writer, loop.remove_writer
    descriptor = sock.fileno()
    try:
        register(descriptor, set_result, ready, True)
    except NotImplementedError:
        pass
    else:
        return await _result(ready, until, partial(unregister, descriptor))
    wait = _Wait(sock, event, ready)
    # The thread may be late, so a timeout counts only if the socket is still not ready.
    return await _result(ready, until, _start_waiting(wait)) or bool(_select([wait], 0))


def set_result(future: asyncio.Future[Any], result: object) -> None:
    """Set a future's result, unless it has one or was canceled."""
    if not future.done():
        future.set_result(result)


async def _result(ready: asyncio.Future[bool], until: float, stop: Callable[[], object]) -> bool:
    # Wait at least 1 ms, so that a socket that is already ready does not time out.
    timer = ready.get_loop().call_later(max(0.001, until - clock()), set_result, ready, False)
    try:
        return await ready
    finally:
        timer.cancel()
        stop()


class _Wait(NamedTuple):
    sock: socket.socket
    event: int
    ready: asyncio.Future[bool]


def _start_waiting(wait: _Wait) -> Callable[[], None]:
    """Give a wait to a thread, and return the function that ends it."""
    with _lock:
        selector = next((s for s in _selectors if len(s.waits) < _MAX_WAITS_PER_THREAD), None)
        if selector is None:
            _selectors.append(selector := _Selector())
        selector.waits.add(wait)
    selector.wake()
    return partial(selector.remove, wait)


class _Selector:
    """A thread that serves the waits of any number of loops."""

    def __init__(self) -> None:
        self.waits: set[_Wait] = set()
        self._wakeups, self._waker = socket.socketpair()
        self._waker.setblocking(False)
        with contextlib.suppress(OSError):  # Only Windows makes the pair with TCP.
            self._waker.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=self._run, name="anchor-selector", daemon=True).start()

    def wake(self) -> None:
        with contextlib.suppress(OSError):  # enough wakeups are pending, or the thread has ended
            self._waker.send(b"\0")

    def remove(self, wait: _Wait) -> None:
        """End a wait. This takes no lock, because the garbage collector may be the caller."""
        if wait in self.waits:
            self.waits.discard(wait)
            self.wake()

    def _run(self) -> None:
        with self._wakeups, self._waker:
            while self._has_work():
                for wait in _select(self.waits.copy(), _IDLE_SECONDS, self._wakeups):
                    self.waits.discard(wait)
                    with contextlib.suppress(RuntimeError):  # the loop was closed
                        wait.ready.get_loop().call_soon_threadsafe(set_result, wait.ready, True)

    def _has_work(self) -> bool:
        """Wait for work. If none arrives, withdraw this selector and return False."""
        if select.select([self._wakeups], [], [], 0 if self.waits else _IDLE_SECONDS)[0]:
            self._wakeups.recv(4096)
            return True
        with _lock:
            if self.waits:
                return True
            _selectors.remove(self)
            return False


def _select(waits: Collection[_Wait], seconds: float, *wakeups: socket.socket) -> list[_Wait]:
    """Return the waits whose sockets are ready or closed."""
    readers = [wait.sock for wait in waits if wait.event == EVENT_READ]
    writers = [wait.sock for wait in waits if wait.event != EVENT_READ]
    try:
        # Windows reports a failed attempt to connect in the third list.
        readable, writable, failed = select.select([*readers, *wakeups], writers, writers, seconds)
    except OSError, ValueError:
        return [wait for wait in waits if wait.sock.fileno() < 0]
    ready = {*readable, *writable, *failed}
    return [wait for wait in waits if wait.sock in ready]
