"""Parses HTTP/1.1 responses incrementally, without I/O.

Unusual heads go through ``http.client``. Bodies are parsed here, because ``http.client`` reads only
from blocking files.
"""

from __future__ import annotations

import http.client
import io
import re
from typing import NamedTuple

from anchor.client.http.connections import INTERIM_STATUSES, Headers

MAX_HEAD_BYTES = 1 << 16
MAX_LINE_BYTES = 1 << 12
"""The limit for a chunk-size line, including extensions."""

_END_OF_HEAD = re.compile(rb"\n\r?\n")
_INTERIM_LINES = tuple(b"HTTP/1.1 %d" % status for status in INTERIM_STATUSES)
_OTHER_FIELDS = (
    rb"(?:(?!(?i:connection(?!: keep-alive\r)|content-length|transfer-encoding):)"
    rb"[A-Za-z-]{1,99}: [!-~][ -~]{0,999}\r\n){0,40}"
)
_FRAMING = rb"(?:(?i:content-length): ([0-9]{1,9})|(?i:transfer-encoding): chunked)\r\n"
_USUAL_HEAD = re.compile(
    rb"HTTP/1\.1 (20[01]|4[0-9][0-9]) [ A-Za-z]{0,99}\r\n(%b%b%b)\r\n"
    % (_OTHER_FIELDS, _FRAMING, _OTHER_FIELDS)
)
_SIZE = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t]*(?:;.*)?")


class _BufferSocket:
    """A fake socket from which ``http.client`` reads a response head."""

    def __init__(self, received: bytes) -> None:
        self._received = received

    def makefile(self, _mode: str) -> io.BytesIO:
        return io.BytesIO(self._received)


class Head(NamedTuple):
    """A response head, with the attributes of ``http.client.HTTPResponse`` that frame the body."""

    status: int
    headers: Headers
    length: int | None
    chunked: bool = False
    will_close: bool = False


def _take_usual_head(received: bytearray) -> Head | None:
    """Parse the head of a node's usual response, in a fifth of the time of ``http.client``."""
    if (match := _USUAL_HEAD.match(received)) is None:
        return None
    fields = [line.split(": ", 1) for line in match[2].decode().splitlines()]
    length = int(match[3]) if match[3] else None
    head = Head(int(match[1]), Headers(fields), length, chunked=length is None)
    del received[: match.end()]
    return head


def take_head(received: bytearray, method: str, *, ended: bool) -> Head | None:
    """Remove and return the response head, or return None if it is incomplete.

    Raises HTTPException if the head is invalid or too long, or if the stream ``ended`` within it.
    """
    if method != "HEAD" and (usual := _take_usual_head(received)):
        return usual
    while True:
        match = _END_OF_HEAD.search(received)
        is_not_http = b"\n" in received and not received.startswith(b"HTTP/")
        if match is None and not ended and not is_not_http:
            if len(received) > MAX_HEAD_BYTES:
                raise http.client.LineTooLong("head")
            return None
        size = len(received) if match is None else match.end()
        if match is not None and received.startswith(_INTERIM_LINES):
            del received[:size]
            continue
        head = http.client.HTTPResponse(_BufferSocket(received[:size]), method=method)  # type: ignore[arg-type]
        head.begin()
        if match is None:
            raise http.client.IncompleteRead(bytes(received))
        del received[:size]
        is_chunked = bool(head.chunked) and method != "HEAD"
        return Head(
            head.status, Headers(head.headers.items()), head.length, is_chunked, head.will_close
        )


class Body:
    """Parses a response body with the framing that its head declares (RFC 9112 §6.3)."""

    def __init__(self, head: Head) -> None:
        self.headers = head.headers
        self._is_chunked = head.chunked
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
