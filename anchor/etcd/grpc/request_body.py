"""The body of a request: its declared length, its messages, and their gzip compression.

As in etcd, an oversized request of up to 2 MiB gets ``request is too large`` after its last byte. A
larger one, or a call that is rejected for its headers, gets its status at once, followed by
``RST_STREAM(NO_ERROR)``. HAProxy 2.6 may forward only the reset.
"""

from __future__ import annotations

import zlib
from collections import deque
from typing import TYPE_CHECKING

from gevent import get_hub
from gevent.event import Event
from google.protobuf.message import DecodeError

from anchor.etcd.errors import Code, EtcdError
from anchor.event_loop.yielding import yield_fairly
from anchor.http2.grpc_framing import CallFailed, Compressed, MessageAssembler

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.message import Message

MAX_REQUEST_BYTES = 3 << 19  # 1.5 MiB, as in etcd
MAX_MESSAGE_BYTES = 2 << 20
TOO_LARGE = "etcdserver: request is too large"
SMALL_MESSAGE_BYTES = 16 << 10  # decompressing this much needs no reservation and no yield
_GZIP_FORMAT = 16 + zlib.MAX_WBITS


class RequestBody(MessageAssembler):
    """Reassembles gRPC requests. The arguments are ``content-length`` and ``grpc-encoding``."""

    __slots__ = ("_encoding", "_remaining_bytes")

    def __init__(self, content_length: int | None = None, encoding: bytes = b"") -> None:
        super().__init__(MAX_MESSAGE_BYTES)
        self._remaining_bytes = content_length
        self._encoding = encoding

    def count(self, size: int, *, is_last: bool) -> bool:
        """Count received bytes. Return False if they contradict the length (RFC 9113 §8.1.1)."""
        if self._remaining_bytes is None:
            return True
        self._remaining_bytes -= size
        return self._remaining_bytes == 0 if is_last else self._remaining_bytes >= 0

    def check_compressed_flag(self, flag: int) -> None:
        """Accept gzip. The status codes are those of ``compression.md`` in the gRPC repository."""
        if flag != 1:
            raise CallFailed(Code.INTERNAL, f"grpc: invalid compressed flag {flag}")
        if self._encoding in {b"", b"identity"}:
            raise CallFailed(Code.INTERNAL, "grpc: a compressed message without grpc-encoding")
        if self._encoding != b"gzip":
            name = self._encoding.decode("latin-1")
            raise CallFailed(
                Code.UNIMPLEMENTED, f"grpc: grpc-encoding {name!r} is not supported; use gzip"
            )


class PlainBody(RequestBody):
    """The body of a request that is not gRPC. Its bytes are passed on as they arrive."""

    __slots__ = ()

    def feed(self, data: bytes | memoryview) -> list[bytes]:
        return [bytes(data)]


class RejectedBody(RequestBody):
    """The rest of a request that is discarded. At its end, the call fails with this status."""

    __slots__ = ("code", "text")

    def __init__(self, code: int, text: str) -> None:
        super().__init__()
        self.code, self.text = code, text


def decompress_small(message: bytes) -> bytes | None:
    """Return the content of a gzip message, or None if that is large. Raises an EtcdError."""
    return _decompress(message, SMALL_MESSAGE_BYTES)


def _is_large_compressed(message: bytes) -> bool:
    return isinstance(message, Compressed) and decompress_small(message) is None


def decompress(message: bytes) -> bytes:
    """Return the content of a gzip message, which takes some milliseconds. Raises an EtcdError."""
    content = _decompress(message, MAX_REQUEST_BYTES)
    if content is None:
        raise EtcdError(Code.INVALID_ARGUMENT, TOO_LARGE)
    return content


def _decompress(message: bytes, max_bytes: int) -> bytes | None:
    """Stop and return None as soon as the content exceeds ``max_bytes``."""
    stream = zlib.decompressobj(_GZIP_FORMAT)
    try:
        content = stream.decompress(message, max_bytes + 1)
    except zlib.error as error:
        raise _damaged(str(error)) from None
    if len(content) > max_bytes:
        return None
    if not stream.eof:
        raise _damaged("the gzip stream is truncated")
    if stream.unused_data:
        raise _damaged("data follows the gzip stream")
    return content


def _damaged(reason: str) -> EtcdError:
    return EtcdError(Code.INTERNAL, f"grpc: failed to decompress the received message: {reason}")


class _Queue:
    """What the client has sent on a stream, and the handler has not taken yet."""

    _unread: deque[bytes] | bytearray

    def __init__(self, on_drained: Callable[[], None]) -> None:
        self._on_drained = on_drained
        self._is_ended = self._is_closed = False
        self._changed = Event()
        self._on_changed: Callable[[], None] | None = None  # replaces that event for one change

    def _notify(self) -> None:
        on_changed, self._on_changed = self._on_changed, None
        if on_changed is None:
            self._changed.set()
        else:
            get_hub().loop.run_callback(on_changed)

    @property
    def has_unread(self) -> bool:
        """Whether a complete message, or a part of a plain body, waits for the handler."""
        return bool(self._unread)

    def end(self) -> None:
        """Mark the end of the requests or the body."""
        self._is_ended = True
        self._notify()

    def close(self) -> None:
        """Discard what is unread, and drop the callbacks, which refer back to the call."""
        self._unread.clear()
        self._on_drained = lambda: None
        self._on_changed, self._is_closed = None, True


class RequestQueue(_Queue):
    """A blocking iterator over the requests of a call. It ends when the client half-closes.

    ``on_drained`` is called when the handler has taken every queued request, so that the receive
    window can be reopened.
    """

    def __init__(self, parse: Callable[[bytes], Message], on_drained: Callable[[], None]) -> None:
        super().__init__(on_drained)
        self._parse = parse
        self._unread: deque[bytes] = deque()

    def add(self, message: bytes) -> None:
        self._unread.append(message)
        self._notify()

    def poll(self, on_changed: Callable[[], None]) -> Iterator[Message | None]:
        """Yield the requests without blocking. Raises an EtcdError for a large compressed one.

        None means that no request is waiting. The event loop calls ``on_changed`` when that ends.
        """
        while self._unread or not (self._is_ended or self._is_closed):
            if not self._unread:
                self._on_changed = on_changed
                yield None
            elif _is_large_compressed(self._unread[0]):
                raise EtcdError(Code.INVALID_ARGUMENT, TOO_LARGE)
            else:
                yield next(self)

    def __iter__(self) -> RequestQueue:
        return self

    def __next__(self) -> Message:
        """Wait for the next request."""
        while not self._unread:
            if self._is_ended:
                raise StopIteration
            self._changed.clear()
            self._changed.wait()
        message = self._unread[0]
        if isinstance(message, Compressed):
            message = self._decompress(message)
        self._unread.popleft()
        if not self._unread:
            self._on_drained()
        return parse_request(self._parse, message)

    def _decompress(self, message: bytes) -> bytes:
        content = decompress_small(message)
        if content is not None:
            return content
        yield_fairly()
        if not self._unread:
            raise EtcdError(Code.CANCELLED, "context canceled")
        return decompress(message)


class BodyQueue(_Queue):
    """Like :class:`RequestQueue`, for the bytes of a body that has no messages."""

    def __init__(self, on_drained: Callable[[], None]) -> None:
        super().__init__(on_drained)
        self._unread: bytearray = bytearray()

    def add(self, data: bytes) -> None:
        self._unread += data
        self._notify()

    def take(self) -> bytes:
        """Wait for bytes and return all of them. The result is empty at the end of the body."""
        while not (self._unread or self._is_ended):
            self._changed.clear()
            self._changed.wait()
        taken, self._unread = bytes(self._unread), bytearray()
        self._on_drained()
        return taken


def parse_request(parse: Callable[[bytes], Message], message: bytes) -> Message:
    """Parse a request. Raises an EtcdError if it is invalid."""
    try:
        return parse(message)
    except DecodeError as error:
        raise EtcdError(Code.INTERNAL, f"grpc: error unmarshalling request: {error}") from None
