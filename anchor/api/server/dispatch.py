"""Serves a connection: one request after the other, each on the short path or on Gunicorn's.

A plain request (``anchor/api/http/fast_parser.py``) is answered right here, in one send. Anything else goes to Gunicorn's
parser and Falcon, which get the bytes as if nobody had looked at them, and what follows them comes
back. A connection that begins as HTTP/2 does is one of etcd's clients, and all of it is theirs.

Where several clients ask for single keys at a time, none of this happens: ``callback_path.py``.
"""

from __future__ import annotations

import logging
import time
from contextlib import closing
from email.utils import formatdate
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol
from urllib.parse import unquote

import gevent
from gunicorn.http import errors as refused
from gunicorn.http.parser import RequestParser

from anchor.api.http.body import whole
from anchor.api.http.fast_parser import (
    CALL_PREFIX,
    CALL_ROUTE,
    MAX_HEAD_BYTES,
    IncompleteError,
    Plain,
    recognise,
)
from anchor.api.http.responses import Answer, Problem, StreamedAnswer, chunked_head, on_the_wire
from anchor.api.http.wsgi import CERTIFIED, CONNECTION
from anchor.api.net.body_limits import GuardedBody, Source, what_was_refused
from anchor.api.net.chunked import Paced
from anchor.api.net.connections import (
    NEVER,
    RECEIVE_BYTES,
    SMALL_BYTES,
    Connection,
    Connections,
    place,
)
from anchor.api.net.grpc_socket import HTTP2_BEGINS, GrpcLine
from anchor.api.net.request_counters import NO_ROUTE
from anchor.api.net.response_budget import charged, reserve_at_once
from anchor.api.net.streaming import TakenOver, head_of
from anchor.system.requester import current_requester
from anchor.system.yielding import give_way, line_up

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable

    from gunicorn.http.message import Request

    from anchor.api.auth.authorizer import Judge
    from anchor.api.net.tls_accept import Entrance
    from anchor.api.server.application import NodeApplication
    from anchor.api.server.callback_path import Server
    from anchor.etcd.grpc import Door

_log = logging.getLogger("anchor.api")

LARGE_RECEIVE_BYTES = 256 << 10
# Larger bodies are received and processed one per event-loop iteration: each takes milliseconds.
PACED_BODY_BYTES = 256 << 10
# A client that pipelines requests never blocks, so its greenlet yields after this many.
TURN_REQUESTS = 64
TOGETHER_BYTES = 16 << 10  # responses up to this size are flushed together with others

_SPELLINGS = {
    name.lower(): name
    for name in (
        "Allow",
        "Cache-Control",
        "Content-Disposition",
        "Content-Length",
        "Content-Type",
        "ETag",
        "Retry-After",
        "Vary",
        "X-Applied-Index",
        "X-Consistency",
        "X-Raft-Leader",
        "X-Raft-Term",
        "X-Replayed",
        "X-Revision",
    )
}


class GunicornWorker(Protocol):
    """The part of Gunicorn's worker that is used here. Without ``alive``, connections close."""

    app: NodeApplication
    alive: bool
    cfg: Any

    def handle_request(
        self, listener_name: object, request: Request, client: socket.socket, address: object
    ) -> object:
        """Call the application. Raises StopIteration if the connection must close."""


class Conversations:
    """Serves all client connections of a worker process."""

    def __init__(
        self,
        worker: GunicornWorker,
        connections: Connections,
        door: Door,
        entrance: Entrance | None = None,
    ) -> None:
        self._worker = worker
        self._entrance = entrance
        self._key_values = worker.app.key_values
        self._judge = worker.app.judge
        self._calls = worker.app.calls
        self.connections = connections
        self._limits = connections.limits
        self._traffic = worker.app.traffic
        self._door = door
        self._answered = self._traffic.by_status
        self._date_line = b""
        self._take: Callable[[Connection, bytes], bool] | None = None

    def serve_together(self, server: Server, *, only_raw: bool = False) -> None:
        """Have what many ask at a time done without a greenlet for each."""
        from anchor.api.server.callback_path import SingleKeys  # noqa: PLC0415 - the parent has no use for it

        self._take = SingleKeys(
            self._key_values, server, self._answer_taken, only_raw=only_raw
        ).take

    def _answer_taken(self, connection: Connection, answer: Answer) -> None:
        self._answered[answer.status] += 1
        close = not self._worker.alive
        payload = on_the_wire(answer, self._date_line, without_body=False, close=close)
        connection.answer_taken(payload, close=close)

    def keep_date(self) -> None:
        """Refresh the Date header of all responses once a second (RFC 9110 §6.6.1).

        Never returns.
        """
        while True:
            self._date_line = f"Date: {formatdate(usegmt=True)}\r\n".encode()
            gevent.sleep(1 - time.time() % 1)

    def hold(self, listener: socket.socket, client: socket.socket, address: object) -> None:
        """Serve a new connection until it closes."""
        self._hold(listener, Connection(client, address, self.connections))

    def _hold(
        self, listener: socket.socket, connection: Connection, heard: bytes | None = None
    ) -> None:
        """Serve a connection. ``received`` is what another process has read from it, if any."""
        place.set(connection.host)
        current_requester.set(connection)
        try:
            if heard is None and len(self.connections) >= self._limits.max_connections:
                problem = Problem(503, "overloaded", "too many connections", retryable=True)
                if self._entrance is None:  # a TLS client could not read a plaintext response
                    self._refuse(connection, problem)
                return
            self.connections.add(connection)
            if heard is None:
                heard = b"" if self._entrance is None else self._entrance.admit(connection)
            if heard is not None:
                self._converse(listener, connection, heard)
        except OSError:
            pass  # the client has disconnected
        except Exception as error:  # noqa: BLE001 - one connection must not harm the others
            _log.error("a connection failed unexpectedly: %r", error, exc_info=error)
        finally:
            self.connections.discard(connection)
            connection.close()

    def _converse(self, listener: socket.socket, connection: Connection, heard: bytes) -> None:
        buffer: bytes | None = heard
        connection.serving = bool(heard)
        while buffer is not None:
            try:
                buffer = self._serve_one(listener, connection, buffer)
            except Problem as problem:
                if connection.serving:
                    self._refuse(connection, problem)
                buffer = None
        if connection.sending:  # the client may still be reading its last response
            connection.linger()

    def _serve_one(
        self, listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        """Serve one request. Return the bytes that follow it, or None to close the connection."""
        connection.sending = False
        if not buffer:
            connection.serving = False
            connection.deadline = self.connections.now + self._limits.idle_timeout
            buffer = connection.recv_next(self._take)
            if not buffer:
                return None
            connection.serving = True
        connection.served += 1
        if connection.served % TURN_REQUESTS == 0:
            give_way()
        try:
            plain = recognise(buffer, self._limits.max_value_bytes)
        except IncompleteError:
            buffer, plain = self._await_head(connection, buffer)
        if plain is None:
            return self._serve_unusual(listener, connection, buffer)
        return self._serve_plain(connection, buffer, plain)

    def _serve_unusual(
        self, listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        if connection.served == 1 and buffer.startswith(HTTP2_BEGINS):
            self._door.converse(GrpcLine(connection), buffer)
            connection.sending = True  # the server has just sent GOAWAY
            return None
        return self._serve_gunicorns_way(listener, connection, buffer)

    def _await_head(self, connection: Connection, buffer: bytes) -> tuple[bytes, Plain | None]:
        connection.awaited = "the head of the request"
        connection.allow(self._limits.head_timeout)
        while len(buffer) < MAX_HEAD_BYTES:
            more = connection.recv(RECEIVE_BYTES)
            if not more:
                break
            buffer += more
            try:
                return buffer, recognise(buffer, self._limits.max_value_bytes)
            except IncompleteError:
                continue
        return buffer, None

    def _serve_plain(  # noqa: C901, PLR0912 - the hot path, where calls cost time
        self, connection: Connection, buffer: bytes, plain: Plain
    ) -> bytes | None:
        method, target, asked, body_bytes, head_bytes, close, token = plain
        connection.deadline = NEVER
        end = head_bytes + body_bytes
        if len(buffer) < end:
            buffer = self._await_body(connection, buffer, end)

        def read_body() -> bytes:
            return whole(buffer[head_bytes:end], body_bytes)

        is_call = target.startswith(CALL_PREFIX)
        judge, refusal = self._judge, None
        if judge is not None:
            who_asks = judge.who_asks
            caller = who_asks()
            if (  # usually the caller of this connection's previous request
                caller.token is not token
                or caller.version != judge.records.access_version
                or caller.rights is None
            ):
                what = f"{method.decode()} {unquote(target.decode())}"
                refusal = self._refusal(judge, connection, token, what, is_call=is_call)
        answer: Answer | StreamedAnswer
        if refusal is not None:
            answer = refusal
        elif is_call:
            answer = self._calls.handle(target[len(CALL_PREFIX) :].decode(), read_body)
        else:
            answer = self._key_values.handle(method, target, asked, read_body)
            if len(answer.body) > SMALL_BYTES and method == b"GET":
                size = len(answer.body)
                if not reserve_at_once(connection, size):
                    del answer  # The request waits without the value, and reads it again.
                    read = partial(self._key_values.handle, method, target, asked, read_body)
                    answer = self._read_when_reserved(connection, size, read)
        if is_call:
            self._traffic.answered(CALL_ROUTE, answer.status)
        else:
            self._answered[answer.status] += 1
        if connection.held_bytes:
            connection.let_go()
        close = close or len(buffer) < end or not self._worker.alive
        if isinstance(answer, StreamedAnswer):
            self._stream(connection, answer, close=close)
            return None if close else buffer[end:]
        payload = on_the_wire(answer, self._date_line, without_body=method == b"HEAD", close=close)
        del answer  # A slow client must not keep a second copy of a large value alive.
        if close or len(buffer) > end or len(payload) > TOGETHER_BYTES:
            self._send(connection, payload, is_call=is_call)
        else:
            connection.send_soon(payload)
        return None if close else buffer[end:]

    def _refusal(
        self,
        judge: Judge,
        connection: Connection,
        token: bytes | None,
        what: str,
        *,
        is_call: bool,
    ) -> Answer | None:
        """Authenticate the caller. Return the error response if that fails."""
        try:
            judge.admit(token, connection.user, what=what)
        except Exception as error:  # noqa: BLE001 - every error becomes a response
            return self._calls.refuse(error, token) if is_call else self._key_values.refuse(error)
        return None

    def _send(self, connection: Connection, payload: bytes, *, is_call: bool) -> None:
        try:
            connection.send(payload)
        except Problem:
            if is_call:
                raise self._calls.untold() from None
            raise

    def _read_when_reserved(
        self, connection: Connection, size: int, read: Callable[[], Answer]
    ) -> Answer:
        """Wait until there is memory for a response of about this size, and then read it."""
        try:
            connection.reserve_response(size, wait=True)
        except Problem as problem:
            return self._key_values.refuse(problem)
        line_up()
        is_large = False
        try:
            answer = read()
            is_large = len(answer.body) > SMALL_BYTES
            return answer
        finally:
            if not is_large:
                connection.release_response()

    def _stream(self, connection: Connection, answer: StreamedAnswer, *, close: bool) -> None:
        """Send a response in chunks, as fast as the client reads them. Raises OSError."""
        with closing(Paced(answer.body, connection)) as chunks:
            head = chunked_head(answer, self._date_line, close=close)
            for chunk in chunks:
                connection.sock.sendall(b"%b%x\r\n%b\r\n" % (head, len(chunk), chunk))
                head = b""
            connection.sock.sendall(b"0\r\n\r\n")

    def _await_body(self, connection: Connection, buffer: bytes, end: int) -> bytes:
        connection.awaited = "the body"
        connection.hold(end)
        is_large = end > PACED_BODY_BYTES
        if is_large:
            line_up()
        began = self.connections.now + self._limits.body_timeout
        pieces, missing = [buffer], end - len(buffer)
        while missing > 0:
            connection.deadline = began + (end - missing) / self._limits.min_bytes_per_second
            more = connection.recv(max(RECEIVE_BYTES, min(missing, LARGE_RECEIVE_BYTES)))
            if not more:
                break
            pieces.append(more)
            missing -= len(more)
        connection.deadline = NEVER
        if is_large:
            line_up()
        return b"".join(pieces)

    def _refuse(self, connection: Connection, problem: Problem) -> None:
        """Send the final error response for a request that could not be parsed."""
        if self._judge is not None:
            self._judge.forget()  # the current caller is that of the previous request
        answer = self._key_values.refuse(problem)
        self._traffic.answered(NO_ROUTE, answer.status)
        connection.send(on_the_wire(answer, self._date_line, without_body=False, close=True))

    def _serve_gunicorns_way(
        self, listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        parser = RequestParser(self._worker.cfg, Source(connection, buffer), connection.address)
        parser.unreader.unread(buffer)
        connection.awaited = "the head of the request"
        connection.allow(self._limits.head_timeout)
        try:
            request = next(parser)
        except (StopIteration, refused.NoMoreData):
            return None
        except refused.ParseException as error:
            raise what_was_refused(error, buffer) from None
        # RFC 9110 §6.2: a later HTTP/1.x is treated as the latest supported version.
        request.version = min(request.version, (1, 1))
        if _wants_close(request):
            request.force_close()
        parser.unreader.sock.head_left = None
        connection.deadline = NEVER
        request.body = GuardedBody(request, connection)
        request.proxy_protocol_info = {}
        try:
            self._worker.handle_request(
                listener.getsockname(), request, connection.sock, connection.address
            )
        except StopIteration:
            return None
        finally:
            connection.let_go()
            connection.release_response()
        connection.deadline = NEVER
        if request.body.taken_over is not None:
            self._serve_endlessly(connection, request.body)
            return None
        rest: bytes = parser.unreader.take_buffered()
        return rest

    def _serve_endlessly(self, connection: Connection, body: GuardedBody) -> None:
        """Continue a streaming response, after Gunicorn and Falcon have released their state."""
        endless, body.taken_over = body.taken_over, None
        assert endless is not None  # noqa: S101 - narrows the type
        try:
            head = head_of(*body.head, self._date_line, chunked=endless.chunked)
            connection.send(head)
            endless.serve(connection)
        finally:
            endless.close()

    def call(
        self,
        application: Callable[..., Iterable[bytes]],
        environ: dict[str, Any],
        start_response: Callable[..., Any],
    ) -> Iterable[bytes]:
        """Call the WSGI application, drain the request body and restore the case of header names."""
        body: GuardedBody = environ["wsgi.input"]
        environ[CERTIFIED] = body.user
        environ[CONNECTION] = body.connection
        if body.is_encrypted:
            environ["wsgi.url_scheme"] = "https"

        def start(status: str, headers: list[tuple[str, str]], *rest: object) -> object:
            body.before_answer(close=not self._worker.alive)
            spelled = [(_SPELLINGS.get(name, name), value) for name, value in headers]
            body.head = status, spelled
            return start_response(status, spelled, *rest)

        answer = application(environ, start)
        if isinstance(answer, TakenOver):
            body.taken_over = answer.endless
            return answer
        return charged(answer, body.connection) if isinstance(answer, list) else body.paced(answer)


def _wants_close(request: Request) -> bool:
    """Whether ``close`` is among the options of any Connection header (RFC 9112 §9.6)."""
    options = ",".join(value for name, value in request.headers if name == "CONNECTION")
    return "close" in (option.strip(" \t").lower() for option in options.split(","))
