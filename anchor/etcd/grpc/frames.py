"""Encodes gRPC responses as HTTP/2 frames, from header blocks that are computed once."""

from __future__ import annotations

import struct
from functools import lru_cache

from anchor.http2.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    FRAME_HEADER,
    HEADERS,
    NO_ERROR,
    frame,
    rst_stream,
)
from anchor.http2.grpc_framing import (
    PREFIX_BYTES,
    RESPONSE_HEADERS,
    Status,
    trailers,
)
from anchor.http2.headers import encode_headers

_MAX_MESSAGE_LENGTH = 1_000  # of a status; the trailers must fit one frame
_RESPONSE = encode_headers(RESPONSE_HEADERS)
_OK = encode_headers(trailers(Status.OK, ""))
_HEADERS_AND_PREFIX = struct.Struct(f">HBBBL{len(_RESPONSE)}sHBBBLBL")
_DATA_PREFIX = struct.Struct(">HBBBLBL")
_OK_TRAILERS = struct.Struct(f">HBBBL{len(_OK)}s")


def unary_response(stream_id: int, message: bytes) -> bytes:
    """Encode a whole response: the headers, a message that fits one frame, and OK trailers."""
    size = len(message)
    payload_size = size + PREFIX_BYTES
    return b"".join((
        _HEADERS_AND_PREFIX.pack(
            0, len(_RESPONSE), HEADERS, END_HEADERS, stream_id, _RESPONSE,
            payload_size >> 8, payload_size & 0xFF, DATA, 0, stream_id, 0, size,
        ),
        message,
        _OK_TRAILERS.pack(0, len(_OK), HEADERS, END_HEADERS | END_STREAM, stream_id, _OK),
    ))  # fmt: skip


def response_headers(stream_id: int) -> bytes:
    """Encode the headers that start a response."""
    return frame(HEADERS, END_HEADERS, stream_id, _RESPONSE)


def stream_message(stream_id: int, message: bytes, *, is_first: bool) -> bytes:
    """Encode a message that fits one frame. The response headers precede the first one."""
    size = len(message)
    payload_size = size + PREFIX_BYTES
    head = _DATA_PREFIX.pack(payload_size >> 8, payload_size & 0xFF, DATA, 0, stream_id, 0, size)
    return response_headers(stream_id) + head + message if is_first else head + message


def add_message(
    output: list[bytes | memoryview], stream_id: int, head: bytes, body: bytes, frame_bytes: int
) -> None:
    """Append the DATA frames of the message ``head + body`` without copying the body.

    ``head`` must fit the first frame.
    """
    size = len(head) + len(body)
    first = min(size + PREFIX_BYTES, frame_bytes)
    output.append(_DATA_PREFIX.pack(first >> 8, first & 0xFF, DATA, 0, stream_id, 0, size) + head)
    if first == size + PREFIX_BYTES:
        output.append(body)
        return
    view, offset = memoryview(body), first - PREFIX_BYTES - len(head)
    output.append(view[:offset])
    add_data(output, stream_id, view[offset:], frame_bytes)


def add_data(
    output: list[bytes | memoryview], stream_id: int, data: memoryview, frame_bytes: int
) -> None:
    """Append DATA frames of up to ``frame_bytes`` each, without copying the data."""
    for start in range(0, len(data), frame_bytes):
        part = data[start : start + frame_bytes]
        output += FRAME_HEADER.pack(len(part) >> 8, len(part) & 0xFF, DATA, 0, stream_id), part


def status(stream_id: int, code: int, text: str, *, headers_sent: bool = False) -> bytes:
    """Encode the trailers of a response, or a trailers-only response."""
    block = _trailers_block(code, text[:_MAX_MESSAGE_LENGTH])
    if not headers_sent:
        block = _RESPONSE + block
    return frame(HEADERS, END_HEADERS | END_STREAM, stream_id, block)


def refusal(stream_id: int, code: int, text: str) -> bytes:
    """Encode a trailers-only response, and a reset that makes the client stop sending."""
    return stream_id.to_bytes(4, "big").join(_around_stream_ids(code, text))


@lru_cache(16)
def _around_stream_ids(code: int, text: str) -> tuple[bytes, bytes, bytes]:
    response, reset = status(0, code, text), rst_stream(0, NO_ERROR)
    return response[:5], response[9:] + reset[:5], reset[9:]  # RFC 9113 §4.1


@lru_cache(256)
def _trailers_block(code: int, text: str) -> bytes:
    fields = trailers(Status(code), text)
    if code == Status.UNIMPLEMENTED:  # the cause may be the request's encoding
        fields.append((b"grpc-accept-encoding", b"gzip"))
    return encode_headers(fields)


def http_error(stream_id: int, http_status: int) -> bytes:
    """Encode a response that has only an HTTP status."""
    block = encode_headers([(b":status", b"%d" % http_status), (b"content-length", b"0")])
    return frame(HEADERS, END_HEADERS | END_STREAM, stream_id, block)
