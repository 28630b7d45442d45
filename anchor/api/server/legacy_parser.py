"""Adds to the parser of Gunicorn 23 to 26 the checks and bounds that version 27 has.

``anchor.pyz`` bundles a newer Gunicorn and does not use this parser. An installation with pip may
have to share an older one with an application.
"""

from __future__ import annotations

import re
from typing import Any

from gunicorn.http import errors
from gunicorn.http.body import ChunkedReader
from gunicorn.http.message import Request
from gunicorn.http.parser import RequestParser

from anchor.api.http.responses import Problem

_INVALID_IN_TARGET = re.compile(r"[^\x21-\x7e]")  # RFC 9112 §3.2
_INVALID_IN_VALUE = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")  # RFC 9110 §5.5
_BARE_LINE_FEED = re.compile(rb"(?<!\r)\n")
_SINGLETON_FIELDS = ("HOST", "CONTENT-TYPE")  # RFC 9110 §5.3
_MAX_FRAMING_BYTES = 64 << 10


class _BoundedChunkedReader(ChunkedReader):  # type: ignore[misc]
    """Checks a chunk's first line, and limits its size and that of the trailers."""

    def parse_chunk_size(self, unreader: Any, data: bytes | None = None) -> object:  # noqa: ANN401
        unreader.sock.head_bytes_left = _MAX_FRAMING_BYTES
        try:
            data = data or b""
            while (end := data.find(b"\r\n")) < 0:
                data += _read_more(unreader)
            if _INVALID_IN_VALUE.search(data[:end].decode("latin-1")):
                raise errors.InvalidChunkSize(data[:end])
            return super().parse_chunk_size(unreader, data)
        except errors.LimitRequestLine:
            raise errors.LimitRequestHeaders("too many bytes") from None
        finally:
            unreader.sock.head_bytes_left = None

    def parse_trailers(self, unreader: object, data: bytes) -> object:
        try:
            return super().parse_trailers(unreader, data)
        except errors.NoMoreData:  # Gunicorn would take the body for complete
            raise errors.ChunkMissingTerminator(b"") from None


def _read_more(unreader: Any) -> bytes:  # noqa: ANN401 - Gunicorn has no types
    if not (data := unreader.read()):
        raise errors.NoMoreData
    return bytes(data)


class _Request(Request):  # type: ignore[misc]
    headers: list[tuple[str, str]]

    def parse(self, unreader: Any) -> object:  # noqa: ANN401 - Gunicorn has no types
        start = _read_more(unreader)
        while b"\n" not in start[2:]:
            start += _read_more(unreader)
        if _BARE_LINE_FEED.search(start.partition(b"\r\n\r\n")[0]):
            raise errors.InvalidRequestLine("bare LF as line terminator")
        unreader.unread(start.removeprefix(b"\r\n"))  # RFC 9112 §2.2
        rest = super().parse(unreader)
        self._check_head()
        self._take_expectation()
        return rest

    def set_body_reader(self) -> None:
        super().set_body_reader()
        if isinstance(self.body.reader, ChunkedReader):
            self.body.reader.__class__ = _BoundedChunkedReader
        elif any(name == "TRANSFER-ENCODING" for name, _ in self.headers):
            raise errors.InvalidHeader("TRANSFER-ENCODING")  # the length is unknown: RFC 9112 §6.3

    def _check_head(self) -> None:
        if _INVALID_IN_TARGET.search(self.uri):
            raise errors.InvalidRequestLine(self.uri)
        names = [name for name, _ in self.headers]
        for name, value in self.headers:
            if _INVALID_IN_VALUE.search(value) or (
                name in _SINGLETON_FIELDS and names.count(name) > 1
            ):
                raise errors.InvalidHeader(name)
        if self.method == "CONNECT":
            self.force_close()

    def _take_expectation(self) -> None:
        """Remove ``Expect``, to which Gunicorn would respond at once (RFC 9110 §10.1.1)."""
        expected = {value.lower() for name, value in self.headers if name == "EXPECT"}
        if unknown := expected - {"100-continue"}:
            raise Problem(
                417, "expectation_failed", f"cannot meet the expectation {min(unknown)!r}"
            )
        self._expected_100_continue = bool(expected) and self.version >= (1, 1)
        self.headers = [header for header in self.headers if header[0] != "EXPECT"]


class LegacyParser(RequestParser):  # type: ignore[misc]
    """Gunicorn's request parser with the missing checks."""

    mesg_class = _Request
