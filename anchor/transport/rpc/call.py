"""The part of a gRPC call that client and server share: messages over one HTTP/2 stream.

Bytes that exceed the peer's window are buffered and sent when it opens. The receive window is
replenished only as messages are consumed, so a slow consumer blocks its own sender and no other
call on the connection.
"""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING

import gevent
from gevent.event import AsyncResult

from anchor.transport.rpc import http2
from anchor.transport.rpc.framing import MessageAssembler, with_prefix
from anchor.transport.rpc.status import CallFailed, Status
from anchor.transport.rpc.window import ReceiveWindow

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.transport.rpc.connection import RpcConnection
    from anchor.transport.rpc.framing import Headers
    from anchor.transport.rpc.http2 import Http2

_LOGGER = logging.getLogger("anchor.transport")
_MIN_BYTES_PER_SECOND = 8 << 10  # the lowest rate at which a message may arrive
_WINDOW_MARGIN_BYTES = 1 << 20  # for the length prefix and the following messages


class Call:
    """The base class of client and server calls."""

    def __init__(self, max_message_bytes: int) -> None:
        self.on_writable: Callable[[], None] = noop
        self.is_closed = False
        self.has_received = False  # the peer has sent a complete message
        self.stream_id = 0
        self.send_window = self.receive_window = 0
        self._connection: RpcConnection | None = None
        self._assembler = MessageAssembler(max_message_bytes)
        self._received: deque[bytes | None] = deque()  # None marks the end of the stream
        self._consumer: Callable[[bytes | None], None] | None = None
        self._delivering = False
        self._consumed_bytes = 0
        self._window = ReceiveWindow(max_message_bytes + _WINDOW_MARGIN_BYTES)
        self._unsent = b""
        self._final_headers: Headers | None = None  # sent after the buffered bytes
        self._local_ended = False
        self._remote_ended = False

    # --- Sending ---

    @property
    def is_writable(self) -> bool:
        """Whether a message would be sent without buffering. ``on_writable`` signals that."""
        wire = self._connection
        return (
            wire is not None
            and not wire.backlog
            and wire.is_open
            and not self._unsent
            and not self.is_closed
            and self._final_headers is None
        )

    @property
    def _is_closing(self) -> bool:
        return self.is_closed or self._final_headers is not None

    def send(self, message: bytes) -> None:
        """Send a message. What exceeds the send window is buffered and sent later."""
        if self.is_closed or self._final_headers is not None:
            return
        data, wire = with_prefix(message), self._connection
        if wire is not None and not self._unsent:
            connection, size_bytes = wire.http, len(data)
            if (
                size_bytes <= self.send_window
                and size_bytes <= connection.room
                and size_bytes <= connection.max_frame_bytes
            ):  # the common case: one frame
                connection.send_data(self, data)
                wire.flush()
                return
        self._unsent += data
        self._send_buffered()

    def _end_after(self, headers: Headers) -> None:
        """End the stream after the buffered bytes, with these trailers if there are any."""
        if not self._is_closing:
            self._final_headers = headers
            self._send_buffered()

    def _send_buffered(self) -> None:
        """Send as many buffered bytes as the peer's windows allow."""
        wire = self._connection
        if wire is None or self.is_closed:
            return
        connection = wire.http
        unsent, offset = memoryview(self._unsent), 0  # avoids copies of a large message
        while offset < len(unsent):
            size = min(self.send_window, connection.room, connection.max_frame_bytes)
            if size <= 0:
                break
            connection.send_data(self, unsent[offset : offset + size])
            offset += size
        self._unsent = self._unsent[offset:]
        if not self._unsent and self._final_headers is not None and not self._local_ended:
            self._local_ended = True
            self._send_end(connection, self._final_headers)
        wire.flush()

    def _send_end(self, connection: Http2, headers: Headers) -> None:
        raise NotImplementedError

    def resume_sending(self) -> None:
        """Continue sending, because a window has opened or the socket has drained."""
        if self._unsent:
            self._send_buffered()
        if self.is_writable:
            self.on_writable()

    def _reset(self, code: int) -> None:
        """Send RST_STREAM."""
        wire = self._connection
        if wire is not None and not self.is_closed:
            wire.http.reset(self, code)
            wire.flush()

    def _detach(self) -> None:
        """Mark the call as closed and remove it from its connection."""
        self.is_closed = True
        self._unsent = b""
        if self._connection is not None:
            self._connection.http.forget(self)
            self._update_window()

    # --- Receiving ---

    def receive(self, on_message: Callable[[bytes | None], None]) -> None:
        """Request the next message. ``on_message`` gets it, or None at the end of the stream."""
        self._consumer = on_message
        if self._received:
            self._deliver()

    def messages(self) -> Iterator[bytes]:
        """Yield the messages, blocking the calling greenlet for each."""
        while True:
            result: AsyncResult[bytes | None] = AsyncResult()
            self.receive(result.set)
            message = result.get()
            if message is None:
                return
            yield message

    def on_data(self, data: bytes, size_bytes: int) -> None:
        """Handle a DATA frame. ``size_bytes`` is its flow-control size, including padding."""
        self._consumed_bytes += size_bytes
        try:
            messages = self._assembler.feed(data)
            self.has_received = self.has_received or bool(messages)
            self._received.extend(messages)
        except CallFailed as failure:
            self._reject(failure)
        self._deliver()

    @property
    def transfer_allowance_seconds(self) -> float:
        """The time allowed for the part of a message that has arrived so far."""
        return len(self._assembler) / _MIN_BYTES_PER_SECOND

    def on_end_stream(self) -> None:
        """Handle the peer's END_STREAM."""
        self._remote_ended = True
        self._received.append(None)
        self._deliver()

    def _deliver(self) -> None:
        """Deliver messages while the consumer requests them. Re-entrant calls do nothing."""
        if self._delivering:
            return
        self._delivering = True
        try:
            while self._received and self._consumer is not None:
                consumer, self._consumer = self._consumer, None
                consumer(self._received.popleft())
        except (Exception, gevent.Timeout):
            _LOGGER.exception("failed to handle a message")
        finally:
            self._delivering = False
        if self._consumed_bytes > self._window.update_bytes and not self._received:
            self._update_window()

    def _update_window(self) -> None:
        wire = self._connection
        if wire is not None and self._consumed_bytes:
            consumed_bytes, self._consumed_bytes = self._consumed_bytes, 0
            increment = self._window.credit(consumed_bytes)
            wire.http.give_credit(self, consumed_bytes, increment)
            wire.flush()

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
    http2.REFUSED_STREAM: Status.UNAVAILABLE,
    http2.CANCEL: Status.CANCELLED,
    http2.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
}


def noop() -> None:
    """Do nothing. This is the default callback."""
