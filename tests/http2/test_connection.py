"""The HTTP/2 state machine, against the h2 library and against peers that violate RFC 9113.

``tests/etcd/grpc/test_http2_conformance.py`` checks more server rules, through a real socket.
"""

from __future__ import annotations

from contextlib import suppress

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    RequestReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
)
from hpack import Encoder
from hypothesis import given, settings
from hypothesis import strategies as st

from anchor.http2 import frames
from anchor.http2.connection import Http2Connection, Limits, Stream
from anchor.http2.frames import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    SETTINGS,
    WINDOW_UPDATE,
    ProtocolError,
    frame,
)
from anchor.http2.grpc_framing import RESPONSE_HEADERS, request_headers
from anchor.http2.headers import Headers

LIMITS = Limits(
    max_streams=64, stream_window=100_000, connection_window=1 << 20, max_frame_bytes=64 << 10
)
REQUEST = request_headers("/a/b", "host:1", None)
TRAILERS = [(b"grpc-status", b"0")]
GREETING = frame(SETTINGS, 0, 0)
OPEN = frame(HEADERS, END_HEADERS, 1)


class RecordingStream(Stream):
    """A stream with a list of its events."""

    def __init__(self) -> None:
        self.events: list[object] = []


class Endpoint:
    """A connection whose handler accepts every request and records every event."""

    def __init__(self, *, is_client: bool = False) -> None:
        self.output = bytearray()
        self.accepted: list[RecordingStream] = []
        self.events: list[object] = []
        self.http: Http2Connection[RecordingStream, Headers] = Http2Connection(
            self, self.output.extend, LIMITS, is_client=is_client
        )
        self.http.start()

    def request(self) -> RecordingStream:
        stream = RecordingStream()
        self.http.open_stream(stream, REQUEST)
        return stream

    def send(self, stream: RecordingStream, data: bytes, flags: int = 0) -> None:
        assert self.http.reserve_frame(stream, len(data))
        self.output += frame(DATA, flags, stream.stream_id, data)

    def parse_request(self, headers: Headers) -> Headers:
        return headers

    def on_request(self, stream_id: int, request: Headers) -> None:
        self.accepted.append(RecordingStream())
        self.accepted[-1].events.append(request)
        self.http.add_stream(self.accepted[-1], stream_id)

    def on_headers(self, stream: RecordingStream, headers: Headers) -> None:
        stream.events.append(headers)

    def on_data(self, stream: RecordingStream, data: bytes, window_bytes: int) -> None:
        stream.events.append((data, window_bytes, stream.remote_ended))

    def on_data_discarded(self, window_bytes: int) -> None:
        self.events.append(window_bytes)

    def on_reset(self, stream: RecordingStream, code: int) -> None:
        stream.events.append(code)

    def on_window_opened(self, _stream: RecordingStream | None) -> None:
        pass

    def on_goaway(self, last_stream_id: int, code: int, detail: str) -> None:
        self.events.append((last_stream_id, code, detail))


def started_server() -> Endpoint:
    """Return a server that has received the client's preface and SETTINGS."""
    server = Endpoint()
    server.http.receive(frames.PREFACE + GREETING)
    return server


def h2_peer(*, is_client: bool) -> H2Connection:
    peer = H2Connection(H2Configuration(client_side=is_client, header_encoding=None))
    peer.initiate_connection()
    return peer


def exchange(ours: Endpoint, peer: H2Connection, step: int = 10**9) -> list[Event]:
    """Pass all pending bytes in both directions, ``step`` at a time. Return h2's events."""
    events: list[Event] = []
    while True:
        sent, received = bytes(ours.output), peer.data_to_send()
        ours.output.clear()
        if not sent and not received:
            return events
        for offset in range(0, len(sent), step):
            events += peer.receive_data(sent[offset : offset + step])
        for offset in range(0, len(received), step):
            ours.http.receive(received[offset : offset + step])


@pytest.mark.parametrize("step", [1, 7, 10**9])
def test_client_completes_a_call_with_an_h2_server(step: int) -> None:
    client, peer = Endpoint(is_client=True), h2_peer(is_client=False)
    stream = client.request()
    client.send(stream, b"request", END_STREAM)
    events = exchange(client, peer, step)
    kinds = [type(event) for event in events]
    assert kinds.index(RequestReceived) < kinds.index(DataReceived) < kinds.index(StreamEnded)
    assert [each.headers for each in events if isinstance(each, RequestReceived)] == [REQUEST]
    peer.send_headers(1, RESPONSE_HEADERS)
    peer.send_data(1, b"result", pad_length=3)
    peer.send_headers(1, TRAILERS, end_stream=True)
    exchange(client, peer, step)
    assert stream.events == [RESPONSE_HEADERS, (b"result", 10, False), TRAILERS, (b"", 0, True)]


@pytest.mark.parametrize("step", [1, 7, 10**9])
def test_server_completes_a_call_with_an_h2_client(step: int) -> None:
    server, peer = Endpoint(), h2_peer(is_client=True)
    peer.send_headers(1, REQUEST)
    peer.send_data(1, b"request", end_stream=True)
    exchange(server, peer, step)
    (stream,) = server.accepted
    assert stream.events[1:] == [(b"request", 7, True)]
    server.http.send_headers(stream, RESPONSE_HEADERS)
    server.send(stream, b"result")
    server.http.send_headers(stream, TRAILERS, END_STREAM)
    kinds = [type(event) for event in exchange(server, peer, step)]
    assert (kinds[:2], kinds[-1]) == ([ResponseReceived, DataReceived], StreamEnded)


def test_header_block_may_have_padding_priority_and_continuations() -> None:
    server, block = started_server(), Encoder().encode(REQUEST)
    flags = frames.PADDED | frames.HAS_PRIORITY | END_STREAM
    server.http.receive(
        frame(HEADERS, flags, 1, b"\2" + bytes(5) + block[:10] + b"??")
        + frame(CONTINUATION, 0, 1, block[10:20])
        + frame(CONTINUATION, END_HEADERS, 1, block[20:])
    )
    assert server.accepted[0].events == [REQUEST, (b"", 0, True)]


def test_send_windows_follow_settings_and_window_updates() -> None:
    client, peer = Endpoint(is_client=True), h2_peer(is_client=False)
    stream = client.request()
    exchange(client, peer)
    assert (stream.send_window, client.http.send_window) == (65_535, 65_535)
    assert not client.http.reserve_frame(stream, 16_385)
    client.send(stream, b"x" * 10_000)
    peer.update_settings({frames.INITIAL_WINDOW_SIZE: 5_000})
    exchange(client, peer)
    assert (stream.send_window, client.http.reserve_up_to(stream, 1)) == (-5_000, 0)
    peer.increment_flow_control_window(6_000, 1)
    peer.increment_flow_control_window(500)
    exchange(client, peer)
    assert client.http.reserve_up_to(stream, 2_000) == 1_000
    assert (stream.send_window, client.http.send_window) == (0, 55_035)


def test_opening_the_receive_windows_lets_the_peer_continue() -> None:
    server, peer = Endpoint(), h2_peer(is_client=True)
    peer.send_headers(1, REQUEST)
    for _ in range(3 * LIMITS.connection_window // 10_000):
        peer.send_data(1, b"x" * 10_000)
        exchange(server, peer)
        server.http.open_window(server.accepted[0], 10_000)
        server.http.open_window(None, 10_000)


def test_smaller_initial_window_tolerates_data_in_flight() -> None:
    server = started_server()
    server.http.receive(OPEN)
    server.http.set_initial_window(512)
    server.http.receive(2 * frame(DATA, 0, 1, bytes(LIMITS.stream_window // 2)))
    with pytest.raises(ProtocolError, match="exceeds the window"):
        server.http.receive(frame(DATA, 0, 1, b"x"))


def test_data_for_a_closed_stream_counts_only_for_the_connection() -> None:
    server, peer = Endpoint(), h2_peer(is_client=True)
    peer.send_headers(1, REQUEST)
    exchange(server, peer)
    stream = server.http.streams.pop(1)
    server.output += frames.rst_stream(1, frames.CANCEL)
    peer.send_data(1, b"late")
    assert any(isinstance(event, StreamReset) for event in exchange(server, peer))
    assert (len(stream.events), server.events) == (1, [4])
    assert server.http.receive_window == LIMITS.connection_window - 4


def test_client_respects_the_lower_of_both_stream_limits() -> None:
    for peer_limit, expected in ((3, 3), (1000, LIMITS.max_streams)):
        client = Endpoint(is_client=True)
        client.http.receive(frames.settings({frames.MAX_CONCURRENT_STREAMS: peer_limit}))
        for _ in range(expected):
            client.request()
        with pytest.raises(ValueError, match="too many"):
            client.request()


def test_receive_pauses_between_frames_and_resumes() -> None:
    server = started_server()
    assert not server.http.receive(OPEN + frame(HEADERS, END_HEADERS, 3), lambda: True)
    assert list(server.http.streams) == [1]
    assert server.http.receive(b"")
    assert list(server.http.streams) == [1, 3]


def test_goaway_is_sent_and_later_streams_are_ignored() -> None:
    server, peer = Endpoint(), h2_peer(is_client=True)
    peer.send_headers(1, REQUEST)
    exchange(server, peer)
    server.http.send_goaway(frames.ENHANCE_YOUR_CALM)
    peer.send_headers(3, REQUEST)
    peer.send_data(3, b"x")
    (event,) = exchange(server, peer)
    assert isinstance(event, ConnectionTerminated)
    assert (event.error_code, event.last_stream_id) == (frames.ENHANCE_YOUR_CALM, 1)
    assert list(server.http.streams) == [1]


def test_goaway_detail_is_truncated_and_printable() -> None:
    """Anyone who can reach the port can send one, and it is logged."""
    server = started_server()
    server.http.receive(frame(frames.GOAWAY, 0, 0, bytes(8) + b"\n" + b"x" * 60_000))
    assert server.events == [(0, frames.NO_ERROR, "x" * 999)]


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\n", frames.PREFACE + frame(PING, 0, 0, bytes(8))]
)
def test_connection_must_start_with_the_preface_and_settings(data: bytes) -> None:
    with pytest.raises(ProtocolError) as raised:
        Endpoint().http.receive(data)
    assert raised.value.code == frames.PROTOCOL_ERROR


VIOLATIONS = {
    "partial setting": (frames.FRAME_SIZE_ERROR, frame(SETTINGS, 0, 0, b"12345")),
    "SETTINGS on a stream": (frames.PROTOCOL_ERROR, frame(SETTINGS, 0, 1)),
    "initial window too large": (
        frames.FLOW_CONTROL_ERROR,
        frame(SETTINGS, 0, 0, b"\0\4\xff\xff\xff\xff"),
    ),
    "short PING": (frames.FRAME_SIZE_ERROR, frame(PING, 0, 0, b"1234567")),
    "empty RST_STREAM": (frames.FRAME_SIZE_ERROR, frame(frames.RST_STREAM, 0, 1)),
    "short GOAWAY": (frames.FRAME_SIZE_ERROR, frame(frames.GOAWAY, 0, 0, bytes(7))),
    "frame too large": (frames.FRAME_SIZE_ERROR, frame(DATA, 0, 1, bytes(70_000))),
    "DATA on an idle stream": (frames.PROTOCOL_ERROR, frame(DATA, 0, 1, b"x")),
    "DATA after END_STREAM": (frames.STREAM_CLOSED, OPEN + frame(DATA, END_STREAM, 1) * 2),
    "PUSH_PROMISE": (frames.PROTOCOL_ERROR, frame(frames.PUSH_PROMISE, 0, 1)),
    "window increment of 0": (frames.PROTOCOL_ERROR, frame(WINDOW_UPDATE, 0, 0, bytes(4))),
    "window overflow": (frames.FLOW_CONTROL_ERROR, frame(WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff")),
    "CONTINUATION without HEADERS": (frames.PROTOCOL_ERROR, frame(CONTINUATION, END_HEADERS, 1)),
    "PING within a header block": (
        frames.PROTOCOL_ERROR,
        frame(HEADERS, 0, 1) + frame(PING, 0, 0, bytes(8)),
    ),
    "even stream ID": (frames.PROTOCOL_ERROR, frame(HEADERS, END_HEADERS, 2)),
    "padding longer than the frame": (
        frames.PROTOCOL_ERROR,
        frame(HEADERS, END_HEADERS | frames.PADDED, 1, b"\x05abc"),
    ),
    "invalid HPACK integer": (
        frames.COMPRESSION_ERROR,
        frame(HEADERS, END_HEADERS, 1, b"\xff" * 5),
    ),
    "too many header fields": (
        frames.COMPRESSION_ERROR,
        frame(HEADERS, END_HEADERS, 1, b"\x83" * 257),
    ),
    "too many CONTINUATION frames": (
        frames.ENHANCE_YOUR_CALM,
        frame(HEADERS, 0, 1) + frame(CONTINUATION, 0, 1) * 99,
    ),
    "continued header block too large": (
        frames.ENHANCE_YOUR_CALM,
        frame(HEADERS, 0, 1) + frame(CONTINUATION, 0, 1, bytes(9000)) * 2,
    ),
    "header block too large": (
        frames.ENHANCE_YOUR_CALM,
        frame(HEADERS, END_HEADERS, 1, bytes(17_000)),
    ),
    "stream window exceeded": (
        frames.FLOW_CONTROL_ERROR,
        OPEN + frame(DATA, 0, 1, bytes(60_000)) * 2,
    ),
    "connection window exceeded": (
        frames.FLOW_CONTROL_ERROR,
        b"".join(
            frame(HEADERS, END_HEADERS, stream_id) + frame(DATA, 0, stream_id, bytes(60_000))
            for stream_id in range(1, 41, 2)
        ),
    ),
}


@pytest.mark.parametrize(("code", "data"), VIOLATIONS.values(), ids=list(VIOLATIONS))
def test_violation_is_a_connection_error_with_the_rfcs_code(code: int, data: bytes) -> None:
    with pytest.raises(ProtocolError) as raised:
        started_server().http.receive(data)
    assert raised.value.code == code


FRAMES = st.builds(
    frame,
    st.integers(0, 11),
    st.integers(0, 255),
    st.integers(0, 9) | st.integers(0, 2**32 - 1),
    st.binary(max_size=40),
)


@pytest.mark.system
@settings(max_examples=300)
@given(st.lists(FRAMES, max_size=12), st.binary(max_size=20))
def test_random_frames_raise_only_protocol_errors(received: list[bytes], rest: bytes) -> None:
    client = Endpoint(is_client=True)
    client.request()
    for endpoint in (client, started_server()):
        with suppress(ProtocolError):
            endpoint.http.receive(GREETING + b"".join(received) + rest)


@pytest.mark.parametrize("step", [1000, 5000, 20_000, 10**9])
@pytest.mark.parametrize("pauses", [False, True])
def test_large_frames_are_passed_on_as_they_arrive(step: int, *, pauses: bool) -> None:
    server, body = started_server(), bytes(range(251)) * 300
    server.http.receive(frame(HEADERS, END_HEADERS, 1, Encoder().encode(REQUEST)))
    (stream,) = server.accepted
    sent = frame(frames.DATA, 0, 1, body[:40_000]) + frame(
        frames.DATA, END_STREAM, 1, body[40_000:]
    )
    for offset in range(0, len(sent), step):
        data = sent[offset : offset + step]
        while not server.http.receive(data, lambda: pauses):
            data = b""
        assert sum(size for _, size, _ in stream.events[1:]) > min(offset + step, len(body)) - 4200
    pieces, sizes, ends = zip(*stream.events[1:], strict=True)
    assert b"".join(pieces) == body
    assert sizes == tuple(map(len, pieces))
    assert ends == (False,) * (len(ends) - 1) + (True,)
    views = [each for each in pieces if isinstance(each, memoryview)]
    assert all(len(each.obj) <= 4 * len(each) for each in views)
