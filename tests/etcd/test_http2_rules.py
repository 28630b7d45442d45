"""The gRPC server's conformance to HTTP/2 (RFC 9113) and HPACK (RFC 7541).

``anchor/http2/__init__.py`` lists the deliberate deviations.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

import pytest
from hpack import Encoder

from tests.api.serving import serving
from tests.etcd.door_serving import DoorServer
from tests.etcd.raw import (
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
    Raw,
    frame,
    message,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

Answer = list[tuple[int, int]]

# The possible reactions: no error, a stream error, or a connection error.
GOES_ON: Answer = [(PING, 0)]


def resets(code: int) -> Answer:
    """Return the reaction for a stream error."""
    return [(RESET, code), *GOES_ON]


def ends(code: int) -> Answer:
    """Return the reaction for a connection error."""
    return [(GOAWAY, code)]


def fields(*added: tuple[str, str], **changed: str) -> bytes:
    """Encode request headers. Keywords replace pseudo-headers, or omit them if empty."""
    usual = {"method": "POST", "scheme": "http", "path": "/etcdserverpb.KV/Range"} | changed
    pseudo = [(f":{name}", value) for name, value in usual.items() if value]
    return Encoder().encode([*pseudo, ("content-type", "application/grpc"), *added])


def begin(*added: tuple[str, str], number: int = 1, flags: int = 0, **changed: str) -> bytes:
    """Encode the HEADERS frame that opens a call."""
    return frame(HEADERS, END_HEADERS | flags, number, fields(*added, **changed))


def numbers(*values: int) -> bytes:
    """Encode 32-bit integers."""
    return struct.pack(f">{len(values)}L", *values)


def setting(name: int, value: int) -> bytes:
    """Encode a SETTINGS frame with one setting."""
    return frame(SETTINGS, 0, 0, struct.pack(">HL", name, value))


def block(*said: int) -> bytes:
    """Encode a HEADERS frame with these bytes as its header block."""
    return frame(HEADERS, END_HEADERS, 1, bytes(said))


OPEN = begin()
ASKED = OPEN + frame(DATA, END_STREAM, 1, message(b"sleep-1"))  # the response is still pending
ANSWERED = begin(path="/nowhere", flags=END_STREAM)
CUT = frame(HEADERS, 0, 1, fields())
PADDING = frame(DATA, PADDED, 1, b"\xff" + bytes(255))  # uses 256 bytes of the window

RULES = [
    # RFC 9113
    ("4.1", frame(0x77, 255, 1, b"a kind that nobody knows"), GOES_ON),
    ("4.1", frame(PING, 0xFE, 1 << 31, b"reserved"), GOES_ON),
    ("4.2", frame(DATA, 0, 0, b"x" * 16_385), ends(FRAME_SIZE)),
    ("4.3", CUT + frame(PING, 0, 0, b"too soon"), ends(PROTOCOL)),
    ("4.3", CUT + frame(CONTINUATION, END_HEADERS, 3), ends(PROTOCOL)),
    ("5.1", frame(DATA, 0, 1, b"x"), ends(PROTOCOL)),
    ("5.1", frame(RESET, 0, 1, numbers(8)), ends(PROTOCOL)),
    ("5.1", frame(WINDOW, 0, 1, numbers(1)), ends(PROTOCOL)),
    ("5.1", frame(PRIORITY, 0, 1, numbers(0) + b"\x0f"), GOES_ON),
    ("5.1", ASKED + frame(DATA, 0, 1, b"x"), ends(CLOSED)),
    ("5.1", ASKED + begin(), ends(CLOSED)),
    ("5.1", ASKED + frame(WINDOW, 0, 1, numbers(1)), GOES_ON),
    ("5.1", ASKED + frame(RESET, 0, 1, numbers(8)), GOES_ON),
    ("5.1", ANSWERED + frame(WINDOW, 0, 1, numbers(1)), GOES_ON),
    ("5.1.1", begin(number=2), ends(PROTOCOL)),
    ("5.1.1", begin(number=0), ends(PROTOCOL)),
    ("5.1.1", begin(number=5) + begin(number=3), ends(PROTOCOL)),
    ("5.1.1", ANSWERED + begin(), ends(PROTOCOL)),
    ("5.1.2", b"".join(begin(number=2 * i + 1) for i in range(1001)), resets(REFUSED)),
    ("5.5", CUT + frame(0x77, 0, 0), ends(PROTOCOL)),
    ("6.1", frame(DATA, 0, 0, b"x"), ends(PROTOCOL)),
    ("6.1", OPEN + frame(DATA, PADDED, 1, b"\x02x"), ends(PROTOCOL)),
    ("6.2", frame(HEADERS, END_HEADERS | PADDED, 1, b"\x09\x83"), ends(PROTOCOL)),
    ("6.3", frame(PRIORITY, 0, 0, numbers(1) + b"\x0f"), ends(PROTOCOL)),
    ("6.3", frame(PRIORITY, 0, 1, b"\x83"), ends(FRAME_SIZE)),
    ("6.4", frame(RESET, 0, 0, numbers(8)), ends(PROTOCOL)),
    ("6.4", OPEN + frame(RESET, 0, 1, b"x"), ends(FRAME_SIZE)),
    ("6.5", frame(SETTINGS, 0, 1), ends(PROTOCOL)),
    ("6.5", frame(SETTINGS, 0, 0, b"x"), ends(FRAME_SIZE)),
    ("6.5", frame(SETTINGS, ACK, 0, bytes(6)), ends(FRAME_SIZE)),
    ("6.5.2", setting(2, 2), ends(PROTOCOL)),
    ("6.5.2", setting(4, 2**31), ends(FLOW_CONTROL)),
    ("6.5.2", setting(5, 16_383), ends(PROTOCOL)),
    ("6.5.2", setting(0x77, 1), GOES_ON),
    ("6.7", frame(PING, 0, 1, b"x" * 8), ends(PROTOCOL)),
    ("6.7", frame(PING, 0, 0, b"x"), ends(FRAME_SIZE)),
    ("6.8", frame(GOAWAY, 0, 1, numbers(0, 0)), ends(PROTOCOL)),
    ("6.9", frame(WINDOW, 0, 0, numbers(0)), ends(PROTOCOL)),
    ("6.9", OPEN + frame(WINDOW, 0, 1, numbers(0)), resets(PROTOCOL)),
    ("6.9", frame(WINDOW, 0, 0, b"x"), ends(FRAME_SIZE)),
    ("6.9.1", frame(WINDOW, 0, 0, numbers(2**31 - 1)), ends(FLOW_CONTROL)),
    ("6.9.1", OPEN + frame(WINDOW, 0, 1, numbers(2**31 - 1)), resets(FLOW_CONTROL)),
    ("6.9.1", OPEN + PADDING * 255 + frame(DATA, PADDED, 1, b"\xfe" + bytes(254)), GOES_ON),
    ("6.9.1", OPEN + PADDING * 256, ends(FLOW_CONTROL)),
    ("6.10", frame(CONTINUATION, 0, 1, b"\x83"), ends(PROTOCOL)),
    ("6.10", OPEN + frame(CONTINUATION, END_HEADERS, 1, b"\x83"), ends(PROTOCOL)),
    ("8.1", OPEN + begin(), ends(PROTOCOL)),
    ("8.1", OPEN + begin(flags=END_STREAM), ends(PROTOCOL)),
    ("8.2.1", begin(("X-Upper", "x")), resets(PROTOCOL)),
    ("8.2.2", begin(("connection", "close")), resets(PROTOCOL)),
    ("8.2.2", begin(("te", "gzip")), resets(PROTOCOL)),
    ("8.3", begin(("late", "x"), (":authority", "x")), resets(PROTOCOL)),
    ("8.3", begin(status="200"), resets(PROTOCOL)),
    ("8.3.1", begin((":path", "/again")), resets(PROTOCOL)),
    ("8.3.1", begin(method=""), resets(PROTOCOL)),
    ("8.3.1", begin(scheme=""), resets(PROTOCOL)),
    ("8.3.1", begin(path=""), resets(PROTOCOL)),
    ("8.4", frame(PUSH, 0, 1, numbers(2)), ends(PROTOCOL)),
    ("10.5.1", CUT + frame(CONTINUATION, 0, 1, b"\x83") * 100, ends(CALM)),
    # RFC 7541
    ("HPACK 2.3.3", block(0x80), ends(COMPRESSION)),  # there is no entry 0
    ("HPACK 2.3.3", block(0xC8), ends(COMPRESSION)),  # beyond the dynamic table
    ("HPACK 4.2", block(0x83, 0x20), ends(COMPRESSION)),  # a size update must come first
    ("HPACK 5.1", block(0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF), ends(COMPRESSION)),
    ("HPACK 5.2", block(0x40, 0x7F), ends(COMPRESSION)),  # a truncated string
    ("HPACK 5.2", block(0x40, 0x81, 0xFF, 0), ends(COMPRESSION)),  # padding of eight bits
    # the EOS symbol
    ("HPACK 5.2", block(0x40, 0x84, 0xFF, 0xFF, 0xFF, 0xFF, 0), ends(COMPRESSION)),
    ("HPACK 6.3", block(0x3F, 0xE2, 0x1F), ends(COMPRESSION)),  # 4097 bytes
]

PASSED_OVER = [
    ("5.1", ANSWERED + frame(DATA, END_STREAM, 1, b"x")),
    ("5.1", OPEN + frame(RESET, 0, 1, numbers(8)) + frame(DATA, END_STREAM, 1, b"x")),
    ("8.1.1", begin(("content-length", "1000")) + frame(DATA, END_STREAM, 1, message(b"k"))),
    ("8.2.1", begin(("lines", "a\r\nb")) + frame(DATA, END_STREAM, 1, message(b"k"))),
]


@pytest.fixture(scope="module")
def server() -> Iterator[DoorServer]:
    """Yield a server for all tests."""
    with serving(kind=DoorServer) as running:
        assert isinstance(running, DoorServer)
        yield running


def answer_to(server: DoorServer, said: bytes) -> Answer:
    """Send bytes and a PING. Return the errors received before its ACK or the close."""
    heard: Answer = []
    with Raw(server) as client:
        client.say(said + frame(PING, 0, 0, b"go on ?!"))
        for kind, _, _, content in client.frames():
            if kind in {GOAWAY, RESET}:
                heard.append((kind, int.from_bytes(content[-4:], "big")))
            elif content == b"go on ?!":
                return [*heard, (PING, 0)]
    return heard


@pytest.mark.parametrize(("section", "sent", "expected"), RULES, ids=[rule[0] for rule in RULES])
def test_rule_is_enforced(server: DoorServer, section: str, sent: bytes, expected: Answer) -> None:
    assert answer_to(server, sent) == expected, section


@pytest.mark.parametrize(("section", "sent"), PASSED_OVER, ids=[rule[0] for rule in PASSED_OVER])
def test_harmless_violation_is_ignored(server: DoorServer, section: str, sent: bytes) -> None:
    assert answer_to(server, sent) == GOES_ON, section


@pytest.mark.parametrize(
    "sent", [PREFACE[:-8] + b"XX\r\n\r\n\r\n", PREFACE + frame(PING, 0, 0, b"x" * 8)]
)
def test_connection_requires_the_preface_and_settings(server: DoorServer, sent: bytes) -> None:
    """RFC 9113 §3.4."""
    with Raw(server, begins=sent) as client:
        assert client.why_it_ended() == PROTOCOL
