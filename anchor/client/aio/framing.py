"""HTTP/1.1 framing without I/O: serializes requests and parses responses incrementally.

Requests and response heads go through ``http.client``, so both clients behave the same. Bodies are
parsed here, because ``http.client`` reads only from blocking files.
"""

from __future__ import annotations

import http.client
import io
import re
from typing import TYPE_CHECKING

from anchor.client.endpoints import host_and_port

if TYPE_CHECKING:
    from anchor.client.connections import Request

MAX_HEAD_BYTES = 1 << 16
MAX_LINE_BYTES = 1 << 12
"""The limit for a chunk-size line, including extensions."""

_END_OF_HEAD = re.compile(rb"\n\r?\n")
_SIZE = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t]*(?:;.*)?")


class _Writer(http.client.HTTPConnection):
    """Collects the bytes that ``HTTPConnection`` would send."""

    def __init__(self, host: str, port: int) -> None:
        super().__init__(host, port)
        self.parts: list[bytes] = []

    def send(self, data: bytes) -> None:  # type: ignore[override]  # no files, no iterables
        self.parts.append(data)


def serialize_request(endpoint: str, request: Request) -> bytes:
    """Serialize a request. Raises ValueError if it is invalid."""
    writer = _Writer(*host_and_port(endpoint))
    writer.request(request.method, request.path, request.body, request.all_headers)
    return b"".join(writer.parts)


class _BufferSocket:
    """A fake socket from which ``http.client`` reads a response head."""

    def __init__(self, received: bytes) -> None:
        self._received = received

    def makefile(self, _mode: str) -> io.BytesIO:
        return io.BytesIO(self._received)


def take_head(received: bytearray, method: str, *, ended: bool) -> http.client.HTTPResponse | None:
    """Remove and return the response head, or return None if it is incomplete.

    Raises HTTPException if the head is invalid or too long, or if the stream ``ended`` within it.
    """
    while True:
        match = _END_OF_HEAD.search(received)
        is_not_http = b"\n" in received and not received.startswith(b"HTTP/")
        if match is None and not ended and not is_not_http:
            if len(received) > MAX_HEAD_BYTES:
                raise http.client.LineTooLong("head")
            return None
        size = len(received) if match is None else match.end()
        if match is not None and received.startswith(b"HTTP/1.1 100"):
            del received[:size]  # skip "100 Continue"
            continue
        head = http.client.HTTPResponse(_BufferSocket(received[:size]), method=method)  # type: ignore[arg-type]
        head.begin()
        if match is None:
            raise http.client.IncompleteRead(bytes(received))
        del received[:size]
        return head


class Body:
    """Parses a response body with the framing that its head declares (RFC 9112 §6.3)."""

    def __init__(self, head: http.client.HTTPResponse) -> None:
        self._is_chunked = bool(head.chunked)
        # bytes left in the chunk; None: until EOF
        self._remaining = 0 if self._is_chunked else head.length
        self._take_line = self._take_size
        self.ended = self._remaining == 0 and not self._is_chunked

    def take(self, received: bytearray) -> bytes:
        """Remove and return the available body bytes. Raises ValueError or HTTPException."""
        chunks = []
        while received and not self.ended:
            if self._remaining == 0:
                if (line := _take_line(received)) is None:
                    break
                self._take_line(line)
                continue
            chunk = bytes(received[: self._remaining])
            del received[: self._remaining]
            chunks.append(chunk)
            if self._remaining is not None:
                self._remaining -= len(chunk)
                self.ended = self._remaining == 0 and not self._is_chunked
        return b"".join(chunks)

    def end(self) -> None:
        """Handle the end of the stream. Raises IncompleteRead if the body is incomplete."""
        if self._remaining is not None and not self.ended:
            raise http.client.IncompleteRead(b"", self._remaining or None)
        self.ended = True

    def _take_size(self, line: bytes) -> None:
        size = _SIZE.fullmatch(line)
        if size is None:
            raise ValueError("invalid chunk size")
        self._remaining = int(size[1], 16)
        self._take_line = self._take_end if self._remaining else self._take_trailer

    def _take_end(self, line: bytes) -> None:
        if line:
            raise ValueError("a chunk is longer than its declared size")
        self._take_line = self._take_size

    def _take_trailer(self, line: bytes) -> None:
        self.ended = not line


def _take_line(received: bytearray) -> bytes | None:
    """Remove and return a line without its line ending, or return None if it is incomplete."""
    end = received.find(b"\n", 0, MAX_LINE_BYTES)
    if end < 0:
        if len(received) >= MAX_LINE_BYTES:
            raise http.client.LineTooLong("chunk size")
        return None
    line = bytes(received[:end]).removesuffix(b"\r")
    del received[: end + 1]
    return line
