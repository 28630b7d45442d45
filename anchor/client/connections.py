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
import time
from dataclasses import field
from typing import TYPE_CHECKING, Protocol

from anchor.client.core.fork_safety import tell_in_child
from anchor.frozen import frozen
from anchor.settings import HTTP_PORT_OFFSET

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping

IDLE_SECONDS_MAX = 30.0
"""A connection that was idle longer is not reused, because the server may be closing it."""

IDLE_PER_ENDPOINT_MAX = 16

SILENCE_SECONDS = 1.0
"""After this long without a response, the client checks that the node is alive."""

_REFUSAL = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA)")


class ExchangeError(Exception):
    """The request got no response."""


class NotSent(ExchangeError):  # noqa: N818 - reads as a condition
    """No connection was established, so the request was certainly not sent."""


class Broken(ExchangeError):  # noqa: N818 - reads as a condition
    """The connection failed or timed out after the request may have been sent."""


class NotHTTP(Broken):
    """The response was not HTTP."""


@frozen
class Answer:
    """An HTTP response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes
    rest: Stream | None = None
    """The body of a streaming response."""


class Resending(enum.Enum):
    """Whether a request can be sent again after an unknown outcome."""

    HARMLESS = "it changes nothing, or nothing that matters"
    RECOGNIZED = "the cluster deduplicates it by its sequence number or idempotency key"
    UNSAFE = "it could be applied twice and overwrite another client's write"


@frozen
class Request:
    """An HTTP request. ``path`` is already percent-encoded."""

    method: str
    path: str
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    is_endless: bool = False  # a 200 response is returned with its body unread

    @property
    def resending(self) -> Resending:
        """Whether this request can be sent again."""
        if self.method in {"GET", "HEAD"} or self.path.startswith("/sessions"):
            return Resending.HARMLESS
        if self.headers.keys() & {"X-Session", "Idempotency-Key"}:
            return Resending.RECOGNIZED
        return Resending.UNSAFE

    @property
    def all_headers(self) -> dict[str, str]:
        """The headers to send, except for those that ``http.client`` adds."""
        headers = {"Connection": "keep-alive", **self.headers}
        if self.body is not None:
            headers.setdefault("Content-Type", "application/octet-stream")
        return headers

    def having(self, **headers: str) -> Request:
        """Return a copy with additional headers. Underscores in their names become dashes."""
        if not headers:
            return self
        more = {name.replace("_", "-"): value for name, value in headers.items()}
        whole = {**self.headers, **more}
        return Request(self.method, self.path, self.body, whole, self.is_endless)


class Stream(Protocol):
    """The body of a streaming response.

    An interrupted ``read_chunk`` never skips data: the next call continues or reports the end.
    """

    endpoint: str

    async def more(self, seconds: float) -> bytes:
        """Wait up to ``seconds`` for a chunk, empty at the end. Raises Unreachable on failure."""

    def cut(self) -> None:
        """Shut the connection down, which wakes a blocked reader."""

    def close(self) -> None:
        """Close the connection. No reader may be active."""


class Connection(Protocol):
    """An open connection that carries one exchange at a time.

    Operations raise TimeoutError at the deadline passed to ``write_request``. Other failures raise
    OSError, HTTPException or ValueError.
    """

    async def ask(self, request: Request, deadline: float) -> None:
        """Send a request. ``deadline`` is on the monotonic clock."""

    async def hears_within(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for the response to start; return whether it did."""

    async def answer(self, request: Request) -> tuple[Answer, bool]:
        """Return the response, and whether the connection can be reused."""

    def fileno(self) -> int:
        """Return the socket's file descriptor."""

    def close(self) -> None:
        """Close the connection."""


class Connections:
    """A pool of idle connections by endpoint. It is thread-safe and fork-safe.

    ``connect(endpoint, timeout)`` opens a new connection or raises NotSent.
    """

    def __init__(
        self,
        connect: Callable[[str, float], Awaitable[Connection]],
        idle_max: int = IDLE_PER_ENDPOINT_MAX,
    ) -> None:
        self._connect = connect
        self._idle_max = idle_max
        self._closed = False
        self.forked()
        tell_in_child(self)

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
        when_silent: Callable[[], Awaitable[None]] | None = None,
    ) -> Answer:
        """Send a request to one endpoint and wait up to ``timeout`` seconds for the response.

        After ``SILENCE_SECONDS`` without a response, ``on_silence`` is called; it can raise
        ConnectionBroken to give up. Raises NotSent, ConnectionBroken or NotHTTP.
        """
        deadline = time.monotonic() + timeout
        connection = self._reuse(endpoint)
        if connection is None:
            connection = await self._connect(endpoint, min(timeout, connect_timeout))
        try:
            await connection.ask(request, deadline)
            if when_silent is not None and not await connection.hears_within(SILENCE_SECONDS):
                await when_silent()
            answer, reusable = await connection.answer(request)
        except Broken:
            connection.close()
            raise
        except TimeoutError:
            connection.close()
            raise Broken(f"{endpoint} did not respond in time") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            connection.close()
            raise _failure(endpoint, error) from None
        except BaseException:
            connection.close()
            raise
        if reusable and answer.status != 401:  # a new connection rereads the token
            self._keep(endpoint, connection)
        elif answer.rest is None:
            connection.close()
        return answer

    def close(self) -> None:
        """Close the idle connections. Those in use are closed when their exchange ends."""
        with self._lock:
            self._closed = True
            idle = [connection for kept in self._idle.values() for _, connection in kept]
            self._idle.clear()
        for connection in idle:
            connection.close()

    def _reuse(self, endpoint: str) -> Connection | None:
        """Return the most recently used idle connection that is still open, if any."""
        while True:
            with self._lock:
                kept = self._idle.get(endpoint)
                if not kept:
                    return None
                since, connection = kept.pop()
            if time.monotonic() - since < IDLE_SECONDS_MAX and not _has_ended(connection):
                return connection
            connection.close()

    def _keep(self, endpoint: str, connection: Connection) -> None:
        with self._lock:
            kept = self._idle.setdefault(endpoint, [])
            if not self._closed and len(kept) < self._idle_max:
                kept.append((time.monotonic(), connection))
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
        raise NotSent(f"{endpoint}: {reason(error)}") from None


def _has_ended(connection: Connection) -> bool:
    """Return whether an idle connection is readable, which means EOF or unexpected data."""
    with contextlib.suppress(OSError, ValueError):
        poll = select.poll()
        poll.register(connection, select.POLLIN)
        return bool(poll.poll(0))
    return True


def _failure(endpoint: str, error: Exception) -> ExchangeError:
    usual = f"is that its peer port (--port)? The HTTP port is usually {HTTP_PORT_OFFSET} higher"
    if _is_refusal(error):  # TLS 1.3 reports it after the handshake, but before processing
        if "REQUIRED" in str(error):
            return NotSent(f"{endpoint} requires a node certificate; {usual}")
        return NotSent(f"{endpoint} rejected this client's certificate")
    if _is_garbage(error):
        return NotHTTP(f"{endpoint} is not an HTTP server; {usual}")
    return Broken(f"{endpoint} dropped the connection: {reason(error)}")


def _is_refusal(error: Exception) -> bool:
    """Return whether the server rejected the client certificate, or its absence."""
    return isinstance(error, ssl.SSLError) and bool(_REFUSAL.search(error.reason or ""))


def _is_garbage(error: Exception) -> bool:
    """Return whether the response does not start with an HTTP status line."""
    return isinstance(error, http.client.BadStatusLine) and not isinstance(
        error, http.client.RemoteDisconnected
    )


def reason(error: Exception) -> str:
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
