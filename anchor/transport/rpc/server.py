"""The gRPC server for peers: the listener, connection limits and incoming calls."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event
from gevent.pool import Group
from gevent.socket import socket as Socket  # noqa: N812 - a class

from anchor.event_loop.acceptor import Acceptor
from anchor.http2.frames import CANCEL, END_STREAM, INADEQUATE_SECURITY, NO_ERROR
from anchor.http2.grpc_framing import (
    RESPONSE_HEADERS,
    STOPPING,
    CallFailed,
    Status,
    timeout_seconds,
    trailers,
)
from anchor.security.tls_handshake import HANDSHAKE_TIMEOUT_SECONDS
from anchor.system.listening import listen
from anchor.transport.rpc.call import Call, noop
from anchor.transport.rpc.connection import PLAINTEXT, WRONG_PORT, Handshake, RpcConnection

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Mapping

    from anchor.http2.headers import Headers
    from anchor.transport.mtls import PeerTls
    from anchor.transport.rpc.call import CallConnection

_KILL_TIMEOUT_SECONDS = 1.0  # for killed handlers to exit
_CLOSE_TIMEOUT_SECONDS = 5.0  # for the caller to read the final status
_MIN_SILENT_SECONDS = 0.5  # a new call gets at least this long for its first message
MAX_CONNECTIONS = 64
MAX_HANDSHAKES = 256


@dataclass(frozen=True, slots=True)
class Method:
    """The handler of a path. ``serve`` may block only if ``blocks``, which gives it a greenlet."""

    serve: Callable[[ServerCall], None]
    blocks: bool = False


class ServerCall(Call):
    """An incoming call, with any number of messages in each direction and a final status."""

    def __init__(
        self, server: RpcServer, connection: RpcConnection, stream_id: int, headers: Headers
    ) -> None:
        super().__init__(server.max_message_bytes)
        self._server = server
        self._timeout_seconds = timeout_seconds(headers)
        self._headers_sent = False
        self.started_at = time.monotonic()
        self.closing_since: float | None = None
        self.is_cancelled = False  # the caller cancelled the call, or its connection broke
        self.on_cancelled: Callable[[], None] = noop
        self.host = connection.host
        self.nodes = connection.nodes
        self.last_activity = connection.last_activity
        self._connection = connection
        connection.http.add_stream(self, stream_id)

    @property
    def seconds_left(self) -> float | None:
        """The time until the caller's deadline, or None if it set none."""
        if self._timeout_seconds is None:
            return None
        return max(0.0, self.started_at + self._timeout_seconds - time.monotonic())

    def respond(self, message: bytes) -> None:
        """Send the response of a unary call, and end it with OK."""
        self.send(message)
        self.finish()

    def finish(self, status: Status = Status.OK, detail: str = "") -> None:
        """End the call with this status. Only the first status counts."""
        self.mark_closing()
        self._end_after(trailers(status, detail))

    def send_response_headers(self) -> None:
        """Send the response headers before the first message."""
        self._queue_response_headers()
        self._send_buffered()

    def send(self, message: bytes | list[bytes]) -> None:
        """Send a message. What exceeds the send window is buffered and sent later."""
        if not self._headers_sent:
            self._queue_response_headers()
        super().send(message)

    def _queue_response_headers(self) -> None:
        if self._headers_sent or self._is_closing or self._connection is None:
            return
        self._headers_sent = True
        self._connection.http.send_headers(self, RESPONSE_HEADERS)

    def mark_closing(self) -> None:
        """Start the timeout after which the call is reset if the caller does not read its end."""
        if self.closing_since is None:
            self.closing_since = time.monotonic()

    def cancel(self) -> None:
        """Reset the stream immediately."""
        self._reset(CANCEL)
        self._on_aborted()

    def _send_end(self, connection: CallConnection, headers: Headers) -> None:
        connection.http.send_headers(
            self, headers if self._headers_sent else RESPONSE_HEADERS + headers, END_STREAM
        )
        if not self.remote_ended:  # tell the caller to stop sending
            self._reset(NO_ERROR)
        self._detach()
        self._server.on_call_ended(self)
        self._end_messages()  # wake a handler that waits for a message

    def on_reset(self, _code: int) -> None:
        """Handle the caller's cancellation."""
        self._on_aborted()

    def on_connection_lost(self, _failure: CallFailed) -> None:
        """Handle the loss of the connection."""
        self._on_aborted()

    def _reject(self, failure: CallFailed) -> None:
        self.finish(failure.status, failure.detail)

    def _on_aborted(self) -> None:
        if self.is_closed:
            return
        self.is_cancelled = True
        self._detach()
        self._server.on_call_ended(self)
        self._end_messages()
        on_cancelled, self.on_cancelled = self.on_cancelled, noop
        on_cancelled()


class RpcServer:
    """Serves ``methods`` by path, with at most ``max_calls`` concurrent calls."""

    def __init__(
        self,
        methods: Mapping[str, Method],
        max_message_bytes: int,
        max_calls: int,
        tls: PeerTls | None = None,
    ) -> None:
        self._tls = tls
        self._handshakes: dict[socket.socket, None] = {}  # oldest first
        self.max_message_bytes = max_message_bytes
        self._methods = {path.encode(): method for path, method in methods.items()}
        self._max_calls = max_calls
        self._calls: dict[ServerCall, RpcConnection] = {}
        self._connections: dict[RpcConnection, None] = {}  # the oldest first
        self._stopping = False
        self._handler_greenlets = Group()  # the greenlets of blocking methods
        self._all_ended = Event()
        self._all_ended.set()
        self._listener: Acceptor | None = None
        self.port = 0

    def listen(self, address: str) -> None:
        """Bind to ``host:port``; port 0 selects a free one. Raises OSError."""
        host, _, port = address.rpartition(":")
        listener = Socket(fileno=listen(host.strip("[]"), int(port), MAX_CONNECTIONS).detach())
        self.port = listener.getsockname()[1]
        self._listener = Acceptor(listener, self._serve_connection)

    def start(self) -> None:
        assert self._listener is not None  # noqa: S101 - listen comes first
        self._listener.start()

    def stop_accepting(self) -> None:
        """Stop accepting connections and calls. Calls in progress continue. This is idempotent."""
        self._stopping = True
        if self._listener is not None:
            self._listener.close()

    def stop(self, grace_seconds: float) -> None:
        """Reject new calls, wait for current ones up to the grace period, then close everything."""
        self.stop_accepting()
        self._all_ended.wait(grace_seconds)
        for connection in list(self._connections):
            connection.close(CallFailed(Status.UNAVAILABLE, STOPPING))
        self._handler_greenlets.kill(timeout=_KILL_TIMEOUT_SECONDS)

    def check(self, now: float, first_message_seconds: float) -> None:
        """End calls whose caller sends no first message, or does not read the final status."""
        for call in list(self._calls):
            if call.closing_since is not None:
                if now - call.closing_since > _CLOSE_TIMEOUT_SECONDS:
                    call.cancel()
            elif not call.has_received and (
                now - call.started_at > first_message_seconds + call.transfer_allowance_seconds
            ):
                call.finish(Status.DEADLINE_EXCEEDED, "no message in time")

    def on_call_ended(self, call: ServerCall) -> None:
        """Unregister a call that has ended."""
        self._calls.pop(call, None)
        if not self._calls:
            self._all_ended.set()

    def _serve_connection(self, sock: socket.socket, address: tuple[str, int]) -> None:
        """Serve a connection until it closes."""
        if self._stopping:  # it was accepted just before the listener closed
            return
        handshake = PLAINTEXT if self._tls is None else self._handshake(self._tls, sock, address[0])
        if handshake is None:
            return
        is_full = len(self._connections) >= MAX_CONNECTIONS
        if is_full and (handshake.rejection or not self._evict_idle_connection()):
            return  # a rejected peer must not evict another connection, even to learn the reason
        try:
            connection = RpcConnection(sock, address[0], self._accept, handshake)
        except OSError:
            return  # the peer disconnected at the end of the handshake
        self._connections[connection] = None
        try:
            with gevent.Timeout(
                HANDSHAKE_TIMEOUT_SECONDS if handshake.rejection else None, TimeoutError()
            ):
                connection.read()
        finally:
            self._connections.pop(connection, None)
        if self._tls is not None and connection.goaway_code == INADEQUATE_SECURITY:
            self._tls.on_rejected_by_peer(address[0], connection.goaway_detail)

    def _handshake(self, tls: PeerTls, sock: socket.socket, host: str) -> Handshake | None:
        """Perform the TLS handshake. At the limit, close the oldest pending handshake first."""
        if len(self._handshakes) >= MAX_HANDSHAKES:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.close()
        self._handshakes[sock] = None
        try:
            return tls.accept(sock, host)
        finally:
            self._handshakes.pop(sock, None)

    def _evict_idle_connection(self) -> bool:
        """Close the oldest connection without an active call. Return False if there is none."""
        busy = {connection for call, connection in self._calls.items() if call.has_received}
        for connection in self._connections:
            if connection not in busy:
                connection.close(CallFailed(Status.UNAVAILABLE, "too many connections"))
                del self._connections[connection]
                return True
        return False

    def _accept(self, connection: RpcConnection, stream_id: int, headers: Headers) -> None:
        call = ServerCall(self, connection, stream_id, headers)
        path = dict(headers).get(b":path", b"")
        method = self._methods.get(path)
        if connection.rejection:
            call.finish(Status.UNAVAILABLE, connection.rejection)
        elif self._stopping:
            call.finish(Status.UNAVAILABLE, STOPPING)
        elif method is None:
            is_client = path.startswith(b"/etcdserverpb.")
            call.finish(Status.UNIMPLEMENTED, WRONG_PORT if is_client else "Method not found!")
        elif len(self._calls) >= self._max_calls:
            call.finish(Status.RESOURCE_EXHAUSTED, "too many calls at once")
        else:
            self._calls[call] = connection
            self._all_ended.clear()
            self._evict_silent_call()
            if method.blocks:
                self._handler_greenlets.spawn(method.serve, call)
            else:
                method.serve(call)

    def _evict_silent_call(self) -> None:
        """End the oldest call without a message if there are many; real peers send one at once."""
        silent = [
            call for call in self._calls if not call.has_received and call.closing_since is None
        ]
        if len(silent) > max(2, self._max_calls // 4):
            oldest = min(silent, key=lambda call: call.started_at)
            if time.monotonic() - oldest.started_at > _MIN_SILENT_SECONDS:
                oldest.finish(Status.RESOURCE_EXHAUSTED, "too many calls without a message")
