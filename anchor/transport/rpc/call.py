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
from anchor.transport.rpc.framing import Messages, framed
from anchor.transport.rpc.status import CallFailed, Status
from anchor.transport.rpc.window import Window

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.transport.rpc.framing import Headers
    from anchor.transport.rpc.http2 import Http2
    from anchor.transport.rpc.wire import Wire

_LOGGER = logging.getLogger("anchor.transport")
_SLOWEST_BYTES_PER_SECOND = 8 << 10  # the lowest rate at which a message may arrive
_WINDOW_MARGIN_BYTES = 1 << 20  # for the length prefix and the following messages


class Call:
    """The base class of client and server calls."""

    def __init__(self, max_message_bytes: int) -> None:
        self.on_clear: Callable[[], None] = nothing
        self.over = False
        self.has_spoken = False  # the peer has sent a complete message
        self.number = 0
        self.room = self.allowed = 0
        self._wire: Wire | None = None
        self._messages = Messages(max_message_bytes)
        self._heard: deque[bytes | None] = deque()  # None marks the end of the stream
        self._wanted: Callable[[bytes | None], None] | None = None
        self._delivering = False
        self._dealt_with_bytes = 0
        self._window = Window(max_message_bytes + _WINDOW_MARGIN_BYTES)
        self._unsent = b""
        self._ending: Headers | None = None  # sent after the buffered bytes
        self._said_all = False
        self._heard_all = False

    # --- Sending ---

    @property
    def is_clear(self) -> bool:
        """Whether a message would be sent without buffering. ``on_writable`` signals that."""
        wire = self._wire
        return (
            wire is not None
            and not wire.backlog
            and wire.is_open
            and not self._unsent
            and not self.over
            and self._ending is None
        )

    @property
    def _is_ending(self) -> bool:
        return self.over or self._ending is not None

    def send(self, message: bytes) -> None:
        """Send a message. What exceeds the send window is buffered and sent later."""
        if self.over or self._ending is not None:
            return
        piece, wire = framed(message), self._wire
        if wire is not None and not self._unsent:
            connection, size_bytes = wire.http, len(piece)
            if (
                size_bytes <= self.room
                and size_bytes <= connection.room
                and size_bytes <= connection.max_frame_bytes
            ):  # the common case: one frame
                connection.send_data(self, piece)
                wire.flush()
                return
        self._unsent += piece
        self._push()

    def _end_after(self, headers: Headers) -> None:
        """End the stream after the buffered bytes, with these trailers if there are any."""
        if not self._is_ending:
            self._ending = headers
            self._push()

    def _push(self) -> None:
        """Send as many buffered bytes as the peer's windows allow."""
        wire = self._wire
        if wire is None or self.over:
            return
        connection = wire.http
        unsent, at = memoryview(self._unsent), 0  # avoids copies of a large message
        while at < len(unsent):
            room = min(self.room, connection.room, connection.max_frame_bytes)
            if room <= 0:
                break
            connection.send_data(self, unsent[at : at + room])
            at += room
        self._unsent = self._unsent[at:]
        if not self._unsent and self._ending is not None and not self._said_all:
            self._said_all = True
            self._say_last(connection, self._ending)
        wire.flush()

    def _say_last(self, connection: Http2, headers: Headers) -> None:
        raise NotImplementedError

    def go_on(self) -> None:
        """Continue sending, because a window has opened or the socket has drained."""
        if self._unsent:
            self._push()
        if self.is_clear:
            self.on_clear()

    def _reset(self, code: int) -> None:
        """Send RST_STREAM."""
        wire = self._wire
        if wire is not None and not self.over:
            wire.http.reset(self, code)
            wire.flush()

    def _let_go(self) -> None:
        """Mark the call as closed and remove it from its connection."""
        self.over = True
        self._unsent = b""
        if self._wire is not None:
            self._wire.http.forget(self)
            self._give_credit()

    # --- Receiving ---

    def receive(self, on_message: Callable[[bytes | None], None]) -> None:
        """Request the next message. ``on_message`` gets it, or None at the end of the stream."""
        self._wanted = on_message
        if self._heard:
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

    def heard(self, piece: bytes, size_bytes: int) -> None:
        """Handle a DATA frame. ``size_bytes`` is its flow-control size, including padding."""
        self._dealt_with_bytes += size_bytes
        try:
            messages = self._messages.feed(piece)
            self.has_spoken = self.has_spoken or bool(messages)
            self._heard.extend(messages)
        except CallFailed as failure:
            self._refuse(failure)
        self._deliver()

    @property
    def arriving_seconds(self) -> float:
        """The time allowed for the part of a message that has arrived so far."""
        return len(self._messages) / _SLOWEST_BYTES_PER_SECOND

    def heard_all(self) -> None:
        """Handle the peer's END_STREAM."""
        self._heard_all = True
        self._heard.append(None)
        self._deliver()

    def _deliver(self) -> None:
        """Deliver messages while the consumer requests them. Re-entrant calls do nothing."""
        if self._delivering:
            return
        self._delivering = True
        try:
            while self._heard and self._wanted is not None:
                wanted, self._wanted = self._wanted, None
                wanted(self._heard.popleft())
        except (Exception, gevent.Timeout):
            _LOGGER.exception("failed to handle a message")
        finally:
            self._delivering = False
        if self._dealt_with_bytes > self._window.piece_bytes and not self._heard:
            self._give_credit()

    def _give_credit(self) -> None:
        wire = self._wire
        if wire is not None and self._dealt_with_bytes:
            dealt_with_bytes, self._dealt_with_bytes = self._dealt_with_bytes, 0
            more_bytes = self._window.credit(dealt_with_bytes)
            wire.http.give_credit(self, dealt_with_bytes, more_bytes)
            wire.flush()

    def _refuse(self, failure: CallFailed) -> None:
        """End the call because the peer sent an unacceptable message."""
        raise NotImplementedError

    def heard_headers(self, headers: Headers) -> None:
        """Handle response headers or trailers."""

    def was_reset(self, code: int) -> None:
        """Handle the peer's RST_STREAM."""
        raise NotImplementedError

    def lost(self, failure: CallFailed) -> None:
        """Handle the loss of the connection."""
        raise NotImplementedError


def meaning_of_reset(code: int) -> CallFailed:
    """Map an RST_STREAM code to a gRPC status (gRPC's ``PROTOCOL-HTTP2.md``)."""
    return CallFailed(_MEANINGS.get(code, Status.INTERNAL), f"stream reset by the peer ({code})")


_MEANINGS = {
    http2.REFUSED_STREAM: Status.UNAVAILABLE,
    http2.CANCEL: Status.CANCELLED,
    http2.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
}


def nothing() -> None:
    """Do nothing. This is the default callback."""
