"""Requests, responses and the connection pool.

Whether a write can be retried depends on whether it may have been sent. So an exchange fails with
either :class:`NotSent` (no connection was established) or :class:`ConnectionBroken` (any later
failure).

I/O is behind the :class:`Connection` protocol, implemented in :mod:`anchor.client.sync_io` and
:mod:`anchor.client.aio.connection`.
"""

from __future__ import annotations

import contextlib
import enum
import http.client
import re
import select
import ssl
import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from anchor.client.clock import clock
from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.endpoints import host_and_path
from anchor.client.errors import Unreachable
from anchor.settings import HTTP_PORT_OFFSET

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping

    from anchor.client.core.token_file import FileToken

MAX_IDLE_SECONDS = 30.0
"""A connection that was idle longer is not reused, because the server may be closing it."""

MAX_IDLE_PER_ENDPOINT = 16

SILENCE_SECONDS = 1.0
"""After this long without a response, the client checks that the node is alive."""

_CERTIFICATE_ALERT = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA)")
_NOT_IN_A_TARGET = re.compile("[^!-~]")
_LINE_END = re.compile("[\r\n\0]")


class ExchangeError(Exception):
    """The request got no response. ``certificate`` is as in :class:`Unreachable`."""

    def __init__(self, message: str = "", *, certificate: str = "") -> None:
        super().__init__(message)
        self.certificate = certificate

    def to_unreachable(self) -> Unreachable:
        """Return the error for the client's caller."""
        error = Unreachable(str(self))
        error.certificate = self.certificate
        return error


class NotSent(ExchangeError):  # noqa: N818 - reads as a condition
    """No connection was established, so the request was certainly not sent."""


class ConnectionBroken(ExchangeError):  # noqa: N818 - reads as a condition
    """The connection failed or timed out after the request may have been sent."""


class NotHTTP(ConnectionBroken):
    """The response was not HTTP."""


@dataclass(slots=True)  # not frozen, which would slow down every request
class Response:
    """An HTTP response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes
    stream: Stream | None = None
    """The body of a streaming response."""
    rejected_token: FileToken | None = None
    """The token that got this 401, if it came from a file."""


class RetrySafety(enum.Enum):
    """Whether a request can be sent again after an unknown outcome."""

    SAFE = "it changes nothing, or nothing that matters"
    DEDUPLICATED = "the cluster deduplicates it by its sequence number or idempotency key"
    UNSAFE = "it could be applied twice and overwrite another client's write"


@dataclass(slots=True)  # not frozen, which would slow down every request
class Request:
    """An HTTP request. ``path`` is already percent-encoded."""

    method: str
    path: str
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    is_streaming: bool = False  # a 200 response is returned with its body unread
    has_fallback: bool = False  # it is not retried while the session limit is reached

    @property
    def retry_safety(self) -> RetrySafety:
        """Whether this request can be sent again."""
        if self.method in {"GET", "HEAD"} or self.path.startswith("/sessions"):
            return RetrySafety.SAFE
        if self.headers.keys() & {"X-Session", "Idempotency-Key"}:
            return RetrySafety.DEDUPLICATED
        return RetrySafety.UNSAFE

    @property
    def all_headers(self) -> dict[str, str]:
        """The headers to send, except for Host and the framing."""
        headers = {"Connection": "keep-alive", **self.headers}
        if self.body is not None:
            headers.setdefault("Content-Type", "application/octet-stream")
        return headers

    def with_headers(self, **headers: str) -> Request:
        """Return a copy with additional headers. Underscores in their names become dashes."""
        if not headers:
            return self
        extra = {name.replace("_", "-"): value for name, value in headers.items()}
        merged = {**self.headers, **extra}
        return Request(self.method, self.path, self.body, merged, self.is_streaming)


def serialize_request(endpoint: str, request: Request) -> bytes:
    """Serialize a request. Raises ValueError if it is invalid.

    ``http.client.HTTPConnection`` is not used, because an application's tests may replace it.
    """
    host, path = host_and_path(endpoint)
    body = request.body or b""
    headers = {"Host": host, "Accept-Encoding": "identity"}
    if request.body is not None or request.method in {"POST", "PUT"}:
        headers["Content-Length"] = str(len(body))
    headers |= request.all_headers
    lines = [f"{name}: {value}" for name, value in headers.items()]
    if _NOT_IN_A_TARGET.search(request.method + request.path) or _LINE_END.search("".join(lines)):
        raise ValueError("the request's path or a header contains an invalid character")
    head = "\r\n".join((f"{request.method} {path}{request.path} HTTP/1.1", *lines, "\r\n"))
    return head.encode("latin-1") + body


class Stream(Protocol):
    """The body of a streaming response.

    An interrupted ``read_chunk`` never skips data: the next call continues or reports the end.
    """

    endpoint: str

    async def read_chunk(self, seconds: float) -> bytes:
        """Wait up to ``seconds`` for a chunk, empty at the end. Raises Unreachable on failure."""

    def abort(self) -> None:
        """Shut the connection down, which wakes a blocked reader."""

    def close(self) -> None:
        """Close the connection. No reader may be active."""


class Connection(Protocol):
    """An open connection that carries one exchange at a time.

    Operations raise TimeoutError at the deadline passed to ``write_request``. Other failures raise
    OSError, HTTPException or ValueError.
    """

    token: FileToken | None
    """The token that it sends, if that came from a file."""

    async def write_request(self, request: Request, deadline: float) -> None:
        """Send a request. ``deadline`` is on the client's clock."""

    async def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for the response to start; return whether it did."""

    async def read_response(self, request: Request) -> tuple[Response, bool]:
        """Return the response, and whether the connection can be reused."""

    def fileno(self) -> int:
        """Return the socket's file descriptor."""

    def close(self) -> None:
        """Close the connection."""


class ConnectionPool:
    """A pool of idle connections by endpoint. It is thread-safe and fork-safe.

    ``connect(endpoint, timeout)`` opens a new connection or raises NotSent.
    """

    def __init__(
        self,
        connect: Callable[[str, float], Awaitable[Connection]],
        max_idle: int = MAX_IDLE_PER_ENDPOINT,
    ) -> None:
        self._connect = connect
        self._max_idle = max_idle
        self.is_closed = False
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the connections, which belong to the parent process."""
        self._lock = threading.Lock()
        self._idle: dict[str, list[tuple[float, Connection]]] = {}

    async def exchange(
        self,
        endpoint: str,
        request: Request,
        timeout: float,
        connect_timeout: float,
        on_silence: Callable[[], Awaitable[None]] | None = None,
    ) -> Response:
        """Send a request to one endpoint and wait up to ``timeout`` seconds for the response.

        After ``SILENCE_SECONDS`` without a response, ``on_silence`` is called; it can raise
        ConnectionBroken to give up. Raises NotSent, ConnectionBroken or NotHTTP.
        """
        deadline = clock() + timeout
        connection = self._reuse(endpoint)
        if connection is None:
            connection = await self._connect(endpoint, min(timeout, connect_timeout))
        try:
            await connection.write_request(request, deadline)
            if on_silence is not None and not await connection.wait_readable(SILENCE_SECONDS):
                await on_silence()
            response, reusable = await connection.read_response(request)
        except ConnectionBroken:
            connection.close()
            raise
        except TimeoutError:
            connection.close()
            raise ConnectionBroken(f"{endpoint} did not respond in time") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            connection.close()
            raise _exchange_error(endpoint, error) from None
        except BaseException:
            connection.close()
            raise
        if response.status == 401:
            response.rejected_token = connection.token
            self._close_idle()  # New connections read the token again.
            connection.close()
        elif reusable:
            self._return_to_pool(endpoint, connection)
        elif response.stream is None:
            connection.close()
        return response

    def close(self) -> None:
        """Close the idle connections. Those in use are closed when their exchange ends."""
        self.is_closed = True
        self._close_idle()

    def _close_idle(self) -> None:
        with self._lock:
            idle = [connection for pooled in self._idle.values() for _, connection in pooled]
            self._idle.clear()
        for connection in idle:
            connection.close()

    def disable(self, reason: str) -> None:
        """Close the pool, and fail every later exchange with NotSent."""

        async def refuse(endpoint: str, _timeout: float) -> Connection:
            raise NotSent(f"{endpoint}: {reason}")

        self._connect = refuse
        self.close()

    def _reuse(self, endpoint: str) -> Connection | None:
        """Return the most recently used idle connection that is still open, if any."""
        while True:
            with self._lock:
                pooled = self._idle.get(endpoint)
                if not pooled:
                    return None
                since, connection = pooled.pop()
            if clock() - since < MAX_IDLE_SECONDS and not _is_stale(connection):
                return connection
            connection.close()

    def _return_to_pool(self, endpoint: str, connection: Connection) -> None:
        with self._lock:
            pooled = self._idle.setdefault(endpoint, [])
            if not self.is_closed and len(pooled) < self._max_idle:
                pooled.append((clock(), connection))
                return
        connection.close()


@contextlib.contextmanager
def connecting(endpoint: str) -> Iterator[None]:
    """Convert the errors of a connection attempt to NotSent."""
    try:
        yield
    except TimeoutError:
        raise NotSent(f"{endpoint} did not respond in time") from None
    except (OSError, UnicodeError) as error:
        raise NotSent(f"{endpoint}: {describe_error(error)}") from None


def _is_stale(connection: Connection) -> bool:
    """Return whether an idle connection has an outdated token, EOF or unexpected data."""
    if connection.token is not None and connection.token.is_outdated:
        return True
    with contextlib.suppress(OSError, ValueError):
        poll = select.poll()
        poll.register(connection, select.POLLIN)
        return bool(poll.poll(0))
    return True


def _exchange_error(endpoint: str, error: Exception) -> ExchangeError:
    hint = f"is that its peer port (--port)? The HTTP port is usually {HTTP_PORT_OFFSET} higher"
    if _is_certificate_rejected(error):  # with TLS 1.3, after the handshake but before processing
        if "REQUIRED" in str(error):
            return NotSent(
                f"{endpoint} requires a node certificate; {hint}", certificate="rejected"
            )
        rejection = f"{endpoint} rejected this client's certificate"
        if "UNKNOWN_CA" in str(error):
            rejection += ": its CA is not trusted, or its file lacks an intermediate certificate"
        return NotSent(rejection, certificate="rejected")
    is_closed = isinstance(error, http.client.RemoteDisconnected)  # a kind of BadStatusLine
    if isinstance(error, http.client.BadStatusLine) and not is_closed:
        return NotHTTP(f"{endpoint} is not an HTTP server; {hint}")
    return ConnectionBroken(f"{endpoint} dropped the connection: {describe_error(error)}")


def _is_certificate_rejected(error: Exception) -> bool:
    """Return whether the server rejected the client certificate, or its absence."""
    return isinstance(error, ssl.SSLError) and bool(_CERTIFICATE_ALERT.search(error.reason or ""))


def describe_error(error: Exception) -> str:
    """Return a short description of a connection error."""
    if isinstance(error, http.client.RemoteDisconnected):
        return "closed without a response"
    if isinstance(error, ssl.SSLError) and "EOF" in str(error):  # the class varies with Python
        return "closed without a TLS close_notify"
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.replace("_", " ").lower()
    if isinstance(error, OSError) and error.strerror:
        return error.strerror[:1].lower() + error.strerror[1:]
    return str(error) or type(error).__name__
