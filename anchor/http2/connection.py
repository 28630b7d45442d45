"""The state machine of one HTTP/2 connection, without I/O. Sections refer to RFC 9113.

Theory of operation
===================

The owner of the socket creates an :class:`Http2Connection`, calls ``start``, and then:

1. passes received bytes to ``receive``. That validates the frames, acknowledges SETTINGS and PING,
   updates the windows, and reports everything else to the owner's :class:`EventHandler`;
2. writes to the socket, in order, the frames that the connection passes to ``write``;
3. registers a :class:`Stream` for each request that it accepts (``add_stream``) or makes
   (``open_stream``), and deletes that from ``streams`` when it is finished. Later frames for the
   stream are ignored;
4. opens the receive windows when it is ready for more data. The connection only enforces them;
5. passes the frames that it encodes itself through ``with_table_update`` while
   ``owes_table_update`` is set;
6. after a :class:`ProtocolError`, calls ``send_goaway`` with its code and closes the socket.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Protocol

from anchor.http2 import frames
from anchor.http2.frames import (
    ACK,
    CONTINUATION,
    END_HEADERS,
    END_STREAM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    HAS_PRIORITY,
    MAX_UINT31,
    PADDED,
    PROTOCOL_ERROR,
    ProtocolError,
    frame,
)
from anchor.http2.headers import EMPTY_TABLE_UPDATE, HeaderDecoder, encode_headers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.http2.headers import Headers

_MAX_HEADER_FRAMES = 8
_MAX_GOAWAY_DETAIL_BYTES = 1000  # it may be logged
_MIN_PIECE_BYTES = 4 << 10  # less data is cheaper to copy than to pass on separately, or as a view


class Stream:
    """The protocol state of a stream. ``add_stream`` initializes it."""

    __slots__ = ("receive_window", "remote_ended", "send_window", "stream_id")

    stream_id: int
    send_window: int  # can be negative after the peer has changed its settings
    receive_window: int
    remote_ended: bool  # the peer has sent END_STREAM


@dataclass(frozen=True, slots=True)
class Limits:
    """What this endpoint initially allows its peer to send."""

    max_streams: int  # the handler enforces this one
    stream_window: int
    connection_window: int
    max_frame_bytes: int = frames.DEFAULT_FRAME_BYTES  # also caps the frames that are sent
    max_header_bytes: int = 16 << 10  # a block is decoded without a pause


class EventHandler[S: Stream, R](Protocol):
    """Receives the events of a connection during ``receive``. May raise ProtocolError."""

    def parse_request(self, headers: Headers, /) -> R:
        """Convert request headers for ``on_request``. The result is cached."""

    def on_request(self, stream_id: int, request: R, /) -> None:
        """The client opened a stream. Call ``add_stream``, or else respond or reset it."""

    def on_headers(self, stream: S, headers: Headers, /) -> None:
        """Response headers or trailers arrived."""

    def on_data(self, stream: S, data: bytes | memoryview, window_bytes: int, /) -> None:
        """Data arrived, which used ``window_bytes`` of both receive windows with its padding.

        A large frame may arrive in pieces. A view keeps up to four times its size in memory.
        If ``stream.remote_ended``, this is the stream's last event, and the data may be empty.
        """

    def on_data_discarded(self, window_bytes: int, /) -> None:
        """Data for a closed stream used this much of the connection's receive window."""

    def on_reset(self, stream: S, code: int, /) -> None:
        """The peer reset the stream, or the connection did so after a stream error."""

    def on_window_opened(self, stream: S | None, /) -> None:
        """The send window of this stream, or of the connection if None, may have grown."""

    def on_goaway(self, last_stream_id: int, code: int, detail: str, /) -> None:
        """The peer is shutting down. It may repeat this with a lower stream ID (§6.8)."""


class Http2Connection[S: Stream, R]:
    """The client or server side of a connection."""

    def __init__(
        self,
        handler: EventHandler[S, R],
        write: Callable[[bytes], None],
        limits: Limits,
        *,
        is_client: bool = False,
    ) -> None:
        self.streams: dict[int, S] = {}
        self.send_window = frames.DEFAULT_WINDOW
        self.receive_window = limits.connection_window
        self.initial_receive_window = limits.stream_window  # of each stream
        self.max_send_frame_bytes = frames.DEFAULT_FRAME_BYTES
        self.missing_preface = b"" if is_client else frames.PREFACE  # the part not received yet
        self.has_settings = False  # from the peer
        self.goaway_sent = False
        self.awaits_ping_ack = False
        self.owes_table_update = False  # the peer has lowered the size of the HPACK table
        self.acknowledge_ping = write  # the owner may replace this, to delay the frame
        self._handler = handler
        self._write = write
        self._limits = limits
        self._is_client = is_client
        self._decoder = HeaderDecoder(handler.parse_request)
        self._last_stream_id = -1 if is_client else 0  # only clients open streams
        self._last_request_flags = 0  # of the HEADERS frame that opened that stream
        self._peer_max_streams = limits.max_streams
        self._initial_send_window = frames.DEFAULT_WINDOW
        # The peer may use the default window until it has received the SETTINGS (§6.9.3).
        self._min_receive_window = min(0, limits.stream_window - frames.DEFAULT_WINDOW)
        self._largest_initial_window = max(limits.stream_window, frames.DEFAULT_WINDOW)
        self._unparsed = b""
        # The missing bytes, flags and stream ID of a DATA frame whose start has been passed on.
        self._open_frame: tuple[int, int, int] | None = None
        self._fragments: list[bytes] = []  # of a header block that awaits a CONTINUATION
        self._fragments_start = (0, 0)  # the flags and stream ID of its HEADERS frame

    def detach(self) -> None:
        """Drop the references to the owner, which form a cycle. Nothing may be received later."""
        del self._handler
        self._write = self.acknowledge_ping = lambda _frames: None

    def start(self) -> None:
        """Write the connection preface (§3.4)."""
        limits = self._limits
        values = {
            frames.MAX_CONCURRENT_STREAMS: limits.max_streams,
            frames.INITIAL_WINDOW_SIZE: limits.stream_window,
            frames.MAX_HEADER_LIST_SIZE: limits.max_header_bytes,
        }
        if limits.max_frame_bytes != frames.DEFAULT_FRAME_BYTES:
            values[frames.MAX_FRAME_SIZE] = limits.max_frame_bytes
        if self._is_client:
            values[frames.ENABLE_PUSH] = 0
            self._write(frames.PREFACE)
        self._write(frames.settings(values))
        self._write(frames.window_update(0, limits.connection_window - frames.DEFAULT_WINDOW))

    def add_stream(self, stream: S, stream_id: int) -> None:
        """Register a stream, so that the handler gets its events."""
        stream.stream_id = stream_id
        stream.send_window = self._initial_send_window
        stream.receive_window = self.initial_receive_window
        stream.remote_ended = False
        self.streams[stream_id] = stream

    def open_stream(self, stream: S, headers: Headers) -> None:
        """Start a request. Raises ValueError if too many streams are open."""
        if len(self.streams) >= self._peer_max_streams:
            raise ValueError("too many calls at once on one connection")
        self._last_stream_id += 2
        self.add_stream(stream, self._last_stream_id)
        self.send_headers(stream, headers)

    def send_headers(self, stream: S, headers: Headers, flags: int = 0) -> None:
        """Write headers, which must fit one frame. ``flags`` may be END_STREAM."""
        block = encode_headers(headers)
        data = frame(frames.HEADERS, END_HEADERS | flags, stream.stream_id, block)
        self._write(self.with_table_update(data) if self.owes_table_update else data)

    def respond_early(self, response: bytes) -> None:
        """Write a whole response during ``on_request``, and stop the request's body (§8.1)."""
        if not self._last_request_flags & END_STREAM:
            response += frames.rst_stream(self._last_stream_id, frames.NO_ERROR)
        self._write(response)

    def with_table_update(self, data: bytes) -> bytes:
        """Confirm a lowered table size (§4.3.1), if the first of these frames is HEADERS.

        The encoder has no use for the table, so it chooses size 0, which satisfies any limit.
        """
        if data[3] != frames.HEADERS:
            return data
        self.owes_table_update = False
        size = int.from_bytes(data[:3], "big") + len(EMPTY_TABLE_UPDATE)
        return size.to_bytes(3, "big") + data[3:9] + EMPTY_TABLE_UPDATE + data[9:]

    def reserve_frame(self, stream: S, size: int) -> bool:
        """Use up the send windows for one DATA frame, which the caller then writes.

        Return False, and change nothing, if the frame exceeds a window or the frame size limit.
        """
        if size > stream.send_window or size > self.send_window or size > self.max_send_frame_bytes:
            return False
        stream.send_window -= size
        self.send_window -= size
        return True

    def use_send_windows(self, stream: S, size: int) -> None:
        """Use up the send windows for several frames. The caller has checked that they fit."""
        stream.send_window -= size
        self.send_window -= size

    def reserve_up_to(self, stream: S, size: int) -> int:
        """Like ``reserve_frame`` for as many of these bytes as possible. Return their number."""
        size = min(size, stream.send_window, self.send_window, self.max_send_frame_bytes)
        return size if size > 0 and self.reserve_frame(stream, size) else 0

    def open_window(self, stream: S | None, increment: int) -> None:
        """Increase the receive window of a stream, or of the connection if None."""
        (stream or self).receive_window += increment
        self._write(frames.window_update(stream.stream_id if stream else 0, increment))

    def set_initial_window(self, size: int) -> None:
        """Change the initial receive window of streams, which also affects open ones (§6.9.2)."""
        for stream in self.streams.values():
            stream.receive_window += size - self.initial_receive_window
        self.initial_receive_window = size
        largest = self._largest_initial_window = max(self._largest_initial_window, size)
        self._min_receive_window = min(self._min_receive_window, size - largest)
        self._write(frames.settings({frames.INITIAL_WINDOW_SIZE: size}))

    def send_ping(self) -> None:
        """Write a PING, and set ``awaits_ping_ack`` until the peer acknowledges it (§6.7)."""
        self.awaits_ping_ack = True
        self._write(frame(frames.PING, 0, 0, bytes(8)))

    def send_goaway(self, code: int = frames.NO_ERROR, detail: str = "") -> None:
        """Write GOAWAY, and ignore streams that the peer opens from now on."""
        self.goaway_sent = True
        last_stream_id = 0 if self._is_client else self._last_stream_id
        payload = last_stream_id.to_bytes(4, "big") + code.to_bytes(4, "big") + detail.encode()
        self._write(frame(frames.GOAWAY, 0, 0, payload))

    def receive(  # noqa: C901 - a call per frame would be a measurable cost
        self, data: bytes, should_pause: Callable[[], bool] | None = None
    ) -> bool:
        """Process received bytes. Raises ProtocolError.

        Return False if ``should_pause`` was true after a frame; the next call then continues.
        """
        if self.missing_preface:
            data = self._strip_preface(data)
        if self._unparsed:
            data = self._unparsed + data
        offset, end = 0, len(data)
        if self._open_frame is not None and data:
            offset = self._on_piece(data, 0, *self._open_frame)
            if should_pause is not None and should_pause():
                self._unparsed = data[offset:]
                return False
        while end - offset >= 9:
            high, low, frame_type, flags, stream_id = frames.parse_header(data, offset)
            start, size = offset + 9, high << 8 | low
            if size > self._limits.max_frame_bytes:
                raise ProtocolError(FRAME_SIZE_ERROR, f"a frame of {size} bytes is too large")
            is_piece = (
                size >= _MIN_PIECE_BYTES
                and end - start >= _MIN_PIECE_BYTES
                and frame_type == frames.DATA
                and not flags & PADDED
            )
            if start + size > end and not is_piece:
                break
            if self._fragments and frame_type != CONTINUATION:
                raise ProtocolError(PROTOCOL_ERROR, "a header block was interrupted")
            if not self.has_settings and frame_type != frames.SETTINGS:
                raise ProtocolError(PROTOCOL_ERROR, "the first frame is not SETTINGS")
            offset = start + size
            if is_piece:
                offset = self._on_piece(data, start, size, flags, stream_id & MAX_UINT31)
            elif on_frame := self._FRAME_HANDLERS.get(frame_type):  # §4.1: others are ignored
                on_frame(self, flags, stream_id & MAX_UINT31, data[start:offset])
            if should_pause is not None and should_pause():
                self._unparsed = data[offset:]
                return False
        self._unparsed = data[offset:]
        return True

    def _on_piece(self, data: bytes, start: int, size: int, flags: int, stream_id: int) -> int:
        """Pass on what has arrived of ``size`` bytes of a DATA frame, and return where that ends.

        Waiting for the whole frame would copy the following read in order to join the two.
        """
        end = start + size
        if end > len(data):
            self._open_frame = end - len(data), flags, stream_id
            end, flags = len(data), 0
        else:
            self._open_frame = None
        is_view = end - start >= _MIN_PIECE_BYTES and 4 * (end - start) >= len(data)
        self._on_data(flags, stream_id, (memoryview(data) if is_view else data)[start:end])
        return end

    def _strip_preface(self, data: bytes) -> bytes:
        expected = self.missing_preface[: len(data)]
        if not data.startswith(expected):
            raise ProtocolError(PROTOCOL_ERROR, "invalid connection preface")
        self.missing_preface = self.missing_preface[len(expected) :]
        return data[len(expected) :]

    def _find_stream(self, stream_id: int) -> S | None:
        """Return a stream, or None if it is closed. Raises ProtocolError if it is idle (§5.1)."""
        if not stream_id % 2 or (stream_id > self._last_stream_id and not self.goaway_sent):
            raise ProtocolError(PROTOCOL_ERROR, f"stream {stream_id} was never opened")
        return self.streams.get(stream_id)

    def _on_data(self, flags: int, stream_id: int, payload: bytes | memoryview) -> None:
        size = len(payload)
        self.receive_window -= size
        if flags & PADDED:
            payload = frames.strip_padding(bytes(payload))
        stream = self.streams.get(stream_id) or self._find_stream(stream_id)
        if stream is None:
            self._handler.on_data_discarded(size)
            return
        if stream.remote_ended:
            raise ProtocolError(frames.STREAM_CLOSED, "DATA after END_STREAM")
        stream.receive_window -= size
        if stream.receive_window < self._min_receive_window or self.receive_window < 0:
            raise ProtocolError(FLOW_CONTROL_ERROR, "DATA exceeds the window")
        if flags & END_STREAM:
            stream.remote_ended = True
        self._handler.on_data(stream, payload, size)

    def _on_headers(self, flags: int, stream_id: int, block: bytes) -> None:
        if flags & PADDED:
            block = frames.strip_padding(block, 5 if flags & HAS_PRIORITY else 0)
        if flags & HAS_PRIORITY:
            self._on_priority(flags, stream_id, block[:5])
            block = block[5:]
        if len(block) > self._limits.max_header_bytes:
            raise self._headers_too_large()
        if not flags & END_HEADERS:
            self._fragments, self._fragments_start = [block], (flags & END_STREAM, stream_id)
            return
        if stream_id <= self._last_stream_id:
            self._on_later_headers(flags, stream_id, block)
        else:
            request = self._decoder.decode_request(block)
            if self._is_client or not stream_id % 2:
                raise ProtocolError(PROTOCOL_ERROR, f"the peer may not open stream {stream_id}")
            if not self.goaway_sent:
                self._last_stream_id, self._last_request_flags = stream_id, flags
                self._handler.on_request(stream_id, request)
        if flags & END_STREAM and stream_id in self.streams:
            self._on_data(END_STREAM, stream_id, b"")

    def _on_later_headers(self, flags: int, stream_id: int, block: bytes) -> None:
        """Handle response headers or trailers (§8.1)."""
        headers = self._decoder.decode(block)  # even for a closed stream: it may change the table
        stream = self._find_stream(stream_id)
        if stream is not None and stream.remote_ended:
            raise ProtocolError(frames.STREAM_CLOSED, "HEADERS after END_STREAM")
        if not self._is_client and (
            any(name[:1] == b":" for name, _ in headers) or (stream and not flags & END_STREAM)
        ):
            raise ProtocolError(PROTOCOL_ERROR, f"invalid trailers on stream {stream_id}")
        if stream is not None:
            self._handler.on_headers(stream, headers)

    def _on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Collect a header block (§6.10), and handle it as one HEADERS frame."""
        fragments, (first_flags, first_stream_id) = self._fragments, self._fragments_start
        if not fragments or stream_id != first_stream_id:
            raise ProtocolError(PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        fragments.append(payload)
        size = sum(map(len, fragments))
        if len(fragments) > _MAX_HEADER_FRAMES or size > self._limits.max_header_bytes:
            raise self._headers_too_large()
        if flags & END_HEADERS:
            self._fragments = []
            self._on_headers(first_flags | END_HEADERS, stream_id, b"".join(fragments))

    def _headers_too_large(self) -> ProtocolError:
        limit = self._limits.max_header_bytes >> 10
        reason = f"the header block is too large: it may have {limit} KiB including any token"
        return ProtocolError(frames.ENHANCE_YOUR_CALM, reason)

    def _on_priority(self, _flags: int, stream_id: int, payload: bytes) -> None:
        """Validate a priority and ignore it, because priorities are deprecated (§5.3.2)."""
        if len(payload) != 5:
            raise ProtocolError(FRAME_SIZE_ERROR, "a priority has an invalid length")
        if stream_id in {0, frames.parse_uint31(payload[:4])}:
            raise ProtocolError(PROTOCOL_ERROR, f"invalid priority for stream {stream_id}")

    def _on_rst_stream(self, _flags: int, stream_id: int, payload: bytes) -> None:
        code, stream = frames.parse_uint31(payload), self._find_stream(stream_id)
        if stream is not None:
            self._handler.on_reset(stream, code)

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        _require_stream_zero(stream_id)
        if flags & ACK:
            if payload:
                raise ProtocolError(FRAME_SIZE_ERROR, "a SETTINGS acknowledgement has a payload")
            if not self.has_settings:  # §3.4
                raise ProtocolError(PROTOCOL_ERROR, "the first frame is an acknowledgement")
            return
        self.has_settings = True
        values, limits = frames.parse_settings(payload), self._limits
        if self._is_client and values.get(frames.ENABLE_PUSH):  # §6.5.2
            raise ProtocolError(PROTOCOL_ERROR, "a server may not set ENABLE_PUSH")
        self._write(frame(frames.SETTINGS, ACK, 0))
        if (size := values.get(frames.HEADER_TABLE_SIZE)) is not None:
            self.owes_table_update |= size < frames.DEFAULT_TABLE_BYTES
        if (size := values.get(frames.MAX_FRAME_SIZE)) is not None:
            self.max_send_frame_bytes = min(size, limits.max_frame_bytes)
        if (count := values.get(frames.MAX_CONCURRENT_STREAMS)) is not None:
            self._peer_max_streams = min(count, limits.max_streams)
        if (window := values.get(frames.INITIAL_WINDOW_SIZE)) is not None:
            self._set_initial_send_window(window)

    def _set_initial_send_window(self, window: int) -> None:
        """Apply the peer's new initial window, also to the open streams (§6.9.2)."""
        for stream in self.streams.values():
            stream.send_window += window - self._initial_send_window
            if stream.send_window > MAX_UINT31:
                raise ProtocolError(FLOW_CONTROL_ERROR, f"a window of {window} is too large")
        self._initial_send_window = window
        for stream in list(self.streams.values()):
            self._handler.on_window_opened(stream)

    def _on_push_promise(self, _flags: int, _stream_id: int, _payload: bytes) -> None:
        raise ProtocolError(PROTOCOL_ERROR, "PUSH_PROMISE is not allowed")

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        _require_stream_zero(stream_id)
        if len(payload) != 8:
            raise ProtocolError(FRAME_SIZE_ERROR, "PING has an invalid length")
        if flags & ACK:
            self.awaits_ping_ack = False
        else:
            self.acknowledge_ping(frame(frames.PING, ACK, 0, payload))

    def _on_goaway(self, _flags: int, stream_id: int, payload: bytes) -> None:
        _require_stream_zero(stream_id)
        last_stream_id, code = frames.parse_uint31(payload[:4]), frames.parse_uint31(payload[4:8])
        detail = payload[8 : 8 + _MAX_GOAWAY_DETAIL_BYTES].decode(errors="replace")
        self._handler.on_goaway(last_stream_id, code, "".join(filter(str.isprintable, detail)))

    def _on_window_update(self, _flags: int, stream_id: int, payload: bytes) -> None:
        increment = frames.parse_uint31(payload)
        stream = self._find_stream(stream_id) if stream_id else None
        if stream_id and stream is None and increment:
            return
        owner = stream or self
        owner.send_window += increment
        if increment and owner.send_window <= MAX_UINT31:
            self._handler.on_window_opened(stream)
            return
        code = FLOW_CONTROL_ERROR if increment else PROTOCOL_ERROR  # §6.9
        if stream is None:  # also for a closed stream, which must not be reset (§5.1)
            raise ProtocolError(code, f"invalid window increment {increment}")
        self._write(frames.rst_stream(stream_id, code))
        self._handler.on_reset(stream, code)

    _FRAME_HANDLERS: ClassVar[dict[int, Callable[[Any, int, int, bytes], None]]] = {
        frames.DATA: _on_data,
        frames.HEADERS: _on_headers,
        frames.PRIORITY: _on_priority,
        frames.RST_STREAM: _on_rst_stream,
        frames.SETTINGS: _on_settings,
        frames.PUSH_PROMISE: _on_push_promise,
        frames.PING: _on_ping,
        frames.GOAWAY: _on_goaway,
        frames.WINDOW_UPDATE: _on_window_update,
        CONTINUATION: _on_continuation,
    }


def _require_stream_zero(stream_id: int) -> None:
    if stream_id:
        raise ProtocolError(PROTOCOL_ERROR, f"a connection-level frame on stream {stream_id}")
