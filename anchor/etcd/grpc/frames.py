"""What we say, in bytes.

Headers are written out in full: so they are the same for each call and each connection, and are
made once. They refer to nothing that was said before (RFC 7541 §6.2.2).
"""

from __future__ import annotations

import struct
from functools import lru_cache

from anchor.transport.rpc.framing import trailers
from anchor.transport.rpc.http2 import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
)
from anchor.transport.rpc.status import Status

HEAD = struct.Struct(">HBBBL")  # length in three bytes, kind, flags, stream
FRAME_BYTES = 16_384  # the largest that everybody takes; we ask for no larger ones
PREFIX_BYTES = 5  # of a message: whether it is compressed, and its length
MAX_STREAMS = 1_000  # of a connection at first; the limit rises with its streaming calls
CONNECTION_WINDOW = 1 << 20  # the receive window of a connection
STREAM_WINDOW = FRAME_BYTES  # the initial receive window of a stream
DEFAULT_WINDOW = 65_535  # applies until SETTINGS or WINDOW_UPDATE change it (RFC 9113 §6.9.2)
_MAX_HEADERS_BYTES = 16 << 10
_LONGEST_TEXT = 1_000


def frame(kind: int, flags: int, number: int, content: bytes | memoryview = b"") -> bytes:
    """Any frame."""
    size = len(content)
    return HEAD.pack(size >> 8, size & 0xFF, kind, flags, number) + content


def reset(number: int, code: int) -> bytes:
    """End a stream at once."""
    return frame(RST_STREAM, 0, number, code.to_bytes(4, "big"))


def widen(number: int, size_bytes: int) -> bytes:
    """Let so much more come, on a stream, or (0) on the connection."""
    return frame(WINDOW_UPDATE, 0, number, size_bytes.to_bytes(4, "big"))


def stream_limit(streams: int) -> bytes:
    """Announce a new SETTINGS_MAX_CONCURRENT_STREAMS."""
    return frame(SETTINGS, 0, 0, struct.pack(">HL", 3, streams))


def initial_window(size_bytes: int) -> bytes:
    """Announce a new SETTINGS_INITIAL_WINDOW_SIZE, which also changes open streams (§6.9.2)."""
    return frame(SETTINGS, 0, 0, struct.pack(">HL", 4, size_bytes))


def goodbye(newest: int, code: int) -> bytes:
    """No stream after this one is served."""
    return frame(GOAWAY, 0, 0, newest.to_bytes(4, "big") + code.to_bytes(4, "big"))


def _field(name: bytes, value: bytes) -> bytes:
    return b"\0" + _string(name) + _string(value)


def _string(text: bytes) -> bytes:
    """§5.2, not compressed; of fewer than 16,000 bytes."""
    size = len(text)
    if size < 0x7F:
        return bytes((size,)) + text
    rest = size - 0x7F
    return bytes((0x7F, rest & 0x7F | 0x80, rest >> 7)) + text


GREETING = frame(
    SETTINGS,
    0,
    0,
    struct.pack(">HLHLHL", 3, MAX_STREAMS, 4, STREAM_WINDOW, 6, _MAX_HEADERS_BYTES),
) + widen(0, CONNECTION_WINDOW - DEFAULT_WINDOW)

# The status and the second name are in everybody's table (RFC 7541, appendix A).
_RESPONSE = b"\x88\x0f\x10" + _string(b"application/grpc")
_WELL = b"".join(_field(*each) for each in trailers(Status.OK, ""))
_BEGINNING = struct.Struct(f">HBBBL{len(_RESPONSE)}sHBBBLBL")
_MESSAGE = struct.Struct(">HBBBLBL")
_ENDING = struct.Struct(f">HBBBL{len(_WELL)}s")


def answer(number: int, message: bytes) -> bytes:
    """All that a call is answered with: headers, one message that fits a frame, good trailers."""
    size = len(message)
    framed = size + PREFIX_BYTES
    return b"%b%b%b" % (
        _BEGINNING.pack(
            0, len(_RESPONSE), HEADERS, END_HEADERS, number, _RESPONSE,
            framed >> 8, framed & 0xFF, DATA, 0, number, 0, size,
        ),
        message,
        _ENDING.pack(0, len(_WELL), HEADERS, END_HEADERS | END_STREAM, number, _WELL),
    )  # fmt: skip


def response(number: int) -> bytes:
    """Begin an answer."""
    return frame(HEADERS, END_HEADERS, number, _RESPONSE)


def message(number: int, wire: bytes, *, is_first: bool) -> bytes:
    """Write one message of several, which fits a frame."""
    size = len(wire)
    framed = size + PREFIX_BYTES
    head = _MESSAGE.pack(framed >> 8, framed & 0xFF, DATA, 0, number, 0, size)
    return response(number) + head + wire if is_first else head + wire


def ending(number: int, code: int, text: str, *, has_begun: bool) -> bytes:
    """End an answer; or all of one that says nothing else."""
    block = _ending(code, text[:_LONGEST_TEXT])
    if not has_begun:
        block = _RESPONSE + block
    return frame(HEADERS, END_HEADERS | END_STREAM, number, block)


@lru_cache(256)
def _ending(code: int, text: str) -> bytes:
    return b"".join(_field(*each) for each in trailers(Status(code), text))


def no_grpc(number: int, http_status: int) -> bytes:
    """Answer what is HTTP/2, but no call."""
    block = _field(b":status", b"%d" % http_status) + _field(b"content-length", b"0")
    return frame(HEADERS, END_HEADERS | END_STREAM, number, block)
