"""One peer connection: moves bytes between a socket and the HTTP/2 state machine.

One greenlet reads and dispatches to the calls. Senders write to the socket from their own
greenlets. Neither blocks, so there are no locks, although a message handler may yield.

Bytes that the socket does not accept are kept in a backlog. Senders apply backpressure by checking
``Call.is_writable`` first.
"""

from __future__ import annotations

import socket
import sys
import termios
from contextlib import suppress
from fcntl import ioctl
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, cast

import gevent
from gevent import get_hub
from gevent.monkey import get_original

from anchor.transport.rpc.http2 import (
    INADEQUATE_SECURITY,
    NO_ERROR,
    PREFACE,
    Http2,
    ProtocolError,
)
from anchor.transport.rpc.status import STOPPING, TOO_LATE, CallFailed, Status
from anchor.transport.rpc.window import FIRST_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.security.handshakes import Secured
    from anchor.transport.rpc.framing import Headers

NativeSocket: type[socket.socket] = get_original("socket", "socket")
_READ, _WRITE = 1, 2  # libev's events
_RECEIVE_BYTES = 64 << 10
_PATIENT_BYTES = 1 << 20  # the server stops reading from a client with this much backlog
_MAX_BACKLOG_BYTES = 64 << 20
_FULL_BYTES = 16 << 10  # with this much unacknowledged, the connection counts as congested
_NO_GRPC = "the peer does not use gRPC; is that an HTTP port? use the node's --port"
NOT_ENCRYPTED = (
    "the peer does not use TLS; start it with --secure, or this node with --secure-mode permissive "
    "until all nodes use TLS"
)
FOR_CLIENTS = "This port is for cluster nodes; clients are served at the --http-port."
_FOR_BROWSERS = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    + FOR_CLIENTS.encode()
    + b"\n"
)
_OPTIONS = {
    "TCP_NODELAY": 1,
    "TCP_NOTSENT_LOWAT": 128 << 10,  # bytes; heartbeats queue behind unsent data in the kernel
    "TCP_KEEPIDLE": 10,
    "TCP_KEEPINTVL": 5,
    "TCP_KEEPCNT": 2,
    "TCP_USER_TIMEOUT": 20_000,  # ms
}
_WORDS: dict[type[OSError], str] = {
    ConnectionRefusedError: "connection refused",
    ConnectionResetError: "connection reset",
    BrokenPipeError: "connection reset",
    TimeoutError: TOO_LATE,
}


class Met(NamedTuple):
    """The result of setting up a connection, with or without TLS."""

    secured: Secured | None = None
    """None for plaintext."""
    heard: bytes = b""
    """Bytes already read from a plaintext connection."""
    nodes: frozenset[str] | None = None
    """The node IDs that the peer's certificate covers; None without a certificate."""
    refusal: str = ""
    """The reason if the peer is rejected.

    A plaintext peer gets it as the status of each call, the only place where the released version
    reads it.
    """


NOBODY = Met()


class Wire:
    """A connection to ``host``. A server passes ``on_request`` to receive new streams."""

    def __init__(
        self,
        sock: socket.socket,
        host: str,
        on_request: Callable[[Wire, int, Headers], None] | None = None,
        met: Met = NOBODY,
    ) -> None:
        self.host = host
        self.nodes = met.nodes
        self.refusal = met.refusal
        self.is_open = True
        # A native socket saves gevent's wrapper call; this class waits for readiness itself.
        self._socket = NativeSocket(fileno=sock.detach())
        self._on_request = on_request
        self._is_new = True
        self._failure: CallFailed | None = None
        self.backlog = bytearray()  # bytes that the socket has not accepted yet
        self._passed_bytes = 0  # accepted by the socket
        self._receipts = 0
        self._seen = (0, 0, False)  # the state at the last call of ``last_activity``
        self._last_sign = 0.0
        self._catching_up: gevent.Greenlet[[], None] | None = None
        self._preface = b"" if on_request is None else PREFACE  # what of it has not come yet
        self.http = Http2(FIRST_BYTES, on_request and partial(on_request, self))
        self._socket.settimeout(0)
        _tune(self._socket)
        self._early = met.heard
        if met.secured is not None:
            self._encrypt(met.secured)
        if on_request is None:  # a server first checks that the client uses HTTP/2
            self.flush()
        if met.refusal and met.secured is not None:
            self.close(CallFailed(Status.UNAVAILABLE, met.refusal), INADEQUATE_SECURITY)

    def _encrypt(self, secured: Secured) -> None:
        native = self._socket
        try:
            stream, self._early = secured.over(native)
        except OSError:
            native.close()
            raise
        self._socket = cast("socket.socket", stream)

    # --- Sending ---

    def flush(self) -> None:
        """Write the queued frames to the socket, and keep what it does not accept."""
        said = self.http.said
        if not said or not self.is_open:
            return
        self.http.said = bytearray()
        if self.backlog:
            self.backlog += said
            if len(self.backlog) > _MAX_BACKLOG_BYTES:
                self.close(CallFailed(Status.UNAVAILABLE, "the peer does not read responses"))
            return
        try:
            sent = self._socket.send(said)
        except BlockingIOError:
            sent = 0
        except OSError as error:
            self.close(_broken(error))
            return
        self._passed_bytes += sent
        if sent < len(said):
            del said[:sent]
            self.backlog = said
            self._catching_up = gevent.spawn(self._catch_up)

    def _catch_up(self) -> None:
        """Write the backlog as the socket becomes writable."""
        hub = get_hub()
        writable = hub.loop.io(self._socket.fileno(), _WRITE)
        try:
            while self.backlog and self.is_open:
                hub.wait(writable)
                with suppress(BlockingIOError):
                    sent = self._socket.send(self.backlog)
                    del self.backlog[:sent]
                    self._passed_bytes += sent
        except OSError as error:
            self.close(_broken(error))
        finally:
            writable.stop()
            writable.close()
        for call in list(self.http.streams.values()):
            call.go_on()

    def close(self, failure: CallFailed, code: int = NO_ERROR) -> None:
        """Close the connection; the reader then fails the calls. Idempotent, and never yields."""
        if not self.is_open:
            return
        self._failure = failure
        is_refusal = code == INADEQUATE_SECURITY
        if not self._preface or is_refusal:  # GOAWAY means nothing to a client without HTTP/2
            self.http.say_goodbye(code, failure.detail if is_refusal else "")
            self._say_if_possible(self.http.said)
        self.is_open = False
        with suppress(OSError):  # the peer may have closed it already
            self._socket.shutdown(socket.SHUT_RDWR)

    def _say_if_possible(self, said: bytes | bytearray) -> None:
        """Make one attempt to write the bytes, without blocking."""
        if not self.backlog:
            with suppress(OSError):
                self._socket.send(said)

    @property
    def takes_calls(self) -> bool:
        """Whether the connection is open and has not received a GOAWAY."""
        return self.is_open and self.http.goodbye is None

    # --- Failure detection ---

    def last_sign_of_life(self, now: float) -> float:
        """Return when the peer last sent data or drained a congested connection; 0 if never.

        The time is sampled, so the caller must poll. TCP acknowledgements on an uncongested
        connection do not count, because the kernel also sends them for a paused process.
        """
        receipts, taken_bytes, was_full = self._seen
        waiting_bytes = _unacknowledged_bytes(self._socket) if self.is_open else 0
        taken = self._passed_bytes - waiting_bytes
        is_full = waiting_bytes + len(self.backlog) >= _FULL_BYTES
        self._seen = self._receipts, taken, is_full
        if self._receipts != receipts or (was_full and taken > taken_bytes):
            self._last_sign = now
        return self._last_sign

    # --- Receiving ---

    def read(self) -> None:
        """Read and dispatch until the connection closes, then fail its calls."""
        hub = get_hub()
        readable = hub.loop.io(self._socket.fileno(), _READ)
        try:
            if self._early:
                self._hear(self._early)
            while self.is_open:
                hub.wait(readable)
                try:
                    heard = self._socket.recv(_RECEIVE_BYTES)
                except BlockingIOError:
                    continue
                self._receipts += 1
                self._hear(heard)
                if self._on_request is not None and len(self.backlog) > _PATIENT_BYTES:
                    assert self._catching_up is not None  # noqa: S101 - it sends the backlog
                    self._catching_up.join()
        except OSError as error:
            self.close(_broken(error))
        except ProtocolError as error:
            why_not = f"HTTP/2 protocol error: {error}"
            self.close(CallFailed(Status.UNAVAILABLE, why_not), error.code)
        finally:
            readable.stop()
            readable.close()
            self.close(CallFailed(Status.UNAVAILABLE, "socket closed"))
            if self._catching_up is not None:  # it uses the socket, and exits now too
                self._catching_up.join()
            self._socket.close()
            assert self._failure is not None  # noqa: S101 - ``close`` sets it
            for call in list(self.http.streams.values()):
                call.lost(self._failure)

    def _hear(self, heard: bytes) -> None:
        if not heard:
            self.close(CallFailed(Status.UNAVAILABLE, "socket closed"))
            return
        if self._is_new:
            heard = self._greet(heard)
        self.http.hear(heard)
        self.flush()
        if self.http.goodbye is not None:
            self._hear_out(self.http.goodbye)
        if len(heard) == _RECEIVE_BYTES:
            gevent.sleep(0)  # yield, so that a continuous sender does not starve other greenlets

    def _hear_out(self, code: int) -> None:
        """Handle GOAWAY: fail the calls that the peer will not serve, and close after the others."""
        if code:
            why_not = "socket closed"
            if code == INADEQUATE_SECURITY:
                why_not = f"the peer rejected this node: {self.http.goodbye_detail}"
            self.close(CallFailed(Status.UNAVAILABLE, why_not))
            return
        stopping = CallFailed(Status.UNAVAILABLE, STOPPING)
        if self._on_request is None:  # the last stream ID refers to the client's streams
            for number, call in list(self.http.streams.items()):
                if number > self.http.last_served:
                    call.lost(stopping)
        if not self.http.streams:
            self.close(stopping)

    def _greet(self, heard: bytes) -> bytes:
        """Judge by the first bytes whether that is HTTP/2 at all; what follows them."""
        if not self._preface:
            self._is_new = False
            if heard.startswith(b"HTTP/1"):
                self.close(CallFailed(Status.UNAVAILABLE, _NO_GRPC))
                return b""
            return heard
        due = self._preface[: len(heard)]
        if not heard.startswith(due):
            self._say_if_possible(_FOR_BROWSERS)
            self.close(CallFailed(Status.UNAVAILABLE, "it does not speak HTTP/2"))
            return b""
        self._preface = self._preface[len(due) :]
        self._is_new = bool(self._preface)
        return heard[len(due) :]


_SAME_AUTHORITY = "both nodes need directories from the same `secure new`"
# Keyed by OpenSSL's reason names and verification codes.
_WORDS_OF_TLS = {
    "CERTIFICATE_VERIFY_FAILED": "its certificate is invalid: {0.verify_message}",
    "TLSV1_ALERT_UNKNOWN_CA": f"it does not trust this node's CA; {_SAME_AUTHORITY}",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "this node's certificate has expired; see `secure renew`",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it presented no certificate",
    "WRONG_VERSION_NUMBER": NOT_ENCRYPTED,
}


_NOT_YET, _HAS_ENDED = 9, 10
_WORDS_OF_CERTIFICATES = {
    _NOT_YET: "its certificate is not valid yet; are both clocks right?",
    _HAS_ENDED: "its certificate has expired; see `secure renew`",
    **dict.fromkeys(
        (2, 18, 19, 20, 21), f"its certificate is from an unknown CA; {_SAME_AUTHORITY}"
    ),
}


def why(error: OSError) -> str:
    """Return a short description of a socket or TLS error."""
    reason: str | None = getattr(error, "reason", None)
    of_certificate = _WORDS_OF_CERTIFICATES.get(getattr(error, "verify_code", 0))
    if of_certificate:
        return of_certificate
    if reason in _WORDS_OF_TLS:
        return _WORDS_OF_TLS[reason].format(error)
    if reason and "ALERT" in reason:
        what = reason.rpartition("ALERT_")[2].lower().replace("_", " ")
        return f"it rejected this node's certificate: {what}"
    return _WORDS.get(type(error)) or (error.strerror or str(error)).lower()


def _broken(error: OSError) -> CallFailed:
    return CallFailed(Status.UNAVAILABLE, why(error))


def _unacknowledged_bytes(sock: socket.socket) -> int:
    """Return the bytes that the peer has not acknowledged, or 0 if the OS does not report them."""
    with suppress(OSError):
        answer = ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4))
        return int.from_bytes(answer, sys.byteorder)
    return 0


def _tune(sock: socket.socket) -> None:
    """Set the socket options for low latency and for detecting a dead host."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _OPTIONS.items():
        if hasattr(socket, name):  # not every platform has all options
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
