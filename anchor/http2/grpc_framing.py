"""gRPC's mapping onto HTTP/2 (``PROTOCOL-HTTP2.md`` in the gRPC repository).

A call is one HTTP/2 stream: a POST whose path names the method, messages with a 5-byte prefix in
both directions, and a status in the trailers.
"""

from __future__ import annotations

import math
import struct
from enum import IntEnum
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.http2.headers import Headers

_PREFIX = struct.Struct(">BI")  # the compressed flag and the message length
PREFIX_BYTES = _PREFIX.size
_MIN_PART_BYTES = 2 << 10  # tiny frames, kept separately, would take many times their size
_CONTENT_TYPE = (b"content-type", b"application/grpc")
_UNESCAPED = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")
_MILLISECONDS = {b"H": 3_600_000, b"M": 60_000, b"S": 1_000, b"m": 1, b"u": 1e-3, b"n": 1e-6}
_MAX_TIMEOUT_MS = 99_999_999  # the protocol allows eight digits

RESPONSE_HEADERS: Headers = [(b":status", b"200"), _CONTENT_TYPE]


def prefix_for(size_bytes: int) -> bytes:
    """Return the gRPC length prefix of a message of this size."""
    return _PREFIX.pack(0, size_bytes)


class Compressed(bytes):
    """A message that has the compressed flag."""

    __slots__ = ()


class MessageAssembler:
    """Reassembles the messages of one direction of a stream from DATA frames.

    ``feed`` raises CallFailed for an unacceptable message as soon as it has the prefix.
    """

    __slots__ = ("_is_compressed", "_max_bytes", "_missing_bytes", "_parts", "_prefix", "_size")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._prefix = b""  # an incomplete one
        # The current message, once its prefix is complete. Its parts are joined only at the end.
        self._parts: list[bytes | memoryview] = []
        self._size = self._missing_bytes = 0  # the size includes the prefix
        self._is_compressed = False

    def __len__(self) -> int:
        """Return the number of buffered bytes of an incomplete message."""
        return self._size - self._missing_bytes if self._missing_bytes else len(self._prefix)

    @property
    def missing_bytes(self) -> int:
        """The bytes still needed to complete the current message, or else its prefix."""
        return PREFIX_BYTES - len(self._prefix) if self._prefix else self._missing_bytes

    def feed(self, data: bytes | memoryview) -> list[bytes]:
        """Add received bytes and return the messages that are now complete."""
        if self._prefix:
            data, self._prefix = self._prefix + data, b""
        start, size = 0, len(data)
        messages: list[bytes] = []
        if missing_bytes := self._missing_bytes:
            if size < missing_bytes:
                self._add_part(data)
                return messages
            message = b"".join((*self._parts, data[:missing_bytes]))
            messages.append(Compressed(message) if self._is_compressed else message)
            self._parts, self._missing_bytes, start = [], 0, missing_bytes
        while size - start >= PREFIX_BYTES:
            is_compressed, length = _PREFIX.unpack_from(data, start)
            if is_compressed or length > self._max_bytes:
                self._check_prefix(is_compressed, length)
            end = start + PREFIX_BYTES + length
            part = data[start + PREFIX_BYTES : end]
            if end > size:
                # The short rest of a view would keep the earlier messages in memory.
                self._parts = [bytes(part) if 2 * start > size else part]
                self._is_compressed = is_compressed
                self._size, self._missing_bytes = end - start, end - size
                return messages
            messages.append(Compressed(part) if is_compressed else bytes(part))
            start = end
        if start < size:
            self._prefix = bytes(data[start:])
        return messages

    def _add_part(self, data: bytes | memoryview) -> None:
        self._missing_bytes -= len(data)
        if len(self._parts[-1]) < _MIN_PART_BYTES:
            self._parts[-1] = b"".join((self._parts[-1], data))
        else:
            self._parts.append(data)

    def check_compressed_flag(self, flag: int) -> None:
        """Raise CallFailed for a nonzero flag. A subclass may accept it."""
        raise CallFailed(Status.UNIMPLEMENTED, f"the compressed flag {flag} is not supported")

    def _check_prefix(self, compressed_flag: int, length: int) -> None:
        if compressed_flag:
            self.check_compressed_flag(compressed_flag)
        if length > self._max_bytes:
            raise CallFailed(
                Status.RESOURCE_EXHAUSTED,
                f"a message of {length} bytes; {self._max_bytes} are allowed",
            )


def request_headers(path: str, authority: str, timeout_seconds: float | None) -> Headers:
    """Return the request headers of a call."""
    headers = [
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", path.encode()),
        (b":authority", authority.encode()),
        (b"te", b"trailers"),
        _CONTENT_TYPE,
    ]
    if timeout_seconds is not None:
        milliseconds = min(_MAX_TIMEOUT_MS, math.ceil(timeout_seconds * 1000))
        headers.append((b"grpc-timeout", b"%dm" % max(1, milliseconds)))
    return headers


def timeout_seconds(headers: Iterable[tuple[bytes, bytes]]) -> float | None:
    """Return the ``grpc-timeout`` in seconds, or None if it is absent or invalid."""
    return parse_timeout(dict(headers).get(b"grpc-timeout", b""))


def parse_timeout(value: bytes) -> float | None:
    """Return the seconds that a value of ``grpc-timeout`` stands for, or None if it is invalid."""
    digits, unit = value[:-1], value[-1:]
    if unit not in _MILLISECONDS or not digits.isdigit() or len(digits) > 8:
        return None
    return int(digits) * _MILLISECONDS[unit] / 1000


def trailers(status: Status, detail: str) -> Headers:
    """Return the trailers that end a call.

    As in etcd, they also have an empty message. Erlang's client eetcd waits for both fields.
    """
    message = quote(detail, safe=_UNESCAPED).encode()
    return [(b"grpc-status", b"%d" % status), (b"grpc-message", message)]


def parse_trailers(headers: Iterable[tuple[bytes, bytes]]) -> CallFailed | None:
    """Return the error that the trailers report, or None for success."""
    fields = dict(headers)
    code = fields.get(b"grpc-status", b"")
    if not code.isdigit() or len(code) > 9:
        return CallFailed(
            Status.UNKNOWN, f"the peer responded with HTTP {fields.get(b':status', b'')!r}"
        )
    if int(code) == Status.OK:
        return None
    status = Status(int(code)) if int(code) <= max(Status) else Status.UNKNOWN
    return CallFailed(status, unquote(fields.get(b"grpc-message", b"").decode("latin-1")))


STOPPING = "stopping"  # the status detail of a server that is shutting down; peers compare it
TIMED_OUT = "timed out"  # for a call or a connection attempt
_MAX_DETAIL_LENGTH = 300


class Status(IntEnum):
    """All codes of gRPC's ``statuscodes.md``, because other implementations may send any."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


_CONNECTION_ERRORS = {
    Status.UNAVAILABLE,
    Status.CANCELLED,
    Status.DEADLINE_EXCEEDED,
    Status.UNKNOWN,
}


class CallFailed(Exception):  # noqa: N818 - reads as a condition
    """A call or stream ended with an error."""

    def __init__(self, status: Status, detail: str = "") -> None:
        self.status = status
        self.detail = detail[:_MAX_DETAIL_LENGTH]
        super().__init__(self.detail or status.name.lower())

    @property
    def is_connection_error(self) -> bool:
        """Whether the connection failed, as opposed to the peer rejecting the call."""
        return self.status in _CONNECTION_ERRORS

    @property
    def is_cancelled(self) -> bool:
        """Whether the call was cancelled."""
        return self.status is Status.CANCELLED

    @property
    def is_timeout(self) -> bool:
        """Whether the deadline expired."""
        return self.status is Status.DEADLINE_EXCEEDED

    @property
    def reason(self) -> str:
        """A short description for log lines."""
        return TIMED_OUT if self.is_timeout else str(self)


def channel_closed() -> CallFailed:
    """Return the error for calls on a channel that was closed locally."""
    return CallFailed(Status.CANCELLED, "the channel was closed")
