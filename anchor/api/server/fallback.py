"""Serves the requests that the fast parser does not accept, through Gunicorn and Falcon."""

from __future__ import annotations

import re
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol

import gunicorn
from gunicorn.http import errors
from gunicorn.http import errors as parser_errors
from gunicorn.http.body import ChunkedReader
from gunicorn.http.message import Request
from gunicorn.http.parser import RequestParser

from anchor.api.http.request_headers import CERT_USER, CONNECTION
from anchor.api.http.responses import Problem
from anchor.api.net.body_limits import (
    LimitedBody,
    ParserSource,
    charge_body,
    parse_error_to_problem,
)
from anchor.api.net.connection import NEVER, Connection
from anchor.api.net.streaming import StreamHandoff, streaming_head
from anchor.event_loop.request_trace import current_trace, note_long_wait

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable


# --------------------------------------------------------------------- legacy parser
# Adds to the parser of Gunicorn 23 to 26 the checks and bounds that version 27 has.
#
# ``anchor.pyz`` bundles a newer Gunicorn and does not use this parser. An installation with pip may
# have to share an older one with an application.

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


# --------------------------------------------------------------------- fallback

_Parser = RequestParser if gunicorn.version_info >= (27,) else LegacyParser
_HEADER_NAMES = {
    name.lower(): name
    for name in (
        "Allow",
        "Cache-Control",
        "Content-Disposition",
        "Content-Length",
        "Content-Security-Policy",
        "Content-Type",
        "ETag",
        "Location",
        "Retry-After",
        "Vary",
        "X-Applied-Index",
        "X-Consistency",
        "X-Content-Type-Options",
        "X-Deleted",
        "X-Frame-Options",
        "X-Raft-Leader",
        "X-Raft-Term",
        "X-Replayed",
        "X-Revision",
    )
}


class GunicornWorker(Protocol):
    """The part of Gunicorn's worker that is used here. Without ``alive``, connections close."""

    alive: bool
    cfg: Any

    def handle_request(
        self, listener_name: object, request: Request, client: socket.socket, address: object
    ) -> object:
        """Call the application. Raises StopIteration if the connection must close."""


class GunicornFallback:
    """Runs Gunicorn's parser on a connection, within the node's limits and deadlines."""

    def __init__(self, worker: GunicornWorker) -> None:
        self._worker = worker
        self.date_line = b""  # the dispatcher keeps it current

    def serve(self, listener: socket.socket, connection: Connection, buffer: bytes) -> bytes | None:
        """Serve one request. Return the bytes that follow it, or None to close the connection."""
        parser = _Parser(self._worker.cfg, ParserSource(connection, buffer), connection.address)
        parser.unreader.unread(buffer)
        connection.awaited = "the head of the request"
        connection.set_timeout(connection.connections.limits.head_timeout)
        try:
            request = next(parser)
        except (StopIteration, parser_errors.NoMoreData):
            return None
        except parser_errors.ParseException as error:
            raise parse_error_to_problem(error, buffer) from None
        # RFC 9110 §6.2: a later HTTP/1.x is treated as the latest supported version.
        request.version = min(request.version, (1, 1))
        if _wants_close(request):
            request.force_close()
        parser.unreader.sock.head_bytes_left = None
        connection.deadline = NEVER
        request.body = LimitedBody(request, connection)
        request.proxy_protocol_info = {}
        try:
            self._worker.handle_request(
                listener.getsockname(), request, connection.sock, connection.address
            )
        except StopIteration:
            return None
        finally:
            if request.body.sending_since and (trace := current_trace.get()) is not None:
                trace.sending += monotonic() - request.body.sending_since
            request.body.release()
            connection.release_body()
            connection.release_response()
        connection.deadline = NEVER
        rest: bytes = parser.unreader.buf.getvalue()
        if request.body.stream is None:
            return rest
        close = bool(rest) or request.should_close()
        return b"" if self._serve_streaming(connection, request.body, close=close) else None

    def _serve_streaming(self, connection: Connection, body: LimitedBody, *, close: bool) -> bool:
        """Continue a streaming response, after Gunicorn and Falcon have released their state.

        Return whether the connection can serve another request.
        """
        stream, body.stream = body.stream, None
        assert stream is not None  # noqa: S101 - narrows the type
        close = close or not stream.keep_alive
        note_long_wait()
        try:
            head = streaming_head(*body.head, self.date_line, chunked=stream.chunked, close=close)
            connection.send(head)
            is_complete = stream.serve(connection)
        finally:
            stream.close()
        if not is_complete:
            return False
        if close or connection.discarded_input or not self._worker.alive:
            connection.linger()
            return False
        return True

    def call_wsgi(
        self,
        application: Callable[..., Iterable[bytes]],
        environ: dict[str, Any],
        start_response: Callable[..., Any],
    ) -> Iterable[bytes]:
        """Call the WSGI application, drain the request body and capitalize header names."""
        body: LimitedBody = environ["wsgi.input"]
        environ[CERT_USER] = body.user
        environ[CONNECTION] = body.connection
        if body.is_tls:
            environ["wsgi.url_scheme"] = "https"

        def start(status: str, headers: list[tuple[str, str]], *rest: object) -> object:
            body.prepare_response(close=not self._worker.alive)
            named_headers = [(_HEADER_NAMES.get(name, name), value) for name, value in headers]
            body.head = status, named_headers
            body.connection.status = int(status[:3])
            return start_response(status, named_headers, *rest)

        response = application(environ, start)
        if isinstance(response, StreamHandoff):
            body.stream = response.streamer
            return response
        if isinstance(response, list):
            chunks = charge_body(response, body.connection)
            body.sending_since = monotonic()
            return chunks
        return body.with_deadlines(response)


def _wants_close(request: Request) -> bool:
    """Whether ``close`` is among the options of any Connection header (RFC 9112 §9.6)."""
    options = ",".join(value for name, value in request.headers if name == "CONNECTION")
    return "close" in (option.strip(" \t").lower() for option in options.split(","))
