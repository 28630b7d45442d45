"""HTTP/2 between members: as much of RFC 9113 as gRPC needs, without any I/O.

Why not h2
==========

Because of its price for what happens most: a small DATA frame on an open stream. To make one and to
take it apart costs h2 20 us while its code is in the processor's caches, and several times that
when it is not, as with every message of a quiet cluster: a fifth of the time that a write took.
Here it is a struct and a few numbers. What is intricate, the compression of headers, is hpack's.
``tests/transport/test_http2.py`` has h2 on the other side.

How it works
============

:class:`Http2` is one side of a connection. Give ``hear`` what came; it calls the *calls* that it is
about, and whoever begins new ones. What has to be said gathers in ``said``, for whoever has the
socket. A call is whatever has the attributes of :class:`Stream`; it looks after its own window.

What breaks the protocol raises :class:`ProtocolError`: then the connection is over.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Protocol

from hpack import Decoder, Encoder, HPACKError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.transport.rpc.framing import Headers
    from anchor.transport.rpc.status import CallFailed

# §6: kinds of frames, and their flags.
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY = range(8)
WINDOW_UPDATE, CONTINUATION = 8, 9
END_STREAM, END_HEADERS, PADDED, HAS_PRIORITY = 0x1, 0x4, 0x8, 0x20
ACK = 0x1

# §7: why something is over.
NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, FLOW_CONTROL_ERROR = range(4)
FRAME_SIZE_ERROR, REFUSED_STREAM, CANCEL, COMPRESSION_ERROR = 6, 7, 8, 9
ENHANCE_YOUR_CALM, INADEQUATE_SECURITY = 11, 12

# §6.5.2: settings.
TABLE_SIZE, PUSH, STREAMS_AT_ONCE, WINDOW, FRAME_SIZE, HEADERS_SIZE = range(1, 7)

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"  # §3.4
_HEAD = struct.Struct(">HBBBL")  # length in three bytes, kind, flags, stream
_NUMBER = struct.Struct(">L")
_SETTING = struct.Struct(">HL")
_LAST_STREAM = 2**31 - 1
_LARGEST_WINDOW = 2**31 - 1
_FIRST_WINDOW = 65_535  # until a setting says otherwise; the connection's own is none
_SMALLEST_FRAME = 16_384  # the largest that everybody takes
_LARGEST_FRAME = 2**24 - 1

# What we allow others.
MAX_STREAMS = 64  # at once
_MAX_FRAME_BYTES = 64 << 10
_DETAIL_BYTES = 1000  # of a goodbye: people read it, and logs keep it
_MAX_HEADER_BYTES = 16 << 10
_MAX_HEADER_FRAMES = 8
_MAX_BEGINNINGS = 64  # of streams, in what is heard at once: each costs 100 us
_CONNECTION_WINDOW = 16 << 20  # of all streams together
_CREDIT_BYTES = 1 << 20  # given back at once


class ProtocolError(Exception):
    """The other side speaks HTTP/2 wrongly; ``code`` is §7's."""

    def __init__(self, code: int, complaint: str) -> None:
        super().__init__(complaint)
        self.code = code


class Stream(Protocol):
    """What a connection knows of a call."""

    stream_id: int
    send_window: int  # so many bytes may be sent
    receive_window: int  # so many may come

    def on_data(self, data: bytes, size_bytes: int) -> None:
        """Data came, which counts for so much."""

    def on_headers(self, headers: Headers) -> None:
        """Headers came after those that began it."""

    def on_end_stream(self) -> None:
        """Nothing more will come."""

    def on_reset(self, code: int) -> None:
        """The other side ended it at once."""

    def resume_sending(self) -> None:
        """There may be room to send."""

    def on_connection_lost(self, failure: CallFailed) -> None:
        """The connection is over."""


class Http2:
    """One side of a connection. ``on_request`` gets the new streams of others: a client has none.

    ``window_bytes``: so much of a stream may be under way before ``credit`` is given for it.
    """

    def __init__(
        self, window_bytes: int, on_request: Callable[[int, Headers], None] | None = None
    ) -> None:
        self.streams: dict[int, Stream] = {}
        self.said = bytearray()
        self.room = _FIRST_WINDOW  # of all streams together
        self.max_frame_bytes = _SMALLEST_FRAME
        self.window_bytes = window_bytes
        self._on_request = on_request
        self._newest = -1 if on_request is None else 0  # our last stream, or theirs
        self._beginnings = 0
        self._max_streams = MAX_STREAMS
        self._first_room = _FIRST_WINDOW
        self._allowed = _CONNECTION_WINDOW
        self._credit = 0
        self._rest = b""
        self._is_greeted = False
        self.goodbye: int | None = None  # the other side will go: one of §7's codes
        self.goodbye_detail = ""
        self.last_served = _LAST_STREAM  # of our streams, by its goodbye
        self._block: list[bytes] = []  # of headers that go on in the next frame
        self._block_of = (0, 0)  # their stream and flags
        self._encoder = Encoder()
        self._decoder = Decoder(max_header_list_size=_MAX_HEADER_BYTES)
        self._hearers: dict[int, Callable[[int, int, bytes], None]] = {
            HEADERS: self._begin_headers,
            CONTINUATION: self._continue_headers,
            RST_STREAM: self._hear_reset,
            SETTINGS: self._hear_settings,
            PUSH_PROMISE: self._hear_push,
            PING: self._hear_ping,
            GOAWAY: self._hear_goodbye,
            WINDOW_UPDATE: self._widen,
        }
        self._greet(window_bytes)

    def _greet(self, window_bytes: int) -> None:
        if self._on_request is None:
            self.said += PREFACE
        ours = {
            PUSH: 0,
            STREAMS_AT_ONCE: MAX_STREAMS,
            WINDOW: window_bytes,
            FRAME_SIZE: _MAX_FRAME_BYTES,
            HEADERS_SIZE: _MAX_HEADER_BYTES,
        }
        self._say(SETTINGS, 0, 0, b"".join(_SETTING.pack(*each) for each in ours.items()))
        self._say(WINDOW_UPDATE, 0, 0, _NUMBER.pack(_CONNECTION_WINDOW - _FIRST_WINDOW))

    # ----------------------------------------------------------------- saying

    def begin(self, stream: Stream, headers: Headers) -> None:
        """Open a stream of ours; raises ValueError if there are too many."""
        if len(self.streams) >= self._max_streams:
            raise ValueError("too many calls at once on one connection")
        self._newest += 2
        stream.stream_id = self._newest
        self.adopt(stream)
        self.send_headers(stream, headers)

    def adopt(self, stream: Stream) -> None:
        """Tell it what happens on its number from now on."""
        stream.send_window, stream.receive_window = self._first_room, self.window_bytes
        self.streams[stream.stream_id] = stream

    def forget(self, stream: Stream) -> None:
        """Tell it nothing any more."""
        self.streams.pop(stream.stream_id, None)

    def send_headers(self, stream: Stream, headers: Headers, *, ends: bool = False) -> None:
        """Say these headers, which fit into one frame."""
        flags = END_HEADERS | END_STREAM if ends else END_HEADERS
        self._say(HEADERS, flags, stream.stream_id, self._encoder.encode(headers))

    def send_data(self, stream: Stream, data: bytes | memoryview) -> None:
        """Say this, which has room in ``stream.room``, ``room`` and ``max_frame_bytes``."""
        size_bytes = len(data)
        stream.send_window -= size_bytes
        self.room -= size_bytes
        self.said += _HEAD.pack(size_bytes >> 8, size_bytes & 0xFF, DATA, 0, stream.stream_id)
        self.said += data

    def end(self, stream: Stream) -> None:
        """Say that nothing more will come."""
        self._say(DATA, END_STREAM, stream.stream_id, b"")

    def reset(self, stream: Stream, code: int) -> None:
        """End a stream at once, for both sides."""
        self._say(RST_STREAM, 0, stream.stream_id, _NUMBER.pack(code))

    def give_credit(self, stream: Stream, size_bytes: int, more_bytes: int) -> None:
        """Let more of a stream come, now that ``size_bytes`` of it have been dealt with."""
        if stream.stream_id in self.streams:
            stream.receive_window += more_bytes
            self._say(WINDOW_UPDATE, 0, stream.stream_id, _NUMBER.pack(more_bytes))
        self._give_credit(size_bytes)

    def _give_credit(self, size_bytes: int) -> None:
        self._credit += size_bytes
        if self._credit >= _CREDIT_BYTES:
            self._allowed += self._credit
            self._say(WINDOW_UPDATE, 0, 0, _NUMBER.pack(self._credit))
            self._credit = 0

    def say_goodbye(self, code: int = NO_ERROR, detail: str = "") -> None:
        """Say that the connection is over; ``detail`` is for people."""
        newest = max(0, self._newest) if self._on_request is not None else 0
        self._say(GOAWAY, 0, 0, _NUMBER.pack(newest) + _NUMBER.pack(code) + detail.encode())

    def _say(self, kind: int, flags: int, stream: int, content: bytes) -> None:
        size_bytes = len(content)
        self.said += _HEAD.pack(size_bytes >> 8, size_bytes & 0xFF, kind, flags, stream)
        self.said += content

    # ----------------------------------------------------------------- hearing

    def hear(self, heard: bytes) -> None:
        """Take what came, and tell whom it is about. Raises ProtocolError."""
        if self._rest:
            heard = self._rest + heard
        self._beginnings = 0
        at, end = 0, len(heard)
        while end - at >= _HEAD.size:
            high, low, kind, flags, number = _HEAD.unpack_from(heard, at)
            size_bytes = high << 8 | low
            if size_bytes > _MAX_FRAME_BYTES:
                raise ProtocolError(FRAME_SIZE_ERROR, f"a frame of {size_bytes} bytes")
            start = at + _HEAD.size
            if end - start < size_bytes:
                break
            at = start + size_bytes
            content = heard[start:at]
            if kind == DATA and not self._block:
                self._hear_data(number, flags, content)
            else:
                self._hear_frame(kind, flags, number & _LAST_STREAM, content)
        self._rest = heard[at:]

    def _hear_data(self, number: int, flags: int, content: bytes) -> None:
        size_bytes = len(content)
        self._allowed -= size_bytes
        stream = self.streams.get(number)
        if stream is None:
            if number > self._newest or not number:
                raise ProtocolError(PROTOCOL_ERROR, f"data of stream {number}, which never began")
            self._give_credit(size_bytes)  # it was under way when the stream ended
            return
        stream.receive_window -= size_bytes
        if stream.receive_window < 0 or self._allowed < 0:
            raise ProtocolError(FLOW_CONTROL_ERROR, "more data than there was room for")
        stream.on_data(without_padding(flags, content) if flags else content, size_bytes)
        if flags & END_STREAM:
            stream.on_end_stream()

    def _hear_frame(self, kind: int, flags: int, number: int, content: bytes) -> None:
        if self._block and (kind != CONTINUATION or number != self._block_of[0]):
            raise ProtocolError(PROTOCOL_ERROR, "headers that were cut off")
        if not self._is_greeted and kind != SETTINGS:
            raise ProtocolError(PROTOCOL_ERROR, "it did not begin with its settings")
        hearer = self._hearers.get(kind)
        if hearer is not None:  # PRIORITY is advice, and what nobody knows is to be ignored (§4.1)
            hearer(flags, number, content)

    def _hear_ping(self, flags: int, _number: int, content: bytes) -> None:
        if len(content) != 8:
            raise ProtocolError(FRAME_SIZE_ERROR, "a ping of another size than eight")
        if not flags & ACK:
            self._say(PING, ACK, 0, content)

    def _hear_reset(self, _flags: int, number: int, content: bytes) -> None:
        code, stream = number_of(content), self.streams.get(number)
        if stream is not None:
            stream.on_reset(code)

    def _hear_goodbye(self, _flags: int, _number: int, content: bytes) -> None:
        """§6.8: it may say so several times, and of fewer streams each time."""
        self.last_served = min(self.last_served, number_of(content[:4]))
        self.goodbye = number_of(content[4:8])
        detail = content[8 : 8 + _DETAIL_BYTES].decode(errors="replace")
        self.goodbye_detail = "".join(filter(str.isprintable, detail))

    def _hear_push(self, _flags: int, _number: int, _content: bytes) -> None:
        raise ProtocolError(PROTOCOL_ERROR, "it pushes, which it was told not to")

    def _hear_settings(self, flags: int, number: int, content: bytes) -> None:
        self._is_greeted = True
        if number or len(content) % _SETTING.size or (flags & ACK and content):
            raise ProtocolError(FRAME_SIZE_ERROR, "settings that are none")
        if flags & ACK:
            return
        for setting, wanted in settings_in(content):
            if setting == WINDOW:
                self._set_first_room(wanted)
            elif setting == FRAME_SIZE:
                self.max_frame_bytes = min(wanted, _MAX_FRAME_BYTES)
            elif setting == STREAMS_AT_ONCE:
                self._max_streams = min(wanted, MAX_STREAMS)
            elif setting == TABLE_SIZE:
                self._encoder.header_table_size = min(wanted, 4096)
        self._say(SETTINGS, ACK, 0, b"")
        self._go_on()

    def _set_first_room(self, wanted: int) -> None:
        """§6.9.2: it holds for streams that have begun, too, and may leave them less than none."""
        for stream in self.streams.values():
            stream.send_window += wanted - self._first_room
        self._first_room = wanted

    def _widen(self, _flags: int, number: int, content: bytes) -> None:
        size_bytes = number_of(content)
        if not size_bytes:
            raise ProtocolError(PROTOCOL_ERROR, "a window that is not widened")
        if not number:
            self.room += size_bytes
            if self.room > _LARGEST_WINDOW:
                raise ProtocolError(FLOW_CONTROL_ERROR, "a window that is too large")
            self._go_on()
            return
        stream = self.streams.get(number)
        if stream is not None:
            stream.send_window += size_bytes
            if stream.send_window > _LARGEST_WINDOW:
                raise ProtocolError(FLOW_CONTROL_ERROR, "a window that is too large")
            stream.resume_sending()

    def _go_on(self) -> None:
        for stream in list(self.streams.values()):
            stream.resume_sending()

    # ----------------------------------------------------------------- headers

    def _begin_headers(self, flags: int, number: int, content: bytes) -> None:
        content = without_padding(flags, content)
        self._block_of = (number, flags)
        self._gather(flags, content[5:] if flags & HAS_PRIORITY else content)

    def _continue_headers(self, flags: int, _number: int, content: bytes) -> None:
        if not self._block:
            raise ProtocolError(PROTOCOL_ERROR, "headers that go on without a beginning")
        self._gather(flags, content)

    def _gather(self, flags: int, content: bytes) -> None:
        """§6.10: a block of headers may need several frames, with no other between them."""
        self._block.append(content)
        if sum(map(len, self._block)) > _MAX_HEADER_BYTES:  # to read them would take long
            raise ProtocolError(ENHANCE_YOUR_CALM, "headers that are too large")
        if flags & END_HEADERS:
            block, self._block = b"".join(self._block), []
            self._hear_headers(block)
        elif len(self._block) >= _MAX_HEADER_FRAMES:
            raise ProtocolError(ENHANCE_YOUR_CALM, "headers without an end")

    def _hear_headers(self, block: bytes) -> None:
        number, flags = self._block_of
        try:  # also of a stream that is over: it changes what later ones mean
            headers: Headers = []
            headers += self._decoder.decode(block, raw=True)
        except HPACKError as error:
            raise ProtocolError(
                COMPRESSION_ERROR, f"headers that cannot be read: {error}"
            ) from None
        stream = self.streams.get(number)
        if stream is not None:
            stream.on_headers(headers)
        elif number > self._newest:
            self._begin_theirs(number, headers)
            stream = self.streams.get(number)
        if stream is not None and flags & END_STREAM:
            stream.on_end_stream()

    def _begin_theirs(self, number: int, headers: Headers) -> None:
        if self._on_request is None or not number % 2:
            raise ProtocolError(PROTOCOL_ERROR, f"stream {number} is not its to begin")
        self._newest = number
        self._beginnings += 1
        if self._beginnings > _MAX_BEGINNINGS:
            raise ProtocolError(ENHANCE_YOUR_CALM, "calls that nobody waits for")
        if len(self.streams) < MAX_STREAMS:
            self._on_request(number, headers)
        else:
            self._say(RST_STREAM, 0, number, _NUMBER.pack(REFUSED_STREAM))


def settings_in(content: bytes) -> Iterator[tuple[int, int]]:
    """§6.5.2: each setting and its value, those that make no sense refused."""
    for setting, wanted in _SETTING.iter_unpack(content):
        if setting == WINDOW and wanted > _LARGEST_WINDOW:
            raise ProtocolError(FLOW_CONTROL_ERROR, f"a window of {wanted} bytes")
        if setting == PUSH and wanted > 1:
            raise ProtocolError(PROTOCOL_ERROR, "a push that is neither on nor off")
        if setting == FRAME_SIZE and not _SMALLEST_FRAME <= wanted <= _LARGEST_FRAME:
            raise ProtocolError(PROTOCOL_ERROR, f"frames of up to {wanted} bytes")
        yield setting, wanted


def number_of(content: bytes) -> int:
    """Give the one number that a frame consists of."""
    if len(content) != _NUMBER.size:
        raise ProtocolError(FRAME_SIZE_ERROR, "a frame that lacks its number")
    return int(_NUMBER.unpack(content)[0]) & _LAST_STREAM


def without_padding(flags: int, content: bytes) -> bytes:
    """§6.1: the first byte tells how much of the end means nothing."""
    if not flags & PADDED:
        return content
    if not content or content[0] >= len(content):
        raise ProtocolError(PROTOCOL_ERROR, "more padding than there is room for")
    return content[1 : len(content) - content[0]]
