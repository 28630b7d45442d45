"""I/O for the blocking client.

The client's logic is written as coroutines. The methods here block instead of suspending, so
:func:`run_sync` can run such a coroutine to completion without an event loop.
"""

from __future__ import annotations

import http.client
import time
from typing import TYPE_CHECKING, Any, Self, TypeVar

from anchor.client.connections import Response, describe_error
from anchor.client.core.credentials import open_connection
from anchor.client.endpoints import host_and_port
from anchor.client.errors import Unreachable
from anchor.client.sockets import open_socket

if TYPE_CHECKING:
    import socket
    import ssl
    from collections.abc import Callable, Coroutine, Mapping

    from anchor.client.connections import Request
    from anchor.client.core.credentials import Credentials
    from anchor.client.sockets import TimedSocket

T = TypeVar("T")

_READ_BYTES = 1 << 20
_INCOMPLETE = "the response is incomplete"


def run_sync(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]  # the coroutine's result
    coroutine.close()
    raise RuntimeError("the coroutine suspended, but the blocking client has no event loop")


class Connection(http.client.HTTPConnection):
    """An open connection. All operations time out at ``timed.deadline``."""

    def __init__(self, endpoint: str, sock: TimedSocket, auth_headers: Mapping[str, str]) -> None:
        super().__init__(*host_and_port(endpoint))
        self.endpoint = endpoint
        self.sock = self.timed = sock
        self.auth_headers = auth_headers  # the Authorization header, if any

    async def write_request(self, request: Request, deadline: float) -> None:
        self.send_request(request, deadline)

    async def wait_readable(self, seconds: float) -> bool:
        return self.timed.wait_readable(seconds)

    async def read_response(self, request: Request) -> tuple[Response, bool]:
        response = self.getresponse()
        if request.is_streaming and response.status == 200:
            return Response(200, response.headers, b"", Download(self, response)), False
        with response:  # It owns the socket if the connection ends with it.
            if response.length is not None and response.length <= _READ_BYTES:  # the common case
                body = response.read()
            else:  # allocate for the bytes received, not the declared length
                body = b"".join(iter(lambda: response.read(_READ_BYTES), b""))
        if response.length:  # shorter than its Content-Length
            raise http.client.IncompleteRead(body, response.length)
        return Response(response.status, response.headers, body), not response.will_close

    def getresponse(self) -> http.client.HTTPResponse:
        """Read the response head. A truncated head raises IncompleteRead."""
        response = super().getresponse()
        if self.timed.at_eof:  # EOF within the head
            response.close()
            raise http.client.IncompleteRead(b"")
        return response

    def send_request(self, request: Request, deadline: float) -> None:
        """Send a request, and set the deadline for it and its response."""
        self.timed.deadline = deadline
        request = request.with_headers(**self.auth_headers)
        self.request(request.method, request.path, request.body, request.all_headers)

    def fileno(self) -> int:
        return self.timed.fileno()


def connect(endpoint: str, timeout: float, credentials: Credentials | None = None) -> Connection:
    """Connect to an endpoint; ``timeout`` also covers later operations. Raises NotSent."""
    return run_sync(connect_async(endpoint, timeout, credentials))


async def connect_async(
    endpoint: str,
    timeout: float,
    credentials: Credentials | None = None,
    on_socket: Callable[[socket.socket], None] | None = None,
) -> Connection:
    """``connect`` as a coroutine. See ``open_socket`` for ``on_socket``."""
    deadline = time.monotonic() + timeout
    host, port = host_and_port(endpoint)

    async def open_transport(context: ssl.SSLContext | None) -> TimedSocket:
        sock = await open_socket(host, port, deadline, on_socket)
        if context is not None:
            sock.start_tls(context, host)
        return sock

    return Connection(endpoint, *await open_connection(endpoint, credentials, open_transport))


def as_async_sleep(sleep: Callable[[float], None]) -> Callable[[float], Coroutine[Any, Any, None]]:
    """Wrap a blocking sleep function as a coroutine function."""

    async def async_sleep(seconds: float) -> None:
        sleep(seconds)

    return async_sleep


class Download:
    """A streamed response body. Each read times out after ``timeout`` seconds."""

    def __init__(
        self, connection: Connection, response: http.client.HTTPResponse, timeout: float = 0.0
    ) -> None:
        self.endpoint = connection.endpoint
        self._connection = connection
        self._response = response
        self.timeout = timeout

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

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
            self._connection.timed.deadline = time.monotonic() + self.timeout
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
