"""The gRPC server's conformance to HTTP/2 (RFC 9113) and HPACK (RFC 7541).

``anchor/http2/__init__.py`` lists the deliberate deviations.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

import pytest
from hpack import Encoder

from tests.support.api.serving import serving
from tests.support.etcd.grpc.fake_server import FakeGrpcServer
from tests.support.etcd.grpc.raw_client import (
    ACK,
    CALM,
    CLOSED,
    COMPRESSION,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    FLOW_CONTROL,
    FRAME_SIZE,
    GOAWAY,
    HAS_PRIORITY,
    HEADERS,
    PADDED,
    PING,
    PREFACE,
    PRIORITY,
    PROTOCOL,
    PUSH,
    REFUSED,
    RESET,
    SETTINGS,
    WINDOW,
    RawClient,
    frame,
    message,
)

pytestmark = pytest.mark.system

Reaction = list[tuple[int, int]]

# The possible reactions: no error, a stream error, or a connection error.
NO_ERROR: Reaction = [(PING, 0)]


def stream_error(code: int) -> Reaction:
    """Return the reaction for a stream error."""
    return [(RESET, code), *NO_ERROR]


def connection_error(code: int) -> Reaction:
    """Return the reaction for a connection error."""
    return [(GOAWAY, code)]


def fields(*added: tuple[str, str], **changed: str) -> bytes:
    """Encode request headers. Keywords replace pseudo-headers, or omit them if empty."""
    defaults = {"method": "POST", "scheme": "http", "path": "/etcdserverpb.KV/Range"} | changed
    pseudo = [(f":{name}", value) for name, value in defaults.items() if value]
    return Encoder().encode([*pseudo, ("content-type", "application/grpc"), *added])


def begin(*added: tuple[str, str], stream_id: int = 1, flags: int = 0, **changed: str) -> bytes:
    """Encode the HEADERS frame that opens a call."""
    return frame(HEADERS, END_HEADERS | flags, stream_id, fields(*added, **changed))


def numbers(*values: int) -> bytes:
    """Encode 32-bit integers."""
    return struct.pack(f">{len(values)}L", *values)


def setting(name: int, value: int) -> bytes:
    """Encode a SETTINGS frame with one setting."""
    return frame(SETTINGS, 0, 0, struct.pack(">HL", name, value))


def block(*octets: int) -> bytes:
    """Encode a HEADERS frame with these bytes as its header block."""
    return frame(HEADERS, END_HEADERS, 1, bytes(octets))


OPEN = begin()
HALF_CLOSED = OPEN + frame(
    DATA, END_STREAM, 1, message(b"sleep-1")
)  # the response is still pending
COMPLETED = begin(path="/nowhere", flags=END_STREAM)
REQUEST = frame(DATA, END_STREAM, 1, message(b"k"))
UNFINISHED_HEADERS = frame(HEADERS, 0, 1, fields())
PADDING = frame(DATA, PADDED, 1, b"\xff" + bytes(255))  # uses 256 bytes of the window

RULES = [
    # RFC 9113
    ("4.1", frame(0x77, 255, 1, b"a kind that nobody knows"), NO_ERROR),
    ("4.1", frame(PING, 0xFE, 1 << 31, b"reserved"), NO_ERROR),
    ("4.2", frame(DATA, 0, 0, b"x" * 16_385), connection_error(FRAME_SIZE)),
    ("4.3", UNFINISHED_HEADERS + frame(PING, 0, 0, b"too soon"), connection_error(PROTOCOL)),
    ("4.3", UNFINISHED_HEADERS + frame(CONTINUATION, END_HEADERS, 3), connection_error(PROTOCOL)),
    ("5.1", frame(DATA, 0, 1, b"x"), connection_error(PROTOCOL)),
    ("5.1", frame(RESET, 0, 1, numbers(8)), connection_error(PROTOCOL)),
    ("5.1", frame(WINDOW, 0, 1, numbers(1)), connection_error(PROTOCOL)),
    ("5.1", frame(PRIORITY, 0, 1, numbers(0) + b"\x0f"), NO_ERROR),
    ("5.1", HALF_CLOSED + frame(DATA, 0, 1, b"x"), connection_error(CLOSED)),
    ("5.1", HALF_CLOSED + begin(), connection_error(CLOSED)),
    ("5.1", HALF_CLOSED + frame(WINDOW, 0, 1, numbers(1)), NO_ERROR),
    ("5.1", HALF_CLOSED + frame(RESET, 0, 1, numbers(8)), NO_ERROR),
    ("5.1", COMPLETED + frame(WINDOW, 0, 1, numbers(1)), NO_ERROR),
    ("5.1.1", begin(stream_id=2), connection_error(PROTOCOL)),
    ("5.1.1", begin(stream_id=0), connection_error(PROTOCOL)),
    ("5.1.1", begin(stream_id=5) + begin(stream_id=3), connection_error(PROTOCOL)),
    ("5.1.1", COMPLETED + begin(), connection_error(PROTOCOL)),
    ("5.1.2", b"".join(begin(stream_id=2 * i + 1) for i in range(1001)), stream_error(REFUSED)),
    ("5.5", UNFINISHED_HEADERS + frame(0x77, 0, 0), connection_error(PROTOCOL)),
    ("6.1", frame(DATA, 0, 0, b"x"), connection_error(PROTOCOL)),
    ("6.1", OPEN + frame(DATA, PADDED, 1, b"\x02x"), connection_error(PROTOCOL)),
    ("6.1", COMPLETED + frame(DATA, PADDED, 1, b"\x02x"), connection_error(PROTOCOL)),
    ("6.1", OPEN + frame(DATA, PADDED, 1), connection_error(FRAME_SIZE)),
    ("6.2", frame(HEADERS, END_HEADERS | PADDED, 1), connection_error(FRAME_SIZE)),
    ("6.2", frame(HEADERS, END_HEADERS | HAS_PRIORITY, 1, bytes(4)), connection_error(FRAME_SIZE)),
    (
        "6.2",
        frame(HEADERS, PADDED | HAS_PRIORITY, 1, b"\x02" + bytes(6)),
        connection_error(PROTOCOL),
    ),
    ("6.2", frame(HEADERS, END_HEADERS | PADDED, 1, b"\x09\x83"), connection_error(PROTOCOL)),
    ("6.3", frame(PRIORITY, 0, 0, numbers(1) + b"\x0f"), connection_error(PROTOCOL)),
    ("6.3", frame(PRIORITY, 0, 1, b"\x83"), connection_error(FRAME_SIZE)),
    ("6.4", frame(RESET, 0, 0, numbers(8)), connection_error(PROTOCOL)),
    ("6.4", OPEN + frame(RESET, 0, 1, b"x"), connection_error(FRAME_SIZE)),
    ("6.5", frame(SETTINGS, 0, 1), connection_error(PROTOCOL)),
    ("6.5", frame(SETTINGS, 0, 0, b"x"), connection_error(FRAME_SIZE)),
    ("6.5", frame(SETTINGS, ACK, 0, bytes(6)), connection_error(FRAME_SIZE)),
    ("6.5.2", setting(2, 2), connection_error(PROTOCOL)),
    ("6.5.2", setting(4, 2**31), connection_error(FLOW_CONTROL)),
    ("6.5.2", setting(5, 16_383), connection_error(PROTOCOL)),
    ("6.5.2", setting(0x77, 1), NO_ERROR),
    ("6.7", frame(PING, 0, 1, b"x" * 8), connection_error(PROTOCOL)),
    ("6.7", frame(PING, 0, 0, b"x"), connection_error(FRAME_SIZE)),
    ("6.8", frame(GOAWAY, 0, 1, numbers(0, 0)), connection_error(PROTOCOL)),
    ("6.9", frame(WINDOW, 0, 0, numbers(0)), connection_error(PROTOCOL)),
    ("6.9", OPEN + frame(WINDOW, 0, 1, numbers(0)), stream_error(PROTOCOL)),
    ("6.8", frame(GOAWAY, 0, 0, numbers(0)), connection_error(FRAME_SIZE)),
    ("6.9", COMPLETED + frame(WINDOW, 0, 1, numbers(0)), connection_error(PROTOCOL)),
    ("6.9", begin(method="PUT") + frame(WINDOW, 0, 1, numbers(0)), stream_error(PROTOCOL)),
    ("6.9", frame(WINDOW, 0, 0, b"x"), connection_error(FRAME_SIZE)),
    ("6.9.1", frame(WINDOW, 0, 0, numbers(2**31 - 1)), connection_error(FLOW_CONTROL)),
    ("6.9.1", OPEN + frame(WINDOW, 0, 1, numbers(2**31 - 1)), stream_error(FLOW_CONTROL)),
    ("6.9.1", OPEN + PADDING * 255 + frame(DATA, PADDED, 1, b"\xfe" + bytes(254)), NO_ERROR),
    ("6.9.1", OPEN + PADDING * 256, connection_error(FLOW_CONTROL)),
    (
        "6.9.2",
        OPEN + frame(WINDOW, 0, 1, numbers(1)) + setting(4, 2**31 - 1),
        connection_error(FLOW_CONTROL),
    ),
    ("6.10", frame(CONTINUATION, 0, 1, b"\x83"), connection_error(PROTOCOL)),
    ("6.10", OPEN + frame(CONTINUATION, END_HEADERS, 1, b"\x83"), connection_error(PROTOCOL)),
    ("8.1", OPEN + begin(), connection_error(PROTOCOL)),
    ("8.1", OPEN + begin(flags=END_STREAM), connection_error(PROTOCOL)),
    ("8.1.1", begin(("content-length", "8")) + REQUEST, NO_ERROR),
    ("8.1.1", begin(("content-length", "9")) + REQUEST, stream_error(PROTOCOL)),
    ("8.1.1", begin(("content-length", "1")) + frame(DATA, 0, 1, b"xx"), stream_error(PROTOCOL)),
    ("8.1.1", begin(("content-length", "1"), method="PUT") + REQUEST, stream_error(PROTOCOL)),
    ("8.1.1", begin(("content-length", "-1")), stream_error(PROTOCOL)),
    ("8.1.1", begin(("content-length", "1"), ("content-length", "8")), stream_error(PROTOCOL)),
    ("8.2.1", begin(("X-Upper", "x")), stream_error(PROTOCOL)),
    ("8.2.1", begin(("a b", "x")), stream_error(PROTOCOL)),
    ("8.2.1", begin(("a:b", "x")), stream_error(PROTOCOL)),
    ("8.2.1", begin(("lines", "a\r\nb")), stream_error(PROTOCOL)),
    ("8.2.1", begin(("nul", "a\0b")), stream_error(PROTOCOL)),
    ("8.2.2", begin(("transfer-encoding", "chunked")), stream_error(PROTOCOL)),
    ("8.3.1", begin(method="GET", path="/kv/a b"), stream_error(PROTOCOL)),
    ("8.2.2", begin(("connection", "close")), stream_error(PROTOCOL)),
    ("8.2.2", begin(("te", "gzip")), stream_error(PROTOCOL)),
    ("8.3", begin(("late", "x"), (":authority", "x")), stream_error(PROTOCOL)),
    ("8.3", begin(status="200"), stream_error(PROTOCOL)),
    ("8.3.1", begin((":path", "/again")), stream_error(PROTOCOL)),
    ("8.3.1", begin(method=""), stream_error(PROTOCOL)),
    ("8.3.1", begin(scheme=""), stream_error(PROTOCOL)),
    ("8.3.1", begin(path=""), stream_error(PROTOCOL)),
    ("8.4", frame(PUSH, 0, 1, numbers(2)), connection_error(PROTOCOL)),
    (
        "10.5.1",
        UNFINISHED_HEADERS + frame(CONTINUATION, 0, 1, b"\x83") * 100,
        connection_error(CALM),
    ),
    # RFC 7541
    ("HPACK 2.3.3", block(0x80), connection_error(COMPRESSION)),  # there is no entry 0
    ("HPACK 2.3.3", block(0xC8), connection_error(COMPRESSION)),  # beyond the dynamic table
    (
        "HPACK 4.2",
        block(0x83, 0x20),
        connection_error(COMPRESSION),
    ),  # a size update must come first
    ("HPACK 5.1", block(0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF), connection_error(COMPRESSION)),
    ("HPACK 5.2", block(0x40, 0x7F), connection_error(COMPRESSION)),  # a truncated string
    (
        "HPACK 5.2",
        block(0x40, 0x81, 0xFF, 0),
        connection_error(COMPRESSION),
    ),  # padding of eight bits
    # the EOS symbol
    ("HPACK 5.2", block(0x40, 0x84, 0xFF, 0xFF, 0xFF, 0xFF, 0), connection_error(COMPRESSION)),
    ("HPACK 6.3", block(0x3F, 0xE2, 0x1F), connection_error(COMPRESSION)),  # 4097 bytes
]

IGNORED = [
    ("5.1", COMPLETED + frame(DATA, END_STREAM, 1, b"x")),
    ("5.1", OPEN + frame(RESET, 0, 1, numbers(8)) + frame(DATA, END_STREAM, 1, b"x")),
    ("8.2.1", begin(("blanks", " a ")) + REQUEST),
]


@pytest.fixture(scope="module")
def server() -> Iterator[FakeGrpcServer]:
    """Yield a server for all tests."""
    with serving(kind=FakeGrpcServer) as running:
        assert isinstance(running, FakeGrpcServer)
        yield running


def reaction_to(server: FakeGrpcServer, data: bytes) -> Reaction:
    """Send bytes and a PING. Return the errors received before its ACK or the close."""
    errors: Reaction = []
    with RawClient(server) as client:
        client.send(data + frame(PING, 0, 0, b"go on ?!"))
        for kind, _, _, content in client.frames():
            if kind in {GOAWAY, RESET}:
                code = content[4:8] if kind == GOAWAY else content
                errors.append((kind, int.from_bytes(code, "big")))
            elif content == b"go on ?!":
                return [*errors, (PING, 0)]
    return errors


@pytest.mark.parametrize(("section", "sent", "expected"), RULES, ids=[rule[0] for rule in RULES])
def test_rule_is_enforced(
    server: FakeGrpcServer, section: str, sent: bytes, expected: Reaction
) -> None:
    assert reaction_to(server, sent) == expected, section


@pytest.mark.parametrize(("section", "sent"), IGNORED, ids=[rule[0] for rule in IGNORED])
def test_harmless_violation_is_ignored(server: FakeGrpcServer, section: str, sent: bytes) -> None:
    assert reaction_to(server, sent) == NO_ERROR, section


@pytest.mark.parametrize(
    "sent",
    [
        PREFACE[:-8] + b"XX\r\n\r\n\r\n",
        PREFACE + frame(PING, 0, 0, b"x" * 8),
        PREFACE + frame(SETTINGS, ACK, 0),
    ],
)
def test_connection_requires_the_preface_and_settings(server: FakeGrpcServer, sent: bytes) -> None:
    """RFC 9113 §3.4."""
    with RawClient(server, preface=sent) as client:
        assert client.read_goaway_code() == PROTOCOL


@pytest.mark.parametrize("sizes", [[0], [100], [0, 4096]])
@pytest.mark.parametrize("path", ["/etcdserverpb.KV/Range", "/nowhere", "/livez"])
def test_lowered_table_size_is_confirmed_once(server, sizes, path) -> None:
    """RFC 7541 §4.2. The decoder raises an error if the table is larger than it allows."""
    settings = b"".join(struct.pack(">HL", 1, size) for size in sizes)
    method = "GET" if path == "/livez" else "POST"
    with RawClient(server, settings) as client:
        client.decoder.max_allowed_table_size = min(sizes)
        client.send(begin(path=path, method=method) + REQUEST)
        assert client.read_response(1)[0][":status"] == "200"
        client.send(client.range_call(3))
        block = next(content for kind, _, _, content in client.frames() if kind == HEADERS)
        assert block[0] == 0x88  # starts with the status
