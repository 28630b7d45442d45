"""Requests, responses and the connection pool.

Whether a write can be retried depends on whether it may have been sent. So an exchange fails with
either :class:`NotSent` (no connection was established) or :class:`ConnectionBroken` (any later
failure).

A connection that a load balancer or firewall dropped silently looks like a slow response. So the
client does not give up on a silent connection, but hedges: it also sends the request on a new
connection, if that is safe, and takes the first conclusive response.

I/O is behind the :class:`Connection` protocol, implemented in :mod:`anchor.client.base_io`.
"""

from __future__ import annotations

import contextlib
import enum
import http.client
import math
import re
import select
import ssl
import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol, overload

from anchor.client.clock import clock
from anchor.client.core.fork_safety import detect_fork, reset_after_fork
from anchor.client.core.resolver import LookupPendingError, name_of
from anchor.client.endpoints import host_and_path, host_and_port
from anchor.client.errors import ClientError, Unreachable
from anchor.conventions.addresses import HTTP_PORT_OFFSET

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

    from anchor.client.core.token_file import FileToken

MAX_IDLE_SECONDS = 30.0
"""A connection that was idle longer is not reused, because the server may be closing it."""

MAX_IDLE_PER_ENDPOINT = 16

SILENCE_SECONDS = 1.0
"""After this long without a response, the client checks that the node is alive."""

# A short timeout, as for the renewal of a lock, shortens that wait to this fraction of it.
SILENCE_FRACTION = 0.25
MIN_SILENCE_SECONDS = 0.1

LEADER_CHECK_SECONDS = (0.5, 0.75)
"""After this long without a response from the leader, the client checks whether it was replaced."""

STALL_FRACTION = 0.4
"""A transfer that makes no progress for this fraction of its timeout is retried."""

MAX_HEDGES = 2
"""How many copies of a request are pending at once, in addition to the original."""

SLOW_MEMORY_SECONDS = 10.0
"""How long hedging starts later after a response that was merely slow, to spare a busy node."""

JSON_CONTENT = {"Content-Type": "application/json"}
INTERIM_STATUSES = frozenset(range(100, 200)) - {101}
"""The final response follows these, such as 103 Early Hints (RFC 9110 §15.2)."""

_UPLOAD_BYTES_PER_SECOND = 1 << 20  # A large request gets more time before it is sent again.
_POLL_SECONDS = 0.01

_CERTIFICATE_ALERT = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA)")
_NOT_IN_A_TARGET = re.compile("[^!-~]")
_LINE_END = re.compile("[\r\n\0]")


class ExchangeError(Unreachable):
    """One attempt got no response. The retry logic decides what that means for a write."""

    def __init__(
        self, message: str = "", *, certificate: str = "", errno: int | None = None
    ) -> None:
        super().__init__(message)
        self.certificate = certificate
        self.errno = errno

    def to_unreachable(self) -> Unreachable:
        """Return the error for the client's caller."""
        error = Unreachable(str(self))
        error.certificate = self.certificate
        error.errno = self.errno
        error._is_provisional = isinstance(self, NotResolved)  # noqa: SLF001 - not for applications
        return error


class NotSent(ExchangeError):  # noqa: N818 - reads as a condition
    """No connection was established, so the request was certainly not sent."""


class NotResolved(NotSent):
    """The lookup of the host name is still running."""


class ConnectionBroken(ExchangeError):  # noqa: N818 - reads as a condition
    """A kind of ``Unreachable``: the connection failed, and the request may have been sent."""


class NotHTTP(ConnectionBroken):
    """The response was not HTTP."""


class Headers:
    """The fields of a response. Names are case-insensitive, and the first of a name counts."""

    def __init__(self, fields: Sequence[Sequence[str]]) -> None:
        self._fields = fields
        self._values = {name.lower(): value for name, value in reversed(fields)}

    def __getitem__(self, name: str) -> str | None:
        return self._values.get(name.lower())

    def __contains__(self, name: str) -> bool:
        return name.lower() in self._values

    def items(self) -> list[tuple[str, str]]:
        """Return all fields as they were received."""
        return [(name, value) for name, value in self._fields]

    @overload
    def get(self, name: str) -> str | None: ...
    @overload
    def get(self, name: str, default: str) -> str: ...
    def get(self, name: str, default: str | None = None) -> str | None:
        """Return a field's value, or the default."""
        return self._values.get(name.lower(), default)


@dataclass(slots=True)  # not frozen, which would slow down every request
class Response:
    """An HTTP response."""

    status: int
    headers: Headers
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
    def is_renewal(self) -> bool:
        """Whether this is a session's keepalive, which even an overloaded node serves."""
        return self.path.startswith("/sessions/") and self.method == "POST"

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

    def limit_stalls(self, seconds: float) -> None:
        """Make operations also time out after this long without any progress."""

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
        self._slow: dict[str, tuple[float, float]] = {}  # a response's time and latency
        self.is_closed = False
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the connections, which belong to the parent process."""
        self._lock = threading.Lock()
        self._idle: dict[str, list[tuple[float, Connection]]] = {}

    async def exchange(  # noqa: PLR0913, PLR0917 - two timeouts and two callbacks
        self,
        endpoint: str,
        request: Request,
        timeout: float,
        connect_timeout: float,
        on_silence: Callable[[], Awaitable[bool]] | None = None,
        is_replaced: Callable[[], Awaitable[bool]] | None = None,
    ) -> Response:
        """Send a request to one endpoint and wait up to ``timeout`` seconds for the response.

        While there is no response, ``on_silence`` is called at intervals. It returns whether to
        hedge, or raises ConnectionBroken to give up. Before that, ``is_replaced`` can end the wait
        for a leader. Raises NotSent, ConnectionBroken or NotHTTP.
        """
        deadline = clock() + timeout
        connection = self._reuse(endpoint)
        if connection is None:
            connection = await self._connect(endpoint, min(timeout, connect_timeout))
        sent_at = clock()
        try:
            if on_silence is None:
                await connection.write_request(request, deadline)
                response, reusable = await connection.read_response(request)
            else:
                left_seconds = deadline - sent_at
                connection.limit_stalls(max(SILENCE_SECONDS, STALL_FRACTION * left_seconds))
                await connection.write_request(request, deadline)
                silence = self.silence_seconds(endpoint, request, left_seconds)
                if await self._responds_within(endpoint, connection, silence, is_replaced):
                    response, reusable = await connection.read_response(request)
                else:
                    connect_timeout = min(connect_timeout, 2 * SILENCE_SECONDS)
                    hedging = Hedging(self, endpoint, request, deadline, connect_timeout)
                    connection, response, reusable = await hedging.run(
                        connection, on_silence, sent_at, silence
                    )
        except ConnectionBroken:
            connection.close()
            raise
        except TimeoutError:
            connection.close()
            self.distrust(endpoint, (sent_at + clock()) / 2)
            raise ConnectionBroken(f"{endpoint} did not respond in time") from None
        except io_errors() as error:
            connection.close()
            name_of(*host_and_port(endpoint)).keep_recent()
            raise exchange_error(endpoint, error) from None
        except BaseException:
            connection.close()
            raise
        self._finish(endpoint, connection, response, reusable=reusable)
        return response

    async def _responds_within(
        self,
        endpoint: str,
        connection: Connection,
        seconds: float,
        is_replaced: Callable[[], Awaitable[bool]] | None,
    ) -> bool:
        """Wait for the response to start. Raises ConnectionBroken if the leader was replaced."""
        if is_replaced is None:
            return await connection.wait_readable(seconds)
        began = clock()
        for check_seconds in LEADER_CHECK_SECONDS:
            if check_seconds >= seconds:
                break
            if await connection.wait_readable(max(0.0, began + check_seconds - clock())):
                return True
            if await is_replaced() and not await connection.wait_readable(0):
                self.distrust(endpoint, clock())
                raise ConnectionBroken(f"{endpoint} does not respond")
        return await connection.wait_readable(max(0.0, began + seconds - clock()))

    def _finish(
        self, endpoint: str, connection: Connection, response: Response, *, reusable: bool
    ) -> None:
        connection.limit_stalls(math.inf)
        if response.status == 401:
            response.rejected_token = connection.token
            self._close_idle()  # New connections read the token again.
            connection.close()
        elif reusable:
            self._return_to_pool(endpoint, connection)
        elif response.stream is None:
            connection.close()

    def record_slow_response(self, endpoint: str, seconds: float) -> None:
        """Record the latency of a connection that was suspected wrongly."""
        self._slow[endpoint] = clock(), seconds

    def silence_seconds(self, endpoint: str, request: Request, timeout: float) -> float:
        """Return how long to wait for a response before suspecting the connection."""
        seconds = SILENCE_SECONDS + len(request.body or b"") / _UPLOAD_BYTES_PER_SECOND
        if (slow := self._slow.get(endpoint)) and clock() < slow[0] + SLOW_MEMORY_SECONDS:
            seconds = max(seconds, 1.5 * slow[1])
        return min(seconds, max(MIN_SILENCE_SECONDS, SILENCE_FRACTION * timeout))

    def distrust(self, endpoint: str, since: float) -> None:
        """Close the idle connections without a response since then: they may be dropped too."""
        with self._lock:
            pooled = self._idle.get(endpoint, [])
            self._idle[endpoint] = [each for each in pooled if each[0] > since]
        for used_at, connection in pooled:
            if used_at <= since:
                connection.close()
        name_of(*host_and_port(endpoint)).keep_recent()  # Replacing them must not wait for DNS.

    async def take(self, endpoint: str, connect_timeout: float) -> Connection:
        """Return an idle or new connection, which the caller must close. Raises NotSent."""
        return self._reuse(endpoint) or await self._connect(endpoint, connect_timeout)

    def close(self) -> None:
        """Close the idle connections. Those in use are closed when their exchange ends."""
        self.is_closed = True
        self._close_idle()

    def _close_idle(self) -> None:
        detect_fork()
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
        detect_fork()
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


class Pool(Protocol):
    """What hedging needs of a ``ConnectionPool``."""

    async def take(self, endpoint: str, connect_timeout: float) -> Connection:
        """Return an idle or new connection. Raises NotSent."""

    def distrust(self, endpoint: str, since: float) -> None:
        """Close the idle connections without a response since then."""

    def record_slow_response(self, endpoint: str, seconds: float) -> None:
        """Record the latency of a connection that was suspected wrongly."""


class Hedging:
    """Waits for the response to a request and to its copies on other connections.

    An error speaks only for the copy that got it, since another copy of a write may still be
    applied. It is therefore returned only if every copy got the same error.
    """

    def __init__(
        self,
        pool: Pool,
        endpoint: str,
        request: Request,
        deadline: float,
        connect_timeout: float,
    ) -> None:
        self._pool = pool
        self._endpoint = endpoint
        self._request = request
        self._deadline = deadline
        self._connect_timeout = connect_timeout
        self._pending: list[Connection] = []
        self._errors: set[tuple[int, bytes] | None] = set()  # None: a copy got no response

    async def run(
        self,
        original: Connection,
        on_silence: Callable[[], Awaitable[bool]],
        sent_at: float,
        silence: float,
    ) -> tuple[Connection, Response, bool]:
        """Return a connection, its response, and whether to reuse it. The others are closed.

        ``original`` has carried the request, and then had no response for ``silence`` seconds.
        """
        self._pending = [original]
        hedge_at, copies = clock(), 0
        try:
            while self._pending:
                if clock() >= self._deadline:
                    raise TimeoutError
                if clock() >= hedge_at and original in self._pending:
                    self._pool.distrust(self._endpoint, clock() - silence / 2)
                    if await _needs_copy(original, on_silence):
                        copies = copies if len(self._pending) > 1 else 0  # those still unanswered
                        copies += await self._send_copy()
                    # The intervals grow, because each copy adds to the load of a slow node.
                    hedge_at = clock() + silence * max(copies + 1, 2 ** (copies - 1))
                is_alone = self._pending == [original]
                seconds = max(_POLL_SECONDS, hedge_at - clock() if is_alone else 0.0)
                for connection in self._pending.copy():
                    if result := await self._receive(connection, original, seconds):
                        if connection is original:
                            self._pool.record_slow_response(self._endpoint, clock() - sent_at)
                        return connection, *result
            raise ConnectionBroken(f"{self._endpoint} gave no conclusive response")
        finally:
            for connection in self._pending:
                connection.close()

    async def _send_copy(self) -> bool:
        """Return whether a copy was sent."""
        seconds = min(self._connect_timeout, self._deadline - clock())
        try:
            connection = await self._pool.take(self._endpoint, seconds)
        except ClientError:
            return False
        self._pending.append(connection)
        if len(self._pending) > 1 + MAX_HEDGES:
            self._discard(self._pending[1], None)
        try:
            connection.limit_stalls(max(seconds, STALL_FRACTION * (self._deadline - clock())))
            await connection.write_request(self._request, self._deadline)
        except io_errors():
            self._discard(connection, None)
            return False
        return True

    async def _receive(
        self, connection: Connection, original: Connection, seconds: float
    ) -> tuple[Response, bool] | None:
        """Return the connection's response, if it arrives in time and is conclusive."""
        try:
            if not await connection.wait_readable(seconds):
                return None
            response, reusable = await connection.read_response(self._request)
        except io_errors():
            if connection is original:
                raise
            self._discard(connection, None)
            return None
        status, error = response.status, (response.status, response.body)
        if self._request.retry_safety is RetrySafety.SAFE:
            is_conclusive = connection is original or (status < 500 and status != 429)
        else:
            is_last = len(self._pending) == 1 and self._errors <= {error}
            is_conclusive = is_last or status < 300 or status == 412
        if not is_conclusive:
            self._discard(connection, error)
            return None
        self._pending.remove(connection)
        return response, reusable

    def _discard(self, connection: Connection, error: tuple[int, bytes] | None) -> None:
        self._pending.remove(connection)
        self._errors.add(error)
        connection.close()


async def _needs_copy(original: Connection, on_silence: Callable[[], Awaitable[bool]]) -> bool:
    """Return or raise what ``on_silence`` does, unless the response has arrived meanwhile."""
    try:
        return await on_silence() and not await original.wait_readable(0)
    except ConnectionBroken:
        if await original.wait_readable(0):  # A busy node serves its established connections first.
            return False
        raise


@contextlib.contextmanager
def connecting(endpoint: str) -> Iterator[None]:
    """Convert the errors of a connection attempt to NotSent."""
    try:
        yield
    except LookupPendingError:
        raise NotResolved(f"{endpoint}: the DNS lookup did not finish in time") from None
    except TimeoutError:
        raise NotSent(f"{endpoint} did not respond in time") from None
    except (OSError, UnicodeError) as error:
        errno = getattr(error, "errno", None)
        raise NotSent(f"{endpoint}: {describe_error(error)}", errno=errno) from None


def io_errors() -> tuple[type[Exception], ...]:
    """Return the errors of an exchange. A constant would make every command load ``http``."""
    return OSError, http.client.HTTPException, ValueError


def _is_stale(connection: Connection) -> bool:
    """Return whether an idle connection has an outdated token, EOF or unexpected data."""
    if connection.token is not None and connection.token.is_outdated:
        return True
    with contextlib.suppress(OSError, ValueError):
        return is_readable(connection.fileno(), 0)
    return True


def is_readable(descriptor: int, seconds: float) -> bool:
    """Block until a socket has data or has ended; return False after ``seconds``."""
    if not hasattr(select, "poll"):
        # Windows and eventlet lack it, but their ``select`` accepts descriptors above 1023.
        return bool(select.select([descriptor], [], [], seconds)[0])
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(1000 * seconds))


def exchange_error(endpoint: str, error: Exception) -> ExchangeError:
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
    if isinstance(error, http.client.IncompleteRead):
        return "the response is incomplete"
    if isinstance(error, ssl.SSLError) and "EOF" in str(error):  # the class varies with Python
        return "closed without a TLS close_notify"
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.replace("_", " ").lower()
    if isinstance(error, OSError) and error.strerror:
        return error.strerror[:1].lower() + error.strerror[1:]
    return str(error) or type(error).__name__
