"""I/O for the blocking client.

The client's logic is written as coroutines. The methods here block instead of suspending, so
:func:`run_sync` can run such a coroutine to completion without an event loop.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import math
import select
import socket
import ssl
import threading
from typing import TYPE_CHECKING, Any, Self, TypeVar

from anchor.client.clock import clock
from anchor.client.connections import INTERIM_STATUSES, Response, describe_error, serialize_request
from anchor.client.core.credentials import open_connection
from anchor.client.core.resolver import LOOKUP_WAIT_SECONDS, connect_to_first, name_of
from anchor.client.endpoints import host_and_port
from anchor.client.errors import Unreachable

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping

    from anchor.client.connections import Request
    from anchor.client.core.credentials import Credentials
    from anchor.client.core.token_file import FileToken

T = TypeVar("T")

_READ_BYTES = 1 << 20
_MAX_POLL_SECONDS = 86_400.0
_INCOMPLETE = "the response is incomplete"


def run_sync(coroutine: Coroutine[Any, Any, T]) -> T:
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


class Connection:
    """An open connection. All operations time out at ``timed.deadline``."""

    def __init__(
        self,
        endpoint: str,
        sock: TimedSocket,
        auth_headers: Mapping[str, str],
        token: FileToken | None = None,
    ) -> None:
        self.endpoint = endpoint
        self.timed = sock
        self._method = "GET"  # of the last request
        self._response: http.client.HTTPResponse | None = None
        self.auth_headers = auth_headers  # the Authorization header, if any
        self.token = token

    async def write_request(self, request: Request, deadline: float) -> None:
        self.send_request(request, deadline)

    async def wait_readable(self, seconds: float) -> bool:
        return self.timed.wait_readable(seconds)

    def limit_stalls(self, seconds: float) -> None:
        self.timed.stall_seconds = seconds

    async def read_response(self, request: Request) -> tuple[Response, bool]:
        response = self.getresponse()
        if request.is_streaming and response.status == 200:
            return Response(200, response.headers, b"", Download(self, response)), False
        with response:
            if response.length is not None and response.length <= _READ_BYTES:  # the common case
                body = response.read()
            else:  # allocate for the bytes received, not the declared length
                body = b"".join(iter(lambda: response.read(_READ_BYTES), b""))
        if response.length:  # shorter than its Content-Length
            raise http.client.IncompleteRead(body, response.length)
        return Response(response.status, response.headers, body), not response.will_close

    def getresponse(self) -> http.client.HTTPResponse:
        """Read the response head. A truncated head raises IncompleteRead."""
        response = http.client.HTTPResponse(self.timed, method=self._method)  # type: ignore[arg-type]
        try:
            response.begin()
            while response.status in INTERIM_STATUSES:  # ``http.client`` skips only 100.
                response.headers = None  # type: ignore[assignment]  # lets it read another head
                response.begin()
        except BaseException:
            response.close()
            raise
        if self.timed.at_eof:  # EOF within the head
            response.close()
            raise http.client.IncompleteRead(b"")
        self._response = response
        return response

    def send_request(self, request: Request, deadline: float) -> None:
        """Send a request, and set the deadline for it and its response."""
        self.timed.deadline = deadline
        self._method = request.method
        request = request.with_headers(**self.auth_headers)
        self.timed.sendall(serialize_request(self.endpoint, request))

    def close(self) -> None:
        """Close the socket, which an unread response would keep open."""
        self.timed.close()
        if self._response is not None:
            self._response.close()

    def fileno(self) -> int:
        return self.timed.fileno()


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
    deadline = clock() + timeout
    host, port = host_and_port(endpoint)

    async def open_transport(context: ssl.SSLContext | None) -> TimedSocket:
        sock = await open_socket(host, port, deadline, on_socket, lookup_seconds)
        if context is not None:
            sock.start_tls(context, host)
        return sock

    return Connection(endpoint, *await open_connection(endpoint, credentials, open_transport))


def as_async_sleep(sleep: Callable[[float], None]) -> Callable[[float], Coroutine[Any, Any, None]]:
    """Wrap a blocking sleep function as a coroutine function."""

    async def async_sleep(seconds: float) -> None:
        sleep(seconds)

    return async_sleep


class Download(Closing):
    """A streamed response body. Each read times out after ``timeout`` seconds."""

    def __init__(
        self, connection: Connection, response: http.client.HTTPResponse, timeout: float = 0.0
    ) -> None:
        self.endpoint = connection.endpoint
        self._connection = connection
        self._response = response
        self.headers = response.headers
        self.timeout = timeout

    def close(self) -> None:
        """Close the connection. If another thread is reading, call ``abort`` first."""
        self._response.close()
        self._connection.close()

    def abort(self) -> None:
        """Shut the connection down, which wakes a blocked reader."""
        self._connection.timed.abort()

    def read(self, size: int) -> bytes:
        """Return up to ``size`` bytes, or b"" at the end. Raises Unreachable on failure."""
        try:
            self._connection.timed.deadline = clock() + self.timeout
            chunk = self._response.read1(size)
        except TimeoutError:
            raise Unreachable(f"{self.endpoint} stopped sending data") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            reason = describe_read_error(error)
            raise Unreachable(f"{self.endpoint} dropped the connection: {reason}") from None
        if size and not chunk and self._response.length:  # shorter than its Content-Length
            raise Unreachable(f"{self.endpoint} dropped the connection: {_INCOMPLETE}")
        return chunk

    async def read_chunk(self, seconds: float) -> bytes:
        """Read the next chunk. An interruption closes the stream, since it may split a chunk."""
        self.timeout = seconds
        try:
            return self.read(_READ_BYTES)
        except Unreachable:
            raise
        except BaseException:
            self.abort()  # a forked child may share the socket
            self.close()
            raise


def describe_read_error(error: Exception) -> str:
    """Return a short description of why a response was cut short."""
    if isinstance(error, http.client.IncompleteRead):
        return _INCOMPLETE
    return describe_error(error)


# --------------------------------------------------------------------- sockets
# Blocking sockets whose operations share one deadline.
#
# A socket's own timeout restarts with every byte, so a trickling server could block the client
# forever. The timeout is therefore reset before each operation to the time remaining.


class BaseSocket:
    """The part of a socket that both clients share. ``deadline`` is on the client's clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self.deadline = deadline
        self.stall_seconds = math.inf  # the limit for a single read or write
        self.peeked = b""  # what ``wait_readable`` has taken from the socket
        self._sock = sock
        self._expects_tickets = False

    def fileno(self) -> int:
        """Return the file descriptor, or -1 after ``close``."""
        return self._sock.fileno()

    def abort(self) -> None:
        """Shut the connection down, which wakes a thread or task that waits on it."""
        with contextlib.suppress(OSError):  # already disconnected
            self._sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the socket, once the files from ``makefile`` are closed. No task may wait on it."""
        self._sock.close()


class TimedSocket(BaseSocket):
    """The socket interface that ``http.client`` needs."""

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

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Return a file for reading, which raises TimeoutError at the deadline."""
        return io.BufferedReader(_DeadlineReader(self._sock.makefile("rb", buffering=0), self))

    def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for data; return whether there is any."""
        poll = select.poll()
        poll.register(self._sock, select.POLLIN)
        until = min(self.deadline, clock() + seconds)
        while not self.peeked:
            if not poll.poll(1000 * max(0.0, min(until - clock(), _MAX_POLL_SECONDS))):
                return False
            if not self._expects_tickets:
                break
            self._sock.settimeout(0)  # TLS 1.3 session tickets make the socket readable too.
            with contextlib.suppress(ssl.SSLWantReadError, BlockingIOError):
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

    def __init__(self, raw: socket.SocketIO, timed: TimedSocket) -> None:
        self._raw = raw
        self._timed = timed

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401 - as in the base class
        if self._timed.peeked:
            buffer[:1] = self._timed.recv(1)
            return 1
        self._timed.apply_deadline()
        size = self._raw.readinto(buffer)
        self._timed.at_eof = size == 0
        return size

    def close(self) -> None:
        self._raw.close()
        super().close()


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
