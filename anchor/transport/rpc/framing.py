"""gRPC's mapping onto HTTP/2 (``PROTOCOL-HTTP2.md`` in the gRPC repository).

A call is one HTTP/2 stream: a POST whose path names the method, messages with a 5-byte prefix in
both directions, and a status in the trailers.
"""

from __future__ import annotations

import math
import struct
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

from anchor.transport.rpc.status import CallFailed, Status

if TYPE_CHECKING:
    from collections.abc import Iterable

Headers = list[tuple[bytes, bytes]]

_PREFIX = struct.Struct(">BI")  # the compressed flag and the message length
_PREFIX_BYTES = _PREFIX.size
_CONTENT_TYPE = (b"content-type", b"application/grpc")
_PLAIN = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")
_MILLISECONDS = {b"H": 3_600_000, b"M": 60_000, b"S": 1_000, b"m": 1, b"u": 1e-3, b"n": 1e-6}
_LONGEST_TIMEOUT_MS = 99_999_999  # the protocol allows eight digits

RESPONSE: Headers = [(b":status", b"200"), _CONTENT_TYPE]


def framed(wire: bytes) -> bytes:
    """Prepend the gRPC length prefix to a message."""
    return _PREFIX.pack(0, len(wire)) + wire


class Messages:
    """Reassembles the messages of one direction of a stream from DATA frames.

    ``feed`` raises CallFailed for a compressed or oversized message as soon as it has the prefix.
    """

    __slots__ = ("_max_bytes", "_pieces")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._pieces = bytearray()

    def __len__(self) -> int:
        """Return the number of buffered bytes of an incomplete message."""
        return len(self._pieces)

    @property
    def missing_bytes(self) -> int:
        """The bytes still needed to complete the current message, or else its prefix."""
        pieces = self._pieces
        if len(pieces) < _PREFIX_BYTES:
            return _PREFIX_BYTES - len(pieces) if pieces else 0
        return _PREFIX_BYTES + self._length(pieces) - len(pieces)

    def feed(self, piece: bytes) -> list[bytes]:
        """Add received bytes and return the messages that are now complete."""
        pieces, size_bytes = self._pieces, len(piece) - _PREFIX_BYTES
        if not pieces and size_bytes >= 0 and self._length(piece) == size_bytes:
            return [piece[_PREFIX_BYTES:]]  # the common case: exactly one message
        pieces += piece
        whole = []
        while len(pieces) >= _PREFIX_BYTES:
            end = _PREFIX_BYTES + self._length(pieces)
            if len(pieces) < end:
                break
            whole.append(bytes(memoryview(pieces)[_PREFIX_BYTES:end]))
            del pieces[:end]
        return whole

    def _length(self, pieces: bytes | bytearray) -> int:
        is_compressed, length = _PREFIX.unpack_from(pieces)
        if is_compressed:
            raise CallFailed(Status.UNIMPLEMENTED, "compressed messages are not supported")
        if length > self._max_bytes:
            raise CallFailed(
                Status.RESOURCE_EXHAUSTED,
                f"a message of {length} bytes; {self._max_bytes} are allowed",
            )
        return int(length)


def request(path: str, authority: str, timeout_seconds: float | None) -> Headers:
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
        milliseconds = min(_LONGEST_TIMEOUT_MS, math.ceil(timeout_seconds * 1000))
        headers.append((b"grpc-timeout", b"%dm" % max(1, milliseconds)))
    return headers


def timeout_seconds(headers: Iterable[tuple[bytes, bytes]]) -> float | None:
    """Return the ``grpc-timeout`` in seconds, or None if it is absent or invalid."""
    given = dict(headers).get(b"grpc-timeout", b"")
    digits, unit = given[:-1], given[-1:]
    if unit not in _MILLISECONDS or not digits.isdigit() or len(digits) > 8:
        return None
    return int(digits) * _MILLISECONDS[unit] / 1000


def trailers(status: Status, detail: str) -> Headers:
    """Return the trailers that end a call."""
    ending = [(b"grpc-status", b"%d" % status)]
    if detail:
        ending.append((b"grpc-message", quote(detail, safe=_PLAIN).encode()))
    return ending


def outcome(headers: Iterable[tuple[bytes, bytes]]) -> CallFailed | None:
    """Return the error that the trailers report, or None for success."""
    fields = dict(headers)
    number = fields.get(b"grpc-status", b"")
    if not number.isdigit() or len(number) > 9:
        return CallFailed(
            Status.UNKNOWN, f"the peer responded with HTTP {fields.get(b':status', b'')!r}"
        )
    if int(number) == Status.OK:
        return None
    status = Status(int(number)) if int(number) <= max(Status) else Status.UNKNOWN
    return CallFailed(status, unquote(fields.get(b"grpc-message", b"").decode("latin-1")))
