"""Our side of HTTP/2, with h2 as the other side, and with others that do not keep to RFC 9113."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    RequestReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
)
from hpack import Encoder
from hypothesis import given, settings
from hypothesis import strategies as st

from anchor.transport.rpc import http2
from anchor.transport.rpc.framing import RESPONSE_HEADERS, request_headers
from anchor.transport.rpc.http2 import PREFACE, Http2, ProtocolError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from h2.events import Event

    from anchor.transport.rpc.framing import Headers
    from anchor.transport.rpc.status import CallFailed

WINDOW = 100_000
GREETING = (http2.SETTINGS, 0, 0, b"")
ASKED = request_headers("/a/b", "host:1", None)


class Heard:
    """A stream that writes down what it is told."""

    def __init__(self, number: int = 0) -> None:
        self.stream_id = number
        self.send_window = self.receive_window = 0
        self.said: list[object] = []

    def on_data(self, data: bytes, size_bytes: int) -> None:
        """Data."""
        self.said.append((data, size_bytes))

    def on_headers(self, headers: Headers) -> None:
        """Headers."""
        self.said.append(dict(headers))

    def on_end_stream(self) -> None:
        """The end."""
        self.said.append("end")

    def on_reset(self, code: int) -> None:
        """Another end."""
        self.said.append(code)

    def resume_sending(self) -> None:
        """Room."""

    def on_connection_lost(self, failure: CallFailed) -> None:
        """Nobody closes a connection here."""


class Server:
    """Our side, asked by others; it keeps the streams they begin."""

    def __init__(self) -> None:
        self.streams: list[Heard] = []
        self.http = Http2(WINDOW, self._begin)

    def _begin(self, number: int, headers: Headers) -> None:
        stream = Heard(number)
        stream.on_headers(headers)
        self.streams.append(stream)
        self.http.adopt(stream)


def theirs(*, client: bool) -> H2Connection:
    """H2's side of a connection, which has begun."""
    side = H2Connection(H2Configuration(client_side=client, header_encoding=None))
    side.initiate_connection()
    return side


def exchange(ours: Http2, other: H2Connection, step: int = 10**9) -> list[Event]:
    """Let both say what they have to say until there is nothing more, in pieces of this size."""
    events: list[Event] = []
    while True:
        said, ours.said = bytes(ours.said), bytearray()
        answered = other.data_to_send().removeprefix(PREFACE)
        if not said and not answered:
            return events
        for piece in pieces_of(said, step):
            events += other.receive_data(piece)
        for piece in pieces_of(answered, step):
            ours.hear(piece)


def pieces_of(content: bytes, step: int) -> Iterator[bytes]:
    """Cut it up."""
    return (content[at : at + step] for at in range(0, len(content), step))


def frame(kind: int, flags: int, number: int, content: bytes) -> bytes:
    """Anything, well-formed or not."""
    return len(content).to_bytes(3, "big") + bytes((kind, flags)) + number.to_bytes(4) + content


@pytest.mark.parametrize("step", [1, 7, 10**9])
def test_we_ask_and_hear_the_answer(step: int) -> None:
    """Headers, data and ends, however they are cut up."""
    ours, other, call = Http2(WINDOW), theirs(client=False), Heard()
    ours.begin(call, ASKED)
    ours.send_data(call, b"question")
    ours.end(call)
    events = exchange(ours, other, step)
    kinds = [type(event) for event in events]
    assert kinds.index(RequestReceived) < kinds.index(DataReceived) < kinds.index(StreamEnded)
    other.send_headers(call.stream_id, RESPONSE_HEADERS)
    other.send_data(call.stream_id, b"answer", pad_length=3)
    other.send_headers(call.stream_id, [(b"grpc-status", b"0")], end_stream=True)
    exchange(ours, other, step)
    assert call.said == [dict(RESPONSE_HEADERS), (b"answer", 10), {b"grpc-status": b"0"}, "end"]


@pytest.mark.parametrize("step", [1, 7, 10**9])
def test_we_are_asked_and_answer(step: int) -> None:
    """The same the other way round."""
    server, other = Server(), theirs(client=True)
    other.send_headers(1, ASKED)
    other.send_data(1, b"question", end_stream=True)
    exchange(server.http, other, step)
    (call,) = server.streams
    assert call.said[1:] == [(b"question", 8), "end"]
    server.http.send_headers(call, RESPONSE_HEADERS)
    server.http.send_data(call, b"answer")
    server.http.send_headers(call, [(b"grpc-status", b"0")], ends=True)
    events = exchange(server.http, other, step)
    assert [type(event) for event in events if hasattr(event, "stream_id")][:2] == [
        ResponseReceived,
        DataReceived,
    ]


def test_headers_may_come_in_several_frames() -> None:
    """With padding and advice on priority, which mean nothing; but not more than is allowed."""
    server, encoder = Server(), Encoder()
    block = encoder.encode(ASKED)
    flags = http2.PADDED | http2.HAS_PRIORITY | http2.END_STREAM
    server.http.hear(
        frame(*GREETING)
        + frame(http2.HEADERS, flags, 1, b"\2" + bytes(5) + block[:10] + b"??")
        + frame(http2.CONTINUATION, 0, 1, block[10:20])
        + frame(http2.CONTINUATION, http2.END_HEADERS, 1, block[20:])
    )
    assert server.streams[0].said == [dict(ASKED), "end"]
    block = encoder.encode([(b"x", b"y" * 17_000)])
    with pytest.raises(ProtocolError, match="larger than 16384"):
        server.http.hear(frame(http2.HEADERS, http2.END_HEADERS, 3, block))


def test_windows_open_and_close_as_the_other_side_says() -> None:
    """Its setting counts for streams that have begun too; what was sent is taken off."""
    ours, other, call = Http2(WINDOW), theirs(client=False), Heard()
    ours.begin(call, ASKED)
    exchange(ours, other)
    assert (call.send_window, ours.room) == (65_535, 65_535)
    ours.send_data(call, b"x" * 10_000)
    other.update_settings({4: 5_000})
    exchange(ours, other)
    assert call.send_window == -5_000
    other.acknowledge_received_data(10_000, call.stream_id)
    other.increment_flow_control_window(70_000, call.stream_id)
    other.increment_flow_control_window(1_000)
    exchange(ours, other)
    assert call.send_window >= 65_000
    assert ours.room >= 56_535


def test_credit_lets_the_other_side_go_on() -> None:
    """Ten times what all windows have room for, as long as somebody deals with it."""
    server, other = Server(), theirs(client=True)
    other.send_headers(1, ASKED)
    exchange(server.http, other)
    for _ in range(17_000):
        other.send_data(1, b"x" * 10_000)
        exchange(server.http, other)
        server.http.give_credit(server.streams[0], 10_000, 10_000)
        server.streams[0].said.clear()


def test_streams_that_are_over_harm_nobody() -> None:
    """What was under way is counted and forgotten; a stream too many is refused, not served."""
    server, other = Server(), theirs(client=True)
    other.send_headers(1, ASKED)
    exchange(server.http, other)
    server.http.forget(server.streams[0])
    server.http.reset(server.streams[0], http2.CANCEL)
    other.send_data(1, b"late")
    events = exchange(server.http, other)
    assert any(isinstance(event, StreamReset) for event in events)
    for number in range(3, 3 + 2 * http2.MAX_STREAMS, 2):
        other.send_headers(number, ASKED)
        exchange(server.http, other)
    last = 3 + 2 * http2.MAX_STREAMS
    server.http.hear(frame(http2.HEADERS, http2.END_HEADERS, last, b""))
    assert bytes(server.http.said).endswith(http2.REFUSED_STREAM.to_bytes(4))
    assert len(server.http.streams) == http2.MAX_STREAMS
    with pytest.raises(ValueError, match="too many"):
        asks_too_often()


def asks_too_often() -> None:
    """Open more streams than anybody takes."""
    ours = Http2(WINDOW)
    for _ in range(http2.MAX_STREAMS + 1):
        ours.begin(Heard(), ASKED)


def test_a_goodbye_is_heard_and_said() -> None:
    """With its reason."""
    ours, other = Http2(WINDOW), theirs(client=False)
    exchange(ours, other)
    ours.say_goodbye(http2.ENHANCE_YOUR_CALM)
    (event,) = exchange(ours, other)
    assert isinstance(event, ConnectionTerminated)
    assert event.error_code == http2.ENHANCE_YOUR_CALM
    ours.hear(frame(http2.GOAWAY, 0, 0, bytes(8) + b"why\n"))
    assert (ours.goodbye, ours.goodbye_detail) == (http2.NO_ERROR, "why")


def test_of_a_goodbye_no_more_is_kept_than_people_read() -> None:
    """Whoever reaches the port can say one, and the log has it then."""
    ours, other = Http2(WINDOW), theirs(client=False)
    exchange(ours, other)
    ours.hear(frame(http2.GOAWAY, 0, 0, bytes(8) + b"x" * 60_000))
    assert ours.goodbye_detail == "x" * 1000


@pytest.mark.parametrize(
    ("code", "frames"),
    [
        (http2.PROTOCOL_ERROR, [(http2.PING, 0, 0, bytes(8))]),  # before its settings
        (http2.FRAME_SIZE_ERROR, [(http2.SETTINGS, 0, 0, b"12345")]),
        (http2.FRAME_SIZE_ERROR, [(http2.SETTINGS, 0, 1, b"")]),
        (http2.FLOW_CONTROL_ERROR, [(http2.SETTINGS, 0, 0, b"\0\4\xff\xff\xff\xff")]),
        (http2.FRAME_SIZE_ERROR, [GREETING, (http2.PING, 0, 0, b"1234567")]),
        (http2.FRAME_SIZE_ERROR, [GREETING, (http2.RST_STREAM, 0, 1, b"")]),
        (http2.FRAME_SIZE_ERROR, [GREETING, (http2.DATA, 0, 1, bytes(70_000))]),
        (http2.PROTOCOL_ERROR, [GREETING, (http2.DATA, 0, 1, b"x")]),
        (http2.PROTOCOL_ERROR, [GREETING, (http2.PUSH_PROMISE, 0, 1, b"")]),
        (http2.PROTOCOL_ERROR, [GREETING, (http2.WINDOW_UPDATE, 0, 0, bytes(4))]),
        (http2.FLOW_CONTROL_ERROR, [GREETING, (http2.WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff")]),
        (http2.PROTOCOL_ERROR, [GREETING, (http2.CONTINUATION, 4, 1, b"")]),
        (
            http2.PROTOCOL_ERROR,
            [GREETING, (http2.HEADERS, 0, 1, b""), (http2.PING, 0, 0, bytes(8))],
        ),
        (http2.PROTOCOL_ERROR, [GREETING, (http2.HEADERS, 4, 2, b"")]),
        (http2.PROTOCOL_ERROR, [GREETING, (http2.HEADERS, 4 | http2.PADDED, 1, b"\x05abc")]),
        (http2.COMPRESSION_ERROR, [GREETING, (http2.HEADERS, 4, 1, b"\xff\xff\xff\xff\xff")]),
        (
            http2.ENHANCE_YOUR_CALM,
            [GREETING, (http2.HEADERS, 0, 1, b""), *[(http2.CONTINUATION, 0, 1, b"")] * 99],
        ),
        (http2.ENHANCE_YOUR_CALM, [GREETING, (http2.HEADERS, 4, 1, bytes(17_000))]),
        (
            http2.ENHANCE_YOUR_CALM,
            [
                GREETING,
                *(
                    (kind, 4, number, bytes(4 * (kind == http2.RST_STREAM)))
                    for number in range(1, 999, 2)
                    for kind in (http2.HEADERS, http2.RST_STREAM)
                ),
            ],
        ),
        (
            http2.FLOW_CONTROL_ERROR,
            [GREETING, (http2.HEADERS, 4, 1, b""), *[(http2.DATA, 0, 1, bytes(60_000))] * 2],
        ),
    ],
)
def test_who_breaks_the_protocol_is_told_how(
    code: int, frames: list[tuple[int, int, int, bytes]]
) -> None:
    """§5.4.1: with the code that the RFC names for it."""
    server = Server()
    with pytest.raises(ProtocolError) as broken:
        server.http.hear(b"".join(frame(*each) for each in frames))
    assert broken.value.code == code


FRAMES = st.tuples(
    st.integers(0, 11),
    st.integers(0, 255),
    st.integers(0, 9) | st.integers(0, 2**32 - 1),
    st.binary(max_size=40),
)


@settings(max_examples=300)
@given(st.lists(FRAMES, max_size=12), st.binary(max_size=20))
def test_nonsense_is_answered_or_refused(
    frames: list[tuple[int, int, int, bytes]], rest: bytes
) -> None:
    """Nothing but ProtocolError comes out of it, on either side."""
    content = b"".join(frame(*each) for each in [GREETING, *frames]) + rest
    client = Http2(WINDOW)
    client.begin(Heard(), ASKED)
    for side in (client, Server().http):
        with suppress(ProtocolError):
            side.hear(content)
