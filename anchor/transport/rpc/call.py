"""The part of a gRPC call that client and server share: messages over one HTTP/2 stream.

Bytes that exceed the peer's window are buffered and sent when it opens. The receive window is
replenished only as messages are consumed, so a slow consumer blocks its own sender and no other
call on the connection.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from typing import TYPE_CHECKING, Protocol

import gevent
from gevent.event import AsyncResult

from anchor.http2 import frames
from anchor.http2.connection import Stream
from anchor.http2.grpc_framing import PREFIX_BYTES, CallFailed, MessageAssembler, Status, prefix_for

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from anchor.http2.connection import Http2Connection
    from anchor.http2.headers import Headers
    from anchor.transport.rpc.backlog import Backlog

_LOGGER = logging.getLogger("anchor.transport")
_MIN_BYTES_PER_SECOND = 8 << 10  # the lowest rate at which a message may arrive
_WINDOW_MARGIN_BYTES = 1 << 20  # for the length prefix and the following messages


class CallConnection(Protocol):
    """What a call needs from :class:`~anchor.transport.rpc.connection.RpcConnection`."""

    http: Http2Connection[Call, Headers]
    backlog: Backlog
    is_open: bool
    write: Callable[[bytes | memoryview], None]

    def send(self, parts: Sequence[bytes | memoryview], size_bytes: int) -> None: ...
    def flush(self) -> None: ...
    def replenish(self, size: int) -> None: ...


class Call(Stream):
    """The base class of client and server calls."""

    def __init__(self, max_message_bytes: int) -> None:
        self.on_writable: Callable[[], None] = noop
        self.is_closed = False
        self.has_received = False  # the peer has sent a complete message
        self._connection: CallConnection | None = None
        self._assembler = MessageAssembler(max_message_bytes)
        self._received: deque[bytes | None] = deque()  # None marks the end of the stream
        self._consumer: Callable[[bytes | None], None] | None = None
        self._delivering = False
        self._consumed_bytes = 0
        self._window = ReceiveWindow(max_message_bytes + _WINDOW_MARGIN_BYTES)
        self._unsent: deque[memoryview] = deque()  # views, so that a message is not copied
        self._final_headers: Headers | None = None  # sent after the buffered bytes
        self._local_ended = False

    @property
    def is_writable(self) -> bool:
        """Whether a message would be sent without buffering. ``on_writable`` signals that."""
        connection = self._connection
        return (
            connection is not None
            and not connection.backlog.size_bytes
            and connection.is_open
            and not self._unsent
            and not self.is_closed
            and self._final_headers is None
        )

    @property
    def _is_closing(self) -> bool:
        return self.is_closed or self._final_headers is not None

    def send(self, message: bytes | list[bytes]) -> None:
        """Send a message, whole or as its parts. What exceeds the send window is sent later."""
        if self.is_closed or self._final_headers is not None:
            return
        if isinstance(message, list):
            parts, message_bytes = message, sum(map(len, message))
        else:
            parts, message_bytes = [message], len(message)
        size, connection = PREFIX_BYTES + message_bytes, self._connection
        if (
            connection is not None
            and not self._unsent
            and connection.http.reserve_frame(self, size)
        ):
            head = frames.data_header(self.stream_id, size) + prefix_for(message_bytes)
            connection.send([head, *parts], len(head) + message_bytes)
            return
        self._unsent += map(memoryview, (prefix_for(message_bytes), *parts))
        self._send_buffered()

    def _end_after(self, headers: Headers) -> None:
        """End the stream after the buffered bytes, with these trailers if there are any."""
        if not self._is_closing:
            self._final_headers = headers
            self._send_buffered()

    def _send_buffered(self) -> None:
        """Send as many buffered bytes as the peer's windows allow."""
        connection = self._connection
        if connection is None or self.is_closed:
            return
        unsent = self._unsent
        unsent_bytes = sum(map(len, unsent))
        while size := connection.http.reserve_up_to(self, unsent_bytes):
            connection.write(frames.data_header(self.stream_id, size))
            unsent_bytes -= size
            while unsent and len(unsent[0]) <= size:
                size -= len(unsent[0])
                connection.write(unsent.popleft())
            if size:
                connection.write(unsent[0][:size])
                unsent[0] = unsent[0][size:]
        if not self._unsent and self._final_headers is not None and not self._local_ended:
            self._local_ended = True
            self._send_end(connection, self._final_headers)
        connection.flush()

    def _send_end(self, connection: CallConnection, headers: Headers) -> None:
        raise NotImplementedError

    def resume_sending(self) -> None:
        """Continue sending, because a window has opened or the socket has drained."""
        if self._unsent:
            self._send_buffered()
        if self.is_writable:
            self.on_writable()

    def _reset(self, code: int) -> None:
        """Send RST_STREAM."""
        connection = self._connection
        if connection is not None and not self.is_closed:
            connection.write(frames.rst_stream(self.stream_id, code))
            connection.flush()

    def _detach(self) -> None:
        """Mark the call as closed and remove it from its connection."""
        self.is_closed = True
        self._unsent.clear()
        if self._connection is not None:
            self._connection.http.streams.pop(self.stream_id, None)
            self._update_window()

    def receive(self, on_message: Callable[[bytes | None], None]) -> None:
        """Pass each message to ``on_message``, and then None at the end of the stream."""
        self._consumer = on_message
        if self._received:
            self._deliver()

    def pause_receiving(self) -> None:
        """Queue the messages until the next ``receive``. They keep the window from opening."""
        self._consumer = None

    def messages(self) -> Iterator[bytes]:
        """Yield the messages, blocking the calling greenlet for each."""
        while (message := self._next_message()) is not None:
            yield message

    def _next_message(self) -> bytes | None:
        result: AsyncResult[bytes | None] = AsyncResult()

        def on_message(message: bytes | None) -> None:
            self.pause_receiving()
            result.set(message)

        self.receive(on_message)
        return result.get()

    def on_data(self, data: bytes | memoryview, window_bytes: int) -> None:
        """Handle received data. ``window_bytes`` is its flow-control size, including padding."""
        self._consumed_bytes += window_bytes
        try:
            if messages := self._assembler.feed(data):
                self.has_received = True
                self._received.extend(messages)
        except CallFailed as failure:
            self._reject(failure)
        if self.remote_ended:
            self._received.append(None)
        self._deliver()

    @property
    def transfer_allowance_seconds(self) -> float:
        """The time allowed for the part of a message that has arrived so far."""
        return len(self._assembler) / _MIN_BYTES_PER_SECOND

    def _end_messages(self) -> None:
        """Tell the consumer that no more messages will come."""
        self._received.append(None)
        self._deliver()

    def _deliver(self) -> None:
        """Deliver messages while there is a consumer. Re-entrant calls do nothing."""
        if self._delivering:
            return
        self._delivering = True
        try:
            while self._received and self._consumer is not None:
                consumer, message = self._consumer, self._received.popleft()
                if message is None:
                    self._consumer = None  # It refers to this call, which would be a cycle.
                consumer(message)
        except Exception, gevent.Timeout:
            _LOGGER.exception("failed to handle a message")
        finally:
            self._delivering = False
        if self._window.is_update_due(self._consumed_bytes) and not self._received:
            self._update_window()

    def _update_window(self) -> None:
        connection = self._connection
        if connection is not None and self._consumed_bytes:
            consumed_bytes, self._consumed_bytes = self._consumed_bytes, 0
            if not self.is_closed:
                connection.http.open_window(self, self._window.credit(consumed_bytes))
            connection.replenish(consumed_bytes)
            connection.flush()

    def _reject(self, failure: CallFailed) -> None:
        """End the call because the peer sent an unacceptable message."""
        raise NotImplementedError

    def on_headers(self, headers: Headers) -> None:
        """Handle response headers or trailers."""

    def on_reset(self, code: int) -> None:
        """Handle the peer's RST_STREAM."""
        raise NotImplementedError

    def on_connection_lost(self, failure: CallFailed) -> None:
        """Handle the loss of the connection."""
        raise NotImplementedError


def reset_error(code: int) -> CallFailed:
    """Map an RST_STREAM code to a gRPC status (gRPC's ``PROTOCOL-HTTP2.md``)."""
    return CallFailed(
        _RESET_STATUS.get(code, Status.INTERNAL), f"stream reset by the peer ({code})"
    )


_RESET_STATUS = {
    frames.REFUSED_STREAM: Status.UNAVAILABLE,
    frames.CANCEL: Status.CANCELLED,
    frames.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
}


def noop() -> None:
    """Do nothing. This is the default callback."""


# at least the default, which applies before SETTINGS (RFC 9113 §6.9.2)
INITIAL_WINDOW_BYTES = 64 << 10
_TARGET_SECONDS = 0.5
# Updates also show the sender that its peer is alive, so a link that has slowed gets them earlier.
_SLOW_UPDATE_BYTES, _SLOW_UPDATE_SECONDS = 64 << 10, 0.05


class ReceiveWindow:
    """Sizes a stream's receive window to what the link delivers in half a second.

    Data in flight delays the sender's later frames on the same connection, including the pings of a
    peer that uses only one. So the window starts small and doubles with each update for as long as
    the observed rate would fill it in less time. On a fast link it reaches its maximum quickly.

    Call ``credit`` whenever ``is_update_due``.
    """

    __slots__ = ("_credited_at", "_max_bytes", "_size_bytes", "update_bytes")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._size_bytes = INITIAL_WINDOW_BYTES
        self._credited_at = 0.0
        self.update_bytes = INITIAL_WINDOW_BYTES // 4

    def is_update_due(self, consumed_bytes: int) -> bool:
        """Return whether this many consumed bytes are worth a WINDOW_UPDATE."""
        return consumed_bytes > self.update_bytes or (
            consumed_bytes > _SLOW_UPDATE_BYTES
            and time.monotonic() - self._credited_at > _SLOW_UPDATE_SECONDS
        )

    def credit(self, consumed_bytes: int) -> int:
        """Return the WINDOW_UPDATE increment for this many consumed bytes, including any growth."""
        now = time.monotonic()
        elapsed_seconds, self._credited_at = now - self._credited_at, now
        if consumed_bytes * _TARGET_SECONDS <= self._size_bytes * elapsed_seconds:
            return consumed_bytes
        growth_bytes = max(0, min(self._size_bytes, self._max_bytes - self._size_bytes))
        self._size_bytes += growth_bytes
        self.update_bytes = self._size_bytes // 4  # each update costs both ends a system call
        return consumed_bytes + growth_bytes
