"""The gRPC server for peers: the listener, connection limits and incoming calls."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event
from gevent.pool import Group
from gevent.socket import socket as Socket  # noqa: N812 - a class

from anchor.frozen import frozen
from anchor.security.handshakes import SECONDS
from anchor.system.acceptor import Acceptor
from anchor.system.listening import listen
from anchor.transport.rpc.call import Call, nothing
from anchor.transport.rpc.framing import RESPONSE, timeout_seconds, trailers
from anchor.transport.rpc.http2 import CANCEL, INADEQUATE_SECURITY, NO_ERROR
from anchor.transport.rpc.status import STOPPING, CallFailed, Status
from anchor.transport.rpc.wire import FOR_CLIENTS, NOBODY, Met, Wire

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Mapping

    from anchor.transport.mtls import Encryption
    from anchor.transport.rpc.framing import Headers
    from anchor.transport.rpc.http2 import Http2

_PATIENCE_SECONDS = 1.0  # for killed handlers to exit
_LONGEST_END_SECONDS = 5.0  # for the caller to read the final status
_FAIR_SECONDS = 0.5  # a new call gets at least this long for its first message
MAX_CONNECTIONS = 64
MAX_HANDSHAKES = 256


@frozen
class Method:
    """The handler of a path. ``serve`` may block only if ``blocks``, which gives it a greenlet."""

    serve: Callable[[ServerCall], None]
    waits: bool = False


class ServerCall(Call):
    """An incoming call, with any number of messages in each direction and a final status."""

    def __init__(self, server: RpcServer, wire: Wire, number: int, headers: Headers) -> None:
        super().__init__(server.max_message_bytes)
        self._server = server
        self._timeout_seconds = timeout_seconds(headers)
        self._greeted = False
        self.since = time.monotonic()
        self.ending_since: float | None = None
        self.gone = False  # the caller cancelled the call, or its connection broke
        self.on_gone: Callable[[], None] = nothing
        self.host = wire.host
        self.nodes = wire.nodes
        self.number, self._wire = number, wire
        wire.http.adopt(self)

    @property
    def seconds_left(self) -> float | None:
        """The time until the caller's deadline, or None if it set none."""
        if self._timeout_seconds is None:
            return None
        return max(0.0, self.since + self._timeout_seconds - time.monotonic())

    def answer(self, message: bytes) -> None:
        """Send the response of a unary call, and end it with OK."""
        self.send(message)
        self.finish()

    def finish(self, status: Status = Status.OK, detail: str = "") -> None:
        """End the call with this status. Only the first status counts."""
        self.is_ending()
        self._end_after(trailers(status, detail))

    def greet(self) -> None:
        """Send the response headers before the first message."""
        self._greet()
        self._push()

    def send(self, message: bytes) -> None:
        """Send a message. What exceeds the send window is buffered and sent later."""
        if not self._greeted:
            self._greet()
        super().send(message)

    def _greet(self) -> None:
        if self._greeted or self._is_ending or self._wire is None:
            return
        self._greeted = True
        self._wire.http.send_headers(self, RESPONSE)

    def is_ending(self) -> None:
        """Start the timeout after which the call is reset if the caller does not read its end."""
        if self.ending_since is None:
            self.ending_since = time.monotonic()

    def cancel(self) -> None:
        """Reset the stream immediately."""
        self._reset(CANCEL)
        self._go()

    def _say_last(self, connection: Http2, headers: Headers) -> None:
        connection.send_headers(self, headers if self._greeted else RESPONSE + headers, ends=True)
        if not self._heard_all:  # tell the caller to stop sending
            self._reset(NO_ERROR)
        self._let_go()
        self._server.ended(self)
        self.heard_all()  # wake a handler that waits for a message

    def was_reset(self, _code: int) -> None:
        """Handle the caller's cancellation."""
        self._go()

    def lost(self, _failure: CallFailed) -> None:
        """Handle the loss of the connection."""
        self._go()

    def _refuse(self, failure: CallFailed) -> None:
        self.finish(failure.status, failure.detail)

    def _go(self) -> None:
        if self.over:
            return
        self.gone = True
        self._let_go()
        self._server.ended(self)
        self.heard_all()
        on_gone, self.on_gone = self.on_gone, nothing
        on_gone()


class RpcServer:
    """Serves ``methods`` by path, with at most ``max_calls`` concurrent calls."""

    def __init__(
        self,
        methods: Mapping[str, Method],
        max_message_bytes: int,
        max_calls: int,
        encryption: Encryption | None = None,
    ) -> None:
        self._encryption = encryption
        self._unmet: dict[socket.socket, None] = {}  # oldest first
        self.max_message_bytes = max_message_bytes
        self._methods = {path.encode(): method for path, method in methods.items()}
        self._max_calls = max_calls
        self._calls: dict[ServerCall, Wire] = {}
        self._wires: dict[Wire, None] = {}  # the oldest first
        self._stopping = False
        self._waiting = Group()  # the greenlets of blocking methods
        self._all_ended = Event()
        self._all_ended.set()
        self._listener: Acceptor | None = None
        self.port = 0

    def listen(self, address: str) -> None:
        """Bind to ``host:port``; port 0 selects a free one. Raises OSError."""
        host, _, port = address.rpartition(":")
        listener = Socket(fileno=listen(host.strip("[]"), int(port), MAX_CONNECTIONS).detach())
        self.port = listener.getsockname()[1]
        self._listener = Acceptor(listener, self._converse)

    def start(self) -> None:
        assert self._listener is not None  # noqa: S101 - listen comes first
        self._listener.start()

    def refuse_new(self) -> None:
        """Stop accepting connections and calls. Calls in progress continue. This is idempotent."""
        self._stopping = True
        if self._listener is not None:
            self._listener.close()

    def stop(self, grace_seconds: float) -> None:
        """Reject new calls, wait for current ones up to the grace period, then close everything."""
        self.refuse_new()
        self._all_ended.wait(grace_seconds)
        for wire in list(self._wires):
            wire.close(CallFailed(Status.UNAVAILABLE, STOPPING))
        self._waiting.kill(timeout=_PATIENCE_SECONDS)

    def check(self, now: float, first_message_seconds: float) -> None:
        """End calls whose caller sends no first message, or does not read the final status."""
        for call in list(self._calls):
            if call.ending_since is not None:
                if now - call.ending_since > _LONGEST_END_SECONDS:
                    call.cancel()
            elif not call.has_spoken and (
                now - call.since > first_message_seconds + call.arriving_seconds
            ):
                call.finish(Status.DEADLINE_EXCEEDED, "no message in time")

    def ended(self, call: ServerCall) -> None:
        """Unregister a call that has ended."""
        self._calls.pop(call, None)
        if not self._calls:
            self._all_ended.set()

    def _converse(self, sock: socket.socket, address: tuple[str, int]) -> None:
        """Serve a connection until it closes."""
        if self._stopping:  # it was accepted just before the listener closed
            return
        met = NOBODY if self._encryption is None else self._meet(self._encryption, sock, address[0])
        if met is None:
            return
        is_full = len(self._wires) >= MAX_CONNECTIONS
        if is_full and (met.refusal or not self._end_an_idle_connection()):
            return  # a rejected peer must not evict another connection, even to learn the reason
        try:
            wire = Wire(sock, address[0], self._accept, met)
        except OSError:
            return  # the peer disconnected at the end of the handshake
        self._wires[wire] = None
        try:
            with gevent.Timeout(SECONDS if met.refusal else None, TimeoutError()):
                wire.read()
        finally:
            self._wires.pop(wire, None)
        if self._encryption is not None and wire.http.goodbye == INADEQUATE_SECURITY:
            self._encryption.on_refusal(address[0], wire.http.goodbye_detail)

    def _meet(self, encryption: Encryption, sock: socket.socket, host: str) -> Met | None:
        """Perform the TLS handshake. At the limit, close the oldest pending handshake first."""
        if len(self._unmet) >= MAX_HANDSHAKES:
            oldest = next(iter(self._unmet))
            del self._unmet[oldest]
            oldest.close()
        self._unmet[sock] = None
        try:
            return encryption.accept(sock, host)
        finally:
            self._unmet.pop(sock, None)

    def _end_an_idle_connection(self) -> bool:
        """Close the oldest connection without an active call. Return False if there is none."""
        busy = {wire for call, wire in self._calls.items() if call.has_spoken}
        for wire in self._wires:
            if wire not in busy:
                wire.close(CallFailed(Status.UNAVAILABLE, "too many connections"))
                del self._wires[wire]
                return True
        return False

    def _accept(self, wire: Wire, number: int, headers: Headers) -> None:
        call = ServerCall(self, wire, number, headers)
        path = dict(headers).get(b":path", b"")
        method = self._methods.get(path)
        if wire.refusal:
            call.finish(Status.UNAVAILABLE, wire.refusal)
        elif self._stopping:
            call.finish(Status.UNAVAILABLE, STOPPING)
        elif method is None:
            is_client = path.startswith(b"/etcdserverpb.")
            call.finish(Status.UNIMPLEMENTED, FOR_CLIENTS if is_client else "Method not found!")
        elif len(self._calls) >= self._max_calls:
            call.finish(Status.RESOURCE_EXHAUSTED, "too many calls at once")
        else:
            self._calls[call] = wire
            self._all_ended.clear()
            self._make_room()
            if method.waits:
                self._waiting.spawn(method.serve, call)
            else:
                method.serve(call)

    def _make_room(self) -> None:
        """End the oldest call without a message if there are many; real peers send one at once."""
        silent = [call for call in self._calls if not call.has_spoken and call.ending_since is None]
        if len(silent) > max(2, self._max_calls // 4):
            oldest = min(silent, key=lambda call: call.since)
            if time.monotonic() - oldest.since > _FAIR_SECONDS:
                oldest.finish(Status.RESOURCE_EXHAUSTED, "too many calls without a message")
