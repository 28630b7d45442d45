"""Serves a client connection, one request after another. The request decides which parser is used.

- A request that the fast parser accepts (:mod:`anchor.api.http.fast_parser`) is decoded here. If it
  is for a single key and has arrived whole, the event loop submits it and sends the response while
  the connection's greenlet sleeps, which saves two greenlet switches. Otherwise that greenlet reads
  the rest and waits for the outcome. Both use the same decoder, ``submit`` and encoder.
- Any other HTTP/1 request goes, unconsumed, to Gunicorn's parser and Falcon (``fallback.py``).
- A connection that starts with the HTTP/2 preface belongs to the gRPC server, which passes the
  requests that are not gRPC back as HTTP/1.1.
"""

from __future__ import annotations

import time
from contextlib import closing
from email.utils import formatdate
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote

import gevent

from anchor.api.http.body import complete_body
from anchor.api.http.fast_parser import (
    GATEWAY_PREFIX,
    GATEWAY_ROUTE,
    KEEP_ALIVE_ROUTE,
    MAX_HEAD_BYTES,
    SESSIONS_PREFIX,
    IncompleteError,
    RequestHead,
    parse_head,
)
from anchor.api.http.responses import (
    Problem,
    Response,
    StreamedResponse,
    chunked_head,
    serialize_response,
)
from anchor.api.http.target import KEY_PREFIX
from anchor.api.net.connection import (
    DISCONNECTED,
    IDLE,
    NEVER,
    ON_GREENLET,
    RECEIVE_BYTES,
    SMALL_BYTES,
    Connection,
)
from anchor.api.net.grpc_socket import HTTP2_PREFIX, GrpcSocket
from anchor.api.net.overflow import ClientIdentifier, as_last_request
from anchor.api.net.response_budget import try_reserve
from anchor.api.net.streaming import ChunkedBody
from anchor.api.server.admission import HttpAdmission
from anchor.api.server.fallback import GunicornFallback, GunicornWorker
from anchor.event_loop.internal_errors import report
from anchor.event_loop.request_trace import (
    Trace,
    client_address,
    current_message,
    current_requester,
    current_trace,
    long_wait_listener,
)
from anchor.event_loop.yielding import yield_fairly, yield_to_loop

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from anchor.api.etcd_gateway import UnaryGateway
    from anchor.api.kv.single_key import Encoder, SingleKeyHandler
    from anchor.api.net.accounting import HttpAccounting
    from anchor.api.net.connections import Connections
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.sessions import Sessions
    from anchor.api.store import ApiStore
    from anchor.etcd.grpc import GrpcServer


LARGE_RECEIVE_BYTES = 256 << 10
# Larger bodies are received and processed one per event-loop iteration: each takes milliseconds.
PACED_BODY_BYTES = 256 << 10
# A client that pipelines requests never blocks, so its greenlet yields after this many.
YIELD_EVERY_REQUESTS = 64
MAX_COALESCED_BYTES = 16 << 10  # responses up to this size are flushed together with others


def _too_many_connections(connection: Connection) -> Problem:
    detail = f"too many connections from {connection.client}; close some, or use another node"
    return Problem(503, "overloaded", detail, retryable=True)


class Dispatcher:
    """Serves all client connections of a node."""

    def __init__(
        self,
        worker: GunicornWorker,
        context: ServerContext,
        connections: Connections,
        grpc_server: GrpcServer,
    ) -> None:
        self._worker = worker
        self.fallback = GunicornFallback(worker)
        self._tls_acceptor = context.tls_acceptor
        self._key_values = context.key_values
        self._authorizer = context.store.authorizer
        self._submit_as = context.store.submit_as
        self._gateway = context.gateway
        self.connections = connections
        self._limits = connections.limits
        self.identifier = ClientIdentifier(connections, self._authorizer.access)
        self._sessions = context.sessions
        self._accounting = context.accounting
        self._grpc_server = grpc_server
        self._admission = HttpAdmission(
            grpc_server.admission,
            context.accounting,
            self._submit_from_loop,
            context.gateway.overload_error(),
        )
        self._date_line = b""

    def _submit_from_loop(self, connection: Connection, data: bytes) -> bool:
        """Submit ``data`` if it is exactly one single-key request. Runs on the event loop.

        If this returns False or raises, nothing was submitted, and the connection's greenlet takes
        the request. It can wait for more data or for authentication, and it reports the errors.

        This path saves a sixth of the CPU time of concurrent requests.
        """
        parsed = parse_head(data, self._limits.max_value_bytes)
        if parsed is None:
            return False
        method, target, options, body_bytes, head_bytes, close, token, message = parsed
        if close or len(data) != head_bytes + body_bytes or not target.startswith(KEY_PREFIX):
            return False
        request, encode = self._key_values.decode(
            method, target, options, lambda: data[head_bytes:], connection.host, message, connection
        )
        on_done = partial(self._respond_from_loop, connection, data, method, encode)
        return self._submit_as(token, connection.user, connection.host, request, on_done, message)

    def _respond_from_loop(
        self, connection: Connection, data: bytes, method: bytes, encode: Encoder, outcome: object
    ) -> None:
        try:
            response = encode(outcome)
        except Exception:
            connection.resume(b"")  # closes it, so that the client does not wait for ever
            raise
        if method == b"GET" and len(response.body) > SMALL_BYTES:
            connection.large_response = response  # it needs a reservation, which may block
            connection.trace = Trace.of_callback(connection.received_at)
            del response  # the greenlet may have to drop it while it waits
            connection.retry_on_greenlet(data)
            return
        self._admission.release(connection)
        self._accounting.finish_callback(connection, data, response)
        close = not self._worker.alive
        payload = serialize_response(
            response, self._date_line, without_body=method == b"HEAD", close=close
        )
        connection.finish_request(payload, close=close)

    def refresh_date(self) -> None:
        """Refresh the Date header of all responses once a second (RFC 9110 §6.6.1), forever."""
        while True:
            self._date_line = f"Date: {formatdate(usegmt=True)}\r\n".encode()
            self.fallback.date_line = self._admission.date_line = self._date_line
            gevent.sleep(1 - time.time() % 1)

    def serve(self, listener: socket.socket, client: socket.socket, address: object) -> None:
        """Serve a new connection until it closes."""
        self._serve_connection(listener, Connection(client, address, self.connections))

    def _serve_connection(
        self, listener: socket.socket, connection: Connection, received: bytes | None = None
    ) -> None:
        """Serve a connection. ``received`` is the request head if it carries an HTTP/2 stream."""
        client_address.set(connection.host)
        current_requester.set(connection)
        long_wait_listener.set(partial(self._admission.release, connection))
        tls = self._tls_acceptor
        try:
            if not self.connections.admit(connection, connection.client):
                if tls is None or received:  # a TLS client could not read a plaintext response
                    self._reject(connection, _too_many_connections(connection))
                return
            if received is None:
                received = b"" if tls is None else tls.accept(connection)
            if received is not None:
                received = self.identifier.read_head(connection, received)
            if received is None:
                return
            if not connection.is_overflow or received.startswith(HTTP2_PREFIX):
                self._serve_requests(listener, connection, received)
            elif probe := as_last_request(received, self._accounting.probe_paths):
                self._serve_requests(listener, connection, probe)
            else:
                self._reject(connection, _too_many_connections(connection))
        except OSError:
            pass  # the client has disconnected
        except Exception as error:  # noqa: BLE001 - one connection must not harm the others
            report("a connection", error)
        finally:
            self._admission.release(connection)
            self.connections.discard(connection)
            connection.close()

    def _serve_requests(
        self, listener: socket.socket, connection: Connection, received: bytes
    ) -> None:
        buffer: bytes | None = received
        connection.state = ON_GREENLET if received else IDLE
        while buffer is not None:
            try:
                buffer = self._serve_one(listener, connection, buffer)
            except Problem as problem:
                if connection.state is not IDLE:
                    self._reject(connection, problem)
                buffer = None
            if connection.is_overflow:
                break
        if connection.sending:  # the client may still be reading its last response
            connection.linger()

    def _serve_one(
        self, listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        """Serve one request. Return the bytes that follow it, or None to close the connection."""
        connection.sending = False
        if not buffer:
            connection.state = IDLE
            connection.deadline = self.connections.now + self._limits.idle_timeout
            buffer = connection.recv_next(self._admission.offer)
            if not buffer:
                return None
            connection.state = ON_GREENLET
        connection.request_count += 1
        trace = connection.trace or Trace(monotonic())
        connection.trace, connection.status = None, 0
        current_trace.set(trace)
        try:
            if connection.request_count % YIELD_EVERY_REQUESTS == 0:
                yield_to_loop()
            if not self._admission.wait(connection, buffer):
                return self._admission.refuse(connection, buffer)
            try:
                head = parse_head(buffer, self._limits.max_value_bytes)
            except IncompleteError:
                buffer, head = self._await_head(connection, buffer)
            if head is None:
                return self._serve_other(listener, connection, buffer)
            return self._serve_fast(connection, buffer, head)
        except (Problem, OSError) as error:
            connection.status = error.status if isinstance(error, Problem) else DISCONNECTED
            raise
        finally:
            current_trace.set(None)
            self._admission.release(connection)
            self._accounting.finish(connection, buffer, trace)

    def _serve_other(
        self, listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        if connection.request_count == 1 and buffer.startswith(HTTP2_PREFIX):
            client = GrpcSocket(
                connection, self.connections, partial(self._serve_connection, listener)
            )
            self._grpc_server.serve_connection(client, buffer)
            connection.sending = True  # the server has just sent GOAWAY
            return None
        return self.fallback.serve(listener, connection, buffer)

    def _await_head(
        self, connection: Connection, buffer: bytes
    ) -> tuple[bytes, RequestHead | None]:
        connection.awaited = "the head of the request"
        connection.set_timeout(self._limits.head_timeout)
        while len(buffer) < MAX_HEAD_BYTES:
            more = connection.recv(RECEIVE_BYTES)
            if not more:
                break
            buffer += more
            try:
                return buffer, parse_head(buffer, self._limits.max_value_bytes)
            except IncompleteError:
                continue
        return buffer, None

    def _serve_fast(  # noqa: C901, PLR0912 - the hot path, where calls cost time
        self, connection: Connection, buffer: bytes, head: RequestHead
    ) -> bytes | None:
        method, target, options, body_bytes, head_bytes, close, token, message = head
        current_message.set(message)
        connection.deadline = NEVER
        end = head_bytes + body_bytes
        if len(buffer) < end:
            buffer = self._await_body(connection, buffer, end)

        def read_body() -> bytes:
            return complete_body(buffer[head_bytes:end], body_bytes)

        is_gateway = target.startswith(GATEWAY_PREFIX)
        is_session = target.startswith(SESSIONS_PREFIX)
        authorizer, rejection = self._authorizer, None
        caller = authorizer.get_caller()
        if (  # usually the caller of this connection's previous request
            caller.token is not token
            or caller.version != authorizer.records.access_version
            or caller.permissions is None
            or caller.has_expired
        ):
            rejection = self._authenticate(connection, method, target, token)
        elif caller.usage:
            caller.usage.record(connection.host)
        response: Response | StreamedResponse
        if rejection is not None:
            response, connection.large_response = rejection, None
        elif is_gateway:
            response = self._gateway.handle(target[len(GATEWAY_PREFIX) :].decode(), read_body)
        elif is_session:
            response = self._keep_alive(target, read_body)
        else:
            response = connection.large_response or self._key_values.handle(
                method, target, options, read_body
            )
            connection.large_response = None
            size = len(response.body)
            if size > SMALL_BYTES and method == b"GET" and not try_reserve(connection, size):
                del response  # The request waits without the value, and reads it again.
                read = partial(self._key_values.handle, method, target, options, read_body)
                response = self._read_when_reserved(connection, size, read)
        connection.status = response.status
        if is_gateway or isinstance(response, StreamedResponse):  # The gateway counts its own keys.
            self._accounting.count_status(response.status, GATEWAY_ROUTE)
        elif is_session:
            self._accounting.count_keep_alive(connection, end, response)
        else:
            self._accounting.count_key(connection, buffer, end, response)
        if connection.reservations.body_bytes:
            connection.reservations.release_body()
        close = close or len(buffer) < end or not self._worker.alive
        if isinstance(response, StreamedResponse):
            self._stream(connection, response, close=close)
            return None if close else buffer[end:]
        payload = serialize_response(
            response, self._date_line, without_body=method == b"HEAD", close=close
        )
        del response  # A slow client must not keep a second copy of a large value alive.
        if close or len(buffer) > end or len(payload) > MAX_COALESCED_BYTES:
            self._send(connection, payload, is_gateway=is_gateway)
        else:
            connection.send_soon(payload)
        return None if close else buffer[end:]

    def _keep_alive(self, target: bytes, read_body: Callable[[], bytes]) -> Response:
        try:
            return self._sessions.keep_alive(target.split(b"/")[2].decode(), read_body())
        except Exception as error:  # noqa: BLE001 - every error becomes a response
            return self._key_values.error_response(error)

    def _authenticate(
        self, connection: Connection, method: bytes, target: bytes, token: bytes | None
    ) -> Response | None:
        """Authenticate the caller. Return the error response if that fails."""
        # A session's id is a secret, so it must not appear in the log.
        path = KEEP_ALIVE_ROUTE if target.startswith(SESSIONS_PREFIX) else unquote(target.decode())
        action = f"{method.decode()} {path}"
        try:
            self._authorizer.authorize(token, connection.user, action=action)
        except Exception as error:  # noqa: BLE001 - every error becomes a response
            if target.startswith(GATEWAY_PREFIX):
                path = target[len(GATEWAY_PREFIX) :].decode()
                return self._gateway.auth_error_response(path, error, token)
            return self._key_values.error_response(error, is_read=method in {b"GET", b"HEAD"})
        return None

    def _send(self, connection: Connection, payload: bytes, *, is_gateway: bool) -> None:
        try:
            connection.send(payload)
        except Problem:
            if is_gateway:
                raise self._gateway.unsent_response_error() from None
            raise

    def _read_when_reserved(
        self, connection: Connection, size: int, read: Callable[[], Response]
    ) -> Response:
        """Wait until there is memory for a response of about this size, and then read it."""
        try:
            connection.reservations.reserve_response(size, wait=True)
        except Problem as problem:
            return self._key_values.error_response(problem, is_read=True)
        yield_fairly()
        is_large = False
        try:
            response = read()
            is_large = len(response.body) > SMALL_BYTES
            return response
        finally:
            if not is_large:
                connection.reservations.release_response()

    def _stream(self, connection: Connection, response: StreamedResponse, *, close: bool) -> None:
        """Send a response in chunks, as fast as the client reads them. Raises OSError."""
        with closing(ChunkedBody(response.body, connection)) as chunks:
            head = chunked_head(response, self._date_line, close=close)
            for chunk in chunks:
                connection.sock.sendall(b"%b%x\r\n%b\r\n" % (head, len(chunk), chunk))
                head = b""
            connection.sock.sendall(b"0\r\n\r\n")

    def _await_body(self, connection: Connection, buffer: bytes, end: int) -> bytes:
        connection.awaited = "the body"
        connection.reserve_body(end)
        is_large = end > PACED_BODY_BYTES
        if is_large:
            yield_fairly()
        body_deadline = self.connections.now + self._limits.body_timeout
        chunks, missing = [buffer], end - len(buffer)
        while missing > 0:
            connection.deadline = (
                body_deadline + (end - missing) / self._limits.min_bytes_per_second
            )
            more = connection.recv(max(RECEIVE_BYTES, min(missing, LARGE_RECEIVE_BYTES)))
            if not more:
                break
            chunks.append(more)
            missing -= len(more)
        connection.deadline = NEVER
        if is_large:
            yield_fairly()
        return b"".join(chunks)

    def _reject(self, connection: Connection, problem: Problem) -> None:
        """Send the final error response for a request that could not be parsed."""
        self._authorizer.clear_caller()  # the current caller is that of the previous request
        response = self._key_values.error_response(problem)
        self._accounting.count_status(response.status)
        connection.send(
            serialize_response(response, self._date_line, without_body=False, close=True)
        )


class ServerContext(NamedTuple):
    """``tls_acceptor`` is None without ``--secure``."""

    store: ApiStore
    tls_acceptor: TlsAcceptor | None
    key_values: SingleKeyHandler
    gateway: UnaryGateway
    sessions: Sessions
    accounting: HttpAccounting
