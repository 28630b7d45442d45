"""Requests, responses, the connections that carry them, and their errors.

Whether a write can be retried depends on whether it may have been sent. So an exchange fails with
either :class:`NotSent` (no connection was established) or :class:`ConnectionBroken` (any later
failure).

I/O is behind the :class:`Connection` protocol, implemented in :mod:`anchor.client.http.base_io`.
"""

from __future__ import annotations

import contextlib
import enum
import http.client
import re
import select
import ssl
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol, overload

from anchor.client.errors import Unreachable
from anchor.client.http.endpoints import host_and_path
from anchor.client.http.resolver import LookupPendingError
from anchor.conventions.addresses import HTTP_PORT_OFFSET

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

    from anchor.client.http.token_file import ConnectionToken

STALL_FRACTION = 0.4
"""A transfer that makes no progress for this fraction of its timeout is retried."""

JSON_CONTENT = {"Content-Type": "application/json"}
INTERIM_STATUSES = frozenset(range(100, 200)) - {101}
"""The final response follows these, such as 103 Early Hints (RFC 9110 §15.2)."""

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
    """The lookup of the host name, or the token command, is still running."""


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
    rejected_token: ConnectionToken | None = None
    """The token that got this 401, if it came from a file or a command."""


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
    def is_stale_read(self) -> bool:
        """Whether this is a read that even a node without a leader serves."""
        return self.headers.get("X-Consistency") == "stale"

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


READINESS = Request("GET", "/readyz?exclude=non_learner&exclude=voters")
"""A node that fails only the excluded checks still serves its clients."""


class ReadOnlyRequest(Request):
    """A request that changes nothing despite its method, such as a transaction without writes."""

    @property
    def retry_safety(self) -> RetrySafety:
        return RetrySafety.SAFE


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
    should_leave: Callable[[], Awaitable[bool]] | None
    """If set, it is called at intervals during a long silence, and True makes the read fail."""

    @property
    def has_old_token(self) -> bool:
        """Whether the token file has changed since this stream was opened."""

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

    token: ConnectionToken | None
    """The token that it sends, if that came from a file or a command."""

    async def write_request(self, request: Request, deadline: float) -> None:
        """Send a request. ``deadline`` is on the client's clock."""

    async def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for the response to start; return whether it did."""

    def limit_stalls(self, seconds: float) -> None:
        """Make operations also time out after this long without any progress."""

    async def read_response(self, request: Request) -> tuple[Response, bool]:
        """Return the response, and whether the connection can be reused."""

    def is_bound_to_another_thread(self) -> bool:
        """Return whether the calling thread cannot use it."""

    def fileno(self) -> int:
        """Return the socket's file descriptor."""

    def close(self) -> None:
        """Close the connection."""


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


def is_readable(descriptor: int, seconds: float) -> bool:
    """Block until a socket has data or has ended; return False after ``seconds``."""
    if not hasattr(select, "poll"):
        # Windows and eventlet lack it, but their ``select`` accepts descriptors above 1023.
        return bool(select.select([descriptor], [], [], seconds)[0])
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(1000 * seconds))


def exchange_error(endpoint: str, error: Exception) -> ExchangeError:
    """Convert one of ``io_errors``, raised after connecting, to the error of the attempt."""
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
