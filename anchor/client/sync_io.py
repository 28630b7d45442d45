"""I/O for the blocking client.

The client's logic is written as coroutines. The methods here block instead of suspending, so
:func:`run_sync` can run such a coroutine to completion without an event loop.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import math
import ssl
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, Self

from anchor.client.clock import clock
from anchor.client.errors import Unreachable
from anchor.client.http.base_io import BaseConnection, BaseSocket, Stream
from anchor.client.http.connections import INTERIM_STATUSES, is_readable
from anchor.client.http.credentials import open_connection
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.resolver import LOOKUP_WAIT_SECONDS, connect_to_first, name_of

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Coroutine

    from anchor.client.http.connections import Request
    from anchor.client.http.credentials import Credentials


_RECEIVE_BYTES = 1 << 16
_MAX_POLL_SECONDS = 86_400.0


def run_sync[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]  # the coroutine's result
    coroutine.close()
    raise RuntimeError("the coroutine suspended, but the blocking client has no event loop")


class Closing:
    """A context manager that calls ``close`` at the end of its block."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        raise NotImplementedError


class Download(Stream, Closing):
    """A streamed response body. Each read times out after ``timeout`` seconds."""

    timeout = 0.0
    _unread = b""

    def read(self, size: int) -> bytes:
        """Return up to ``size`` bytes, or b"" at the end. Raises Unreachable on failure.

        A negative size returns the bytes that are available.
        """
        if size == 0:
            return b""
        chunk = self._unread or run_sync(self.read_chunk(self.timeout))
        if size < 0:
            size = len(chunk)
        self._unread = chunk[size:]
        return chunk[:size]

    async def read_chunk(self, seconds: float) -> bytes:
        """Read the next chunk. An interruption closes the stream, since it may split a chunk."""
        try:
            return await super().read_chunk(seconds)
        except Unreachable:
            raise
        except BaseException:
            self.abort()  # a forked child may share the socket
            self.close()
            raise


class Connection(BaseConnection["TimedSocket"]):
    """A connection that blocks. All operations time out at ``timed.deadline``."""

    _make_stream = Download
    _method = "GET"  # of the last request

    async def write_request(self, request: Request, deadline: float) -> None:
        self.send_request(request, deadline)

    async def wait_readable(self, seconds: float) -> bool:
        return self.timed.wait_readable(seconds)

    def send_request(self, request: Request, deadline: float) -> None:
        """Send a request, and set the deadline for it and its response."""
        self.timed.deadline = deadline
        self._method = request.method
        self.timed.sendall(self._serialize(request))

    def getresponse(self) -> http.client.HTTPResponse:
        """Leave the response to ``http.client``, for a caller that reads only a part of its body.

        A truncated head raises IncompleteRead.
        """
        response = http.client.HTTPResponse(self.timed, method=self._method)  # type: ignore[arg-type]
        response.begin()
        while response.status in INTERIM_STATUSES:  # ``http.client`` skips only 100.
            response.headers = None  # type: ignore[assignment]  # lets it read another head
            response.begin()
        if self.timed.at_eof:
            raise http.client.IncompleteRead(b"")
        return response


def connect(
    endpoint: str,
    timeout: float,
    credentials: Credentials | None = None,
    lookup_seconds: float = math.inf,
) -> Connection:
    """Connect to an endpoint; ``timeout`` also covers later operations. Raises NotSent."""
    return run_sync(connect_async(endpoint, timeout, credentials, None, lookup_seconds))


async def connect_async(
    endpoint: str,
    timeout: float,
    credentials: Credentials | None = None,
    on_socket: Callable[[socket.socket], None] | None = None,
    lookup_seconds: float = LOOKUP_WAIT_SECONDS,
) -> Connection:
    """``connect`` as a coroutine, for a pool. See ``open_socket`` for the last two arguments."""
    if credentials and credentials.token_command:
        await credentials.token_command.refresh(timeout, as_async_sleep(time.sleep))
    deadline = clock() + timeout
    host, port = host_and_port(endpoint)

    async def open_transport(context: ssl.SSLContext | None) -> TimedSocket:
        sock = await open_socket(host, port, deadline, on_socket, lookup_seconds)
        if context is not None:
            sock.start_tls(context, host)
        return sock

    return await open_connection(endpoint, credentials, open_transport, Connection, deadline)


def as_async_sleep(sleep: Callable[[float], None]) -> Callable[[float], Coroutine[Any, Any, None]]:
    """Wrap a blocking sleep function as a coroutine function."""

    async def async_sleep(seconds: float) -> None:
        sleep(seconds)

    return async_sleep


class TimedSocket(BaseSocket):
    """A blocking socket whose operations share one deadline.

    A socket's own timeout restarts with every byte, so a trickling server could block the client
    forever. The timeout is therefore reset before each operation to the time remaining.
    """

    at_eof = False  # the last read returned EOF

    def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        """Perform the TLS handshake. On failure, closes the socket and raises OSError."""
        try:
            self.apply_deadline()
            self._sock = context.wrap_socket(
                self._sock, server_hostname=host, suppress_ragged_eofs=False
            )
        except BaseException as error:
            self._sock.close()
            close_abandoned_socket(error, context.sslsocket_class)
            raise
        self._expects_tickets = True

    def sendall(self, content: bytes) -> None:
        """Send all bytes. Raises TimeoutError at the deadline."""
        rest = memoryview(content)
        while rest:  # ``sendall`` cannot apply both the deadline and the stall limit
            self.apply_deadline()
            rest = rest[self._sock.send(rest) :]

    def recv(self, size: int) -> bytes:
        """Return up to ``size`` bytes, or b"" at the end. Raises TimeoutError at the deadline."""
        if self.peeked:
            peeked, self.peeked = self.peeked, b""
            return peeked
        self.apply_deadline()
        return self._sock.recv(size)

    async def receive(self) -> bytes:
        return self.recv(_RECEIVE_BYTES)

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Return a file for reading, which raises TimeoutError at the deadline."""
        return io.BufferedReader(_DeadlineReader(self))

    def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for data; return whether there is any."""
        until = min(self.deadline, clock() + seconds)
        while not self.peeked:
            if not is_readable(self.fileno(), max(0.0, min(until - clock(), _MAX_POLL_SECONDS))):
                return False
            if not self._expects_tickets:
                break
            self._sock.settimeout(0)  # TLS 1.3 session tickets make the socket readable too.
            # If no data follows them, eventlet raises TimeoutError.
            with contextlib.suppress(ssl.SSLWantReadError, BlockingIOError, TimeoutError):
                self.peeked = self._sock.recv(1)
                self._expects_tickets = False
        return True

    def apply_deadline(self) -> None:
        """Set the socket's timeout to the time remaining. Raises TimeoutError if there is none."""
        remaining = self.deadline - clock()
        if remaining <= 0:
            raise TimeoutError
        self._sock.settimeout(min(remaining, self.stall_seconds))


class _DeadlineReader(io.RawIOBase):
    """Reads from a socket, applying the deadline to each read."""

    def __init__(self, timed: TimedSocket) -> None:
        self._timed = timed

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401 - as in the base class
        chunk = self._timed.recv(len(buffer))
        buffer[: len(chunk)] = chunk
        self._timed.at_eof = not chunk
        return len(chunk)


async def open_socket(
    host: str,
    port: int,
    deadline: float,
    on_socket: Callable[[socket.socket], None] | None = None,
    lookup_seconds: float = math.inf,
) -> TimedSocket:
    """Connect to a host. Raises OSError or UnicodeError.

    ``on_socket`` gets each socket before it connects, so that another thread can abort it.
    After ``lookup_seconds`` without an address, LookupPendingError is raised.
    """

    async def connect(sock: socket.socket, address: Any, seconds: float) -> None:  # noqa: ANN401
        sock.settimeout(seconds)
        if on_socket is not None:
            on_socket(sock)
        sock.connect(address)

    name, resolved = name_of(host, port), threading.Event()
    with name.look_up(resolved.set, min(lookup_seconds, deadline - clock())) as seconds:
        addresses = name.result(is_new=resolved.wait(min(seconds, threading.TIMEOUT_MAX)))
    return TimedSocket(await connect_to_first(addresses, deadline, connect), deadline)


def close_abandoned_socket(error: BaseException, tls_class: type[socket.socket]) -> None:
    """Close the socket that a failed ``wrap_socket`` has created.

    Older releases of Python leave it open if the peer has reset the connection already, and only
    the traceback refers to it.
    """
    entry = error.__traceback__
    while entry is not None and (entry := entry.tb_next) is not None:
        if isinstance(abandoned := entry.tb_frame.f_locals.get("self"), tls_class):
            abandoned.close()


def uncaught_error() -> Exception | None:
    """In an exit handler, return the exception that has ended the program, if any.

    A prompt, pytest and servers such as uWSGI also record the errors that they survive.
    """
    error = getattr(sys, "last_exc", None)
    if not isinstance(error, Exception) or error.__traceback__ is None or hasattr(sys, "ps1"):
        return None
    outermost = error.__traceback__.tb_frame
    return error if outermost.f_globals.get("__name__") in {"__main__", "runpy"} else None
