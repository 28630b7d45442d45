"""An HTTP/2 client on a raw socket that sends arbitrary frames."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Iterator
from typing import Protocol, Self

from hpack import Decoder, Encoder

from anchor.etcd import etcd_pb2 as pb

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, PRIORITY, RESET, SETTINGS, PUSH, PING, GOAWAY, WINDOW, CONTINUATION = range(10)
END_STREAM, ACK, END_HEADERS, PADDED, HAS_PRIORITY = 1, 1, 4, 8, 32
PROTOCOL, FLOW_CONTROL, CLOSED, FRAME_SIZE, REFUSED, COMPRESSION, CALM = 1, 3, 5, 6, 7, 9, 11
RANGE, WATCH = "/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch"


def frame(kind: int, flags: int, stream_id: int, content: bytes = b"") -> bytes:
    """Encode a frame."""
    return (
        struct.pack(">L", len(content))[1:] + struct.pack(">BBL", kind, flags, stream_id) + content
    )


def message(key: bytes) -> bytes:
    """Encode a Range request with its gRPC prefix."""
    wire = pb.RangeRequest(key=key).SerializeToString()
    return b"\0" + len(wire).to_bytes(4, "big") + wire


class Server(Protocol):
    """Anything with a client port."""

    @property
    def port(self) -> int:
        """The port."""


class RawClient:
    """Sends the bytes that a test gives it, and parses the server's frames."""

    def __init__(self, server: Server, settings: bytes = b"", preface: bytes = b"") -> None:
        self.sock = socket.create_connection(("127.0.0.1", server.port), timeout=60)
        self.encoder, self.decoder = Encoder(), Decoder()
        self._buffer = b""
        self.send(preface or PREFACE + frame(SETTINGS, 0, 0, settings))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.sock.close()

    def send(self, data: bytes) -> None:
        """Send bytes, ignoring a closed connection."""
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.sock.sendall(data)

    def block(self, path: str = RANGE, **extra: str) -> bytes:
        """Encode the request headers of a call."""
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":path": path,
            ":authority": "#initially=[http://somewhere]",
            "content-type": "application/grpc",
            "te": "trailers",
        }
        headers |= {name.replace("_", "-"): value for name, value in extra.items()}
        return self.encoder.encode(headers.items())

    def range_call(self, stream_id: int, key: bytes = b"k") -> bytes:
        """Encode a complete Range call."""
        head = frame(HEADERS, END_HEADERS, stream_id, self.block())
        return head + frame(DATA, END_STREAM, stream_id, message(key))

    def frames(self) -> Iterator[tuple[int, int, int, bytes]]:
        """Yield frames until the server closes the connection."""
        while True:
            while len(self._buffer) < 9 or len(self._buffer) < 9 + self._size():
                try:
                    received = self.sock.recv(1 << 16)
                except ConnectionResetError:
                    return
                if not received:
                    return
                self._buffer += received
            kind, flags, stream_id = struct.unpack(">BBL", self._buffer[3:9])
            end = 9 + self._size()
            content, self._buffer = self._buffer[9:end], self._buffer[end:]
            yield kind, flags, stream_id, content

    def _size(self) -> int:
        return int.from_bytes(self._buffer[:3], "big")

    def read_response(self, wanted_stream_id: int) -> tuple[dict[str, str], bytes]:
        """Read the response on a stream, and return its headers and trailers and its data."""
        found: dict[str, str] = {}
        data = b""
        for kind, flags, stream_id, content in self.frames():
            if kind == HEADERS:
                fields = {str(k): str(v) for k, v in self.decoder.decode(content)}
                found |= fields if stream_id == wanted_stream_id else {}
            if stream_id == wanted_stream_id:
                data += content if kind == DATA else b""
                if flags & END_STREAM and kind in {HEADERS, DATA}:
                    return found, data
        raise EOFError

    def read_goaway_code(self) -> int | None:
        """Read until the connection closes, and return the GOAWAY error code."""
        code = None
        for kind, _, _, content in self.frames():
            if kind == GOAWAY:
                code = int.from_bytes(content[4:8], "big")
        return code
