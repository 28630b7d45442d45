"""Size limits and deadlines for requests read by Gunicorn's parser, which has none itself."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Protocol

from gunicorn.http import errors as refused

from anchor.api.http.body import whole_length
from anchor.api.http.key_path import KEY_PREFIX
from anchor.api.http.responses import Problem, bad_idempotency_key, bad_request
from anchor.api.net.chunked import Paced
from anchor.api.net.connections import NEVER
from anchor.system.yielding import give_way

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gunicorn.http.message import Request

    from anchor.api.net.connections import Connection
    from anchor.api.net.streaming import Endless

_DISCARD_BYTES = 64 << 10
_TLS_BEGINS = b"\x16\x03"  # RFC 8446 §5.1: a handshake record of any TLS version
# Matches a write whose Idempotency-Key exceeds the size limit of a header.
_LONG_KEY = re.compile(
    rb"(?:PUT|POST|DELETE) [^\r\n]*\r\n(?:[^\r\n]+\r\n)*?(?i:idempotency-key):[^\r\n]{8000}"
)


class _Stream(Protocol):
    def read(self, size: int) -> bytes: ...


class Source:
    """The socket that Gunicorn's parser reads: limits the head's size and yields on each read."""

    def __init__(self, connection: Connection, received: bytes) -> None:
        self._connection = connection
        self._received = received
        self.head_left: int | None = connection.connections.limits.max_head_bytes - len(received)

    def recv(self, size: int) -> bytes:
        """Receive up to ``size`` bytes, like ``socket.recv``."""
        give_way()
        received = self._connection.recv(size)
        if self.head_left is not None:
            self.head_left -= len(received)
            if self.head_left < 0:
                if b"\n" in self._received:
                    raise refused.LimitRequestHeaders("too many bytes")
                raise refused.LimitRequestLine(len(self._received), len(self._received))
        return received


class GuardedBody:
    """Wraps Gunicorn's body reader for the application.

    It converts read errors to Problems and extends the connection's deadline as bytes arrive. It
    sends ``100 Continue`` only when the application first reads, so that the client does not send
    the body of a rejected request (RFC 9110 §10.1.1).
    """

    def __init__(self, request: Request, connection: Connection) -> None:
        self._inner: _Stream = request.body
        self._request = request
        self.connection = connection
        self._limits = connection.connections.limits
        self._expects_continue: bool = request._expected_100_continue  # noqa: SLF001
        request._expected_100_continue = False  # noqa: SLF001 - Gunicorn would send it too early
        self._waited = 0.0  # total time spent waiting for the client
        self._read_bytes = 0
        self._declared = _declared_bytes(request)
        self.ended = self._declared == 0
        # The response's status and headers, and the stream that takes over the connection, if any.
        self.head: tuple[str, list[tuple[str, str]]] = ("", [])
        self.taken_over: Endless | None = None
        self.user = connection.user
        self.is_encrypted = connection.is_encrypted

    def read(self, size: int = -1) -> bytes:
        """Return up to ``size`` bytes, or b"" at the end; raises Problem."""
        if self.ended:
            return b""
        if self._read_bytes == 0:
            self._begin()
        connections = self.connection.connections
        began = connections.now
        self.connection.deadline = (
            began
            - self._waited
            + self._limits.body_timeout
            + self._read_bytes / self._limits.min_bytes_per_second
        )
        piece = self._read_piece(self._limits.max_value_bytes if size < 0 else size)
        self._waited += connections.now - began
        self.connection.deadline = NEVER  # processing time does not count against the client
        self._read_bytes += len(piece)
        if not piece or self._read_bytes == self._declared:
            self.ended = True
            whole_length(self._read_bytes, self._declared)
        return piece

    def before_answer(self, *, close: bool) -> None:
        """Drain the body so that the connection can be reused, or else mark it to be closed."""
        if not self.settle() or close:
            self._request.force_close()
        self.connection.allow_to_send(self._limits.max_value_bytes)

    def paced(self, pieces: Iterable[bytes]) -> Paced:
        """Wrap a streamed response so that the client has a deadline for each chunk."""
        return Paced(pieces, self.connection)

    def settle(self) -> bool:
        """Discard the unread part of the body. Return False if the connection must be closed."""
        if self._expects_continue or self._declared is None:
            return self.ended  # an unread body has no known end, and may never be sent
        if self._declared - self._read_bytes > _DISCARD_BYTES:
            return False
        try:
            while self.read(_DISCARD_BYTES):
                pass
        except Problem:
            return False
        return True

    def _begin(self) -> None:
        # No handler holds more than one value of the body at a time.
        most = self._limits.max_value_bytes
        self.connection.hold(most if self._declared is None else min(self._declared, most))
        self.connection.awaited = "the body"
        if self._expects_continue:
            self._expects_continue = False
            self.connection.sock.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")

    def _read_piece(self, size: int) -> bytes:
        try:
            return self._inner.read(size)
        except refused.NoMoreData:
            raise bad_request("the body ended early") from None
        except refused.ParseException as error:
            raise bad_request(f"the body is malformed: {error}") from None


def _declared_bytes(request: Request) -> int | None:
    """Return the declared body length: 0 if there is none, None for a chunked body."""
    declared = 0
    for name, value in request.headers:
        if name == "TRANSFER-ENCODING":
            return None
        if name == "CONTENT-LENGTH":
            declared = int(value)
    return declared


def what_was_refused(error: Exception, buffer: bytes) -> Problem:
    """Convert an error of Gunicorn's parser to a Problem."""
    detail = f"the request is malformed: {error}"
    # some TLS clients recognize a plain HTTP response and report it
    if buffer.startswith(_TLS_BEGINS):
        detail = "this port serves plain HTTP, not TLS: start the URL with http://"
    if isinstance(error, refused.LimitRequestLine):
        if KEY_PREFIX in buffer[:300]:
            return Problem(400, "key_too_large", "the key is too large")
        return Problem(414, "target_too_long", "the target of the request is too long")
    if isinstance(error, refused.LimitRequestHeaders):
        too_large = Problem(431, "head_too_large", "the head of the request is too large")
        return bad_idempotency_key() if _LONG_KEY.match(buffer) else too_large
    if isinstance(error, refused.UnsupportedTransferCoding):
        return Problem(501, "not_implemented", detail)
    if isinstance(error, refused.ExpectationFailed):
        return Problem(417, "expectation_failed", detail)
    return bad_request(detail)
