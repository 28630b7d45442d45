"""Resolves a host name, and connects to the first of its addresses that accepts.

``getaddrinfo`` has no timeout and cannot be interrupted, so it runs in a thread. All clients of a
process share the lookups of a name, and a lookup outlives the connection attempt that started it.

Each new connection gets a new result as long as lookups are fast, so a changed record takes effect
at once. While they are slow, a recent result is used and refreshed in the background (as in
RFC 8767).
"""

from __future__ import annotations

import contextlib
import math
import socket
import threading
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.http.fork_safety import detect_fork, reset_after_fork
from anchor.conventions.addresses import NO_ROUTE_ERRORS, is_ip_address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Sequence

type Address = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
"""An entry of ``socket.getaddrinfo``."""

type Resolution = Sequence[Address] | Exception

LOOKUP_WAIT_SECONDS = 0.25
"""A lookup that takes longer is slow: the client uses a recent result, or tries other endpoints."""

RECENT_SECONDS = 30.0
"""How long a result can stand in for a slow lookup."""

# A lookup that hangs is repeated after this long, with a limit on the threads for one name.
REPEAT_SECONDS = 10.0
MAX_LOOKUPS_PER_NAME = 3

_MAX_NAMES = 1024


class LookupPendingError(TimeoutError):
    """The lookup is still running, and a later connection attempt will get its result."""


class Name:
    """The lookups of one host and port, and their latest result; thread-safe."""

    def __init__(self, host: str, port: int) -> None:
        self._target = host, port
        self._result: Resolution = ()
        self._finished_at = self._recent_until = -math.inf
        self._slow_seconds = 0.0  # the duration of the latest lookup, if it was slow
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Forget the running lookups, whose threads belong to the parent process."""
        self._lock = threading.Lock()
        self._running: list[float] = []  # their start times
        self._listeners: set[Callable[[], None]] = set()

    @contextlib.contextmanager
    def look_up(self, on_result: Callable[[], None], seconds: float) -> Iterator[float]:
        """Start or join a lookup, and yield how many of ``seconds`` to wait for ``on_result``."""
        now = clock()
        with self._lock:
            self._listeners.add(on_result)
            is_fresh = now < self._finished_at + self._slow_seconds
            is_recent = now < self._recent_until
            is_due = not self._running or now >= self._running[-1] + REPEAT_SECONDS
            must_start = is_due and not is_fresh and len(self._running) < MAX_LOOKUPS_PER_NAME
            if must_start:
                self._running.append(now)
            if is_fresh or (is_recent and self._slow_seconds):
                seconds = 0.0
            elif is_recent:
                seconds = min(seconds, LOOKUP_WAIT_SECONDS)
        try:
            if must_start:
                self._start(now)
            yield max(0.001, seconds)
        finally:
            with self._lock:
                self._listeners.discard(on_result)

    def result(self, *, is_new: bool) -> Resolution:
        """Return the result after ``look_up``. Raises LookupPendingError if none is usable."""
        with self._lock:
            if is_new or clock() < max(self._recent_until, self._finished_at + self._slow_seconds):
                return self._result
        raise LookupPendingError

    def keep_recent(self) -> None:
        """Count the addresses as recent, because a connection to them was in use until now."""
        with self._lock:
            if self._result and not isinstance(self._result, Exception):
                self._recent_until = clock() + RECENT_SECONDS

    def _start(self, started_at: float) -> None:
        def finish(result: Resolution) -> None:
            now = clock()
            with self._lock:
                with contextlib.suppress(ValueError):  # a greenlet survives a fork
                    self._running.remove(started_at)
                self._result, self._finished_at = result, now
                self._recent_until = now + (0 if isinstance(result, Exception) else RECENT_SECONDS)
                seconds = min(now - started_at, RECENT_SECONDS)
                self._slow_seconds = seconds if seconds > LOOKUP_WAIT_SECONDS else 0.0
                # Each is called once. Thousands of tasks may connect before the first one resumes.
                listeners, self._listeners = self._listeners, set()
            for listener in listeners:
                listener()

        try:
            resolve_host(*self._target, finish)
        except RuntimeError as error:  # no thread could be started
            finish(OSError(str(error)))


_names: dict[tuple[str, int, object], Name] = {}


def name_of(host: str, port: int) -> Name:
    """Return the shared lookups of a host and port."""
    detect_fork()
    key = host, port, socket.getaddrinfo  # gevent and the tests of applications replace it
    if (name := _names.get(key)) is None:
        if len(_names) >= _MAX_NAMES:
            _names.clear()
        name = _names.setdefault(key, Name(host, port))
    return name


def resolve_host(
    host: str, port: int, callback: Callable[[Resolution], None]
) -> threading.Thread | None:
    """Resolve a host and call ``callback`` with its addresses or the exception.

    A name is resolved in a thread, which is returned. An IP address is resolved synchronously.
    """

    def resolve() -> None:
        resolution: Resolution
        try:
            resolution = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except Exception as error:  # noqa: BLE001 - re-raised by the caller
            resolution = error
        callback(resolution)

    if is_ip_address(host):
        resolve()
        return None
    thread = threading.Thread(target=resolve, daemon=True)
    thread.start()
    return thread


async def connect_to_first(
    resolution: Resolution,
    deadline: float,
    connect: Callable[[socket.socket, Any, float], Awaitable[None]],
) -> socket.socket:
    """Connect to the first address that accepts, splitting the remaining time among them.

    Raises OSError or UnicodeError.
    """
    if isinstance(resolution, Exception):
        raise resolution
    errors: list[OSError] = []
    for family, kind, protocol, _, address in resolution:
        timeout = (deadline - clock()) / (len(resolution) - len(errors))
        try:
            with contextlib.ExitStack() as on_failure:
                sock = on_failure.enter_context(socket.socket(family, kind, protocol))
                await connect(sock, address, max(timeout, 0.001))
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                on_failure.pop_all()
                return sock
        except OSError as error:
            errors.append(error)
    raise next((each for each in errors[::-1] if each.errno not in NO_ROUTE_ERRORS), errors[0])
