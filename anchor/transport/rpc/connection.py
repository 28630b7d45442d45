"""One peer connection: moves bytes between a socket and the HTTP/2 state machine.

The event loop reads and dispatches to the calls without a greenlet, so a message handler must not
block. Senders write to the socket from their own greenlets, also without blocking. So there are no
locks.

Bytes that the socket does not accept are kept in a backlog. Senders apply backpressure by checking
``Call.is_writable`` first.
"""

from __future__ import annotations

import socket
import sys
import termios
from contextlib import suppress
from fcntl import ioctl
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import gevent
from gevent import get_hub
from gevent.event import Event
from gevent.monkey import get_original

from anchor.http2 import frames
from anchor.http2.connection import Http2Connection, Limits
from anchor.http2.frames import INADEQUATE_SECURITY, NO_ERROR, ProtocolError
from anchor.http2.grpc_framing import STOPPING, TIMED_OUT, CallFailed, Status
from anchor.system.listening import enable_keepalive
from anchor.transport.rpc.backlog import Backlog
from anchor.transport.rpc.call import INITIAL_WINDOW_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.http2.headers import Headers
    from anchor.security.tls_handshake import TlsHandshake
    from anchor.transport.rpc.call import Call

NativeSocket: type[socket.socket] = get_original("socket", "socket")
LIMITS = Limits(
    max_streams=64,
    stream_window=INITIAL_WINDOW_BYTES,
    connection_window=16 << 20,
    max_frame_bytes=256 << 10,
)
_WINDOW_UPDATE_BYTES = 1 << 20  # the connection window is replenished in steps of this size
_MAX_REQUESTS_PER_READ = 64  # each costs up to 100 µs; more means that they are reset at once
_READ, _WRITE = 1, 2  # libev's events
# A read is processed without a pause, so only large messages raise its size.
_RECEIVE_BYTES, _LARGE_RECEIVE_BYTES = 64 << 10, 256 << 10
_MAX_JOINED_BYTES = 32 << 10  # copying this much output is cheaper than sending it in parts
_MAX_PARTS_PER_CALL = 256  # below every system's IOV_MAX
_PAUSE_READING_BYTES = 1 << 20  # the server stops reading from a client with this much backlog
_MAX_BACKLOG_BYTES = 64 << 20
_CONGESTED_BYTES = 16 << 10  # with this much unacknowledged, the connection counts as congested
_NO_GRPC = "the peer does not use gRPC; is that an HTTP port? use the node's --port"
WRONG_PORT = "This port is for cluster nodes; clients are served at the --http-port."
_WRONG_PORT_HTTP_RESPONSE = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    + WRONG_PORT.encode()
    + b"\n"
)
_TCP_OPTIONS = {
    "TCP_NODELAY": 1,
    "TCP_NOTSENT_LOWAT": 128 << 10,  # bytes; heartbeats queue behind unsent data in the kernel
    "TCP_KEEPIDLE": 10,
    "TCP_KEEPINTVL": 5,
    "TCP_KEEPCNT": 2,
    "TCP_USER_TIMEOUT": 20_000,  # ms
}


class Handshake(NamedTuple):
    """The result of setting up a connection, with or without TLS."""

    tls_session: TlsHandshake | None = None
    """None for plaintext."""
    received: bytes = b""
    """Bytes already read from a plaintext connection."""
    nodes: frozenset[str] | None = None
    """The node IDs that the peer's certificate covers; None without a certificate."""
    rejection: str = ""
    """The reason if the peer is rejected.

    A plaintext peer gets it as the status of each call.
    """


PLAINTEXT = Handshake()


class Traffic:
    """The bytes that connections have sent and received."""

    __slots__ = ("received_bytes", "sent_bytes")

    def __init__(self) -> None:
        self.sent_bytes = self.received_bytes = 0


TRAFFIC = Traffic()
"""The total of this process, which serves one node."""


class RpcConnection:
    """A connection to ``host``. A server passes ``on_request`` to receive new streams."""

    def __init__(
        self,
        sock: socket.socket,
        host: str,
        on_request: Callable[[RpcConnection, int, Headers], None] | None = None,
        handshake: Handshake = PLAINTEXT,
    ) -> None:
        self.host = host
        self.nodes = handshake.nodes
        self.rejection = handshake.rejection
        self.is_open = True
        # A native socket saves gevent's wrapper call; this class waits for readiness itself.
        self._socket = NativeSocket(fileno=sock.detach())
        self._readable: Any = get_hub().loop.io(self._socket.fileno(), _READ)
        self._closed = Event()
        self._on_request = on_request
        self._failure: CallFailed | None = None
        self.backlog = Backlog()  # bytes that the socket has not accepted yet
        self._written_bytes = 0  # accepted by the socket
        self._read_count = 0
        self._receive_bytes = _RECEIVE_BYTES
        self._last_sample = (0, 0, False)  # the state at the last call of ``last_activity``
        self._last_activity = 0.0
        self._backlog_writer: gevent.Greenlet[[], None] | None = None
        self._output: list[bytes | memoryview] = []
        # ``flush`` must follow a write.
        self.write: Callable[[bytes | memoryview], None] = self._output.append
        self._consumed_bytes = 0  # not yet returned to the connection window
        self._requests_in_read = 0
        self.goaway_code: int | None = None  # of the peer's GOAWAY
        self.goaway_detail = ""
        self._last_served_id = frames.MAX_UINT31
        self.http: Http2Connection[Call, Headers] = Http2Connection(
            self, self.write, LIMITS, is_client=on_request is None
        )
        self.http.start()
        self._socket.settimeout(0)
        enable_keepalive(self._socket, _TCP_OPTIONS)
        self._early_data = handshake.received
        self._has_tls = handshake.tls_session is not None
        if handshake.tls_session is not None:
            self._start_tls(handshake.tls_session)
        if on_request is None:  # a server first checks that the client uses HTTP/2
            self.flush()
        if handshake.rejection and handshake.tls_session is not None:
            self.close(CallFailed(Status.UNAVAILABLE, handshake.rejection), INADEQUATE_SECURITY)

    def _start_tls(self, tls_session: TlsHandshake) -> None:
        native = self._socket
        try:
            stream, self._early_data = tls_session.into_stream(native)
        except OSError:
            native.close()
            raise
        self._socket = cast("socket.socket", stream)

    def flush(self) -> None:
        """Send the frames that were passed to ``write``."""
        if self._output:
            self.send((), 0)

    def send(self, parts: Sequence[bytes | memoryview], size_bytes: int) -> None:
        """Send the frames that were passed to ``write``, and then parts of this total size.

        What the socket does not accept becomes the backlog.
        """
        if not self.is_open:
            return
        if self._output:
            parts = [*self._output, *parts]
            size_bytes += sum(map(len, self._output))
            self._output.clear()
        if size_bytes <= _MAX_JOINED_BYTES or self._has_tls:
            parts = [b"".join(parts)]
        if self.backlog.size_bytes:
            self.backlog.extend(parts)
            if self.backlog.size_bytes > _MAX_BACKLOG_BYTES:
                self.close(CallFailed(Status.UNAVAILABLE, "the peer does not read responses"))
            return
        sent = self._write_socket(parts)
        if sent < size_bytes and self.is_open:
            self.backlog.extend(parts)
            self.backlog.remove(sent)
            self._backlog_writer = gevent.spawn(self._write_backlog)

    def _write_socket(self, parts: Sequence[bytes | memoryview]) -> int:
        """Return how many of these bytes the socket accepted. An error closes the connection."""
        try:
            if len(parts) == 1 or self._has_tls:  # A TLS stream cannot gather buffers.
                sent = self._socket.send(parts[0])
            else:
                sent = self._socket.sendmsg(islice(parts, _MAX_PARTS_PER_CALL))
        except BlockingIOError:
            return 0
        except OSError as error:
            self.close(_connection_error(error))
            return 0
        self._written_bytes += sent
        TRAFFIC.sent_bytes += sent
        return sent

    def _write_backlog(self) -> None:
        """Write the backlog as the socket becomes writable."""
        hub = get_hub()
        writable = hub.loop.io(self._socket.fileno(), _WRITE)
        try:
            while self.backlog.size_bytes and self.is_open:
                hub.wait(writable)
                self.backlog.remove(self._write_socket(self.backlog.parts))
        except OSError as error:
            self.close(_connection_error(error))
        finally:
            writable.stop()
            writable.close()
        if self.is_open:
            self._readable.start(self._on_readable)  # The backlog may have paused the reads.
        self.on_window_opened(None)

    def replenish(self, size: int) -> None:
        """Return consumed bytes to the connection's receive window."""
        self._consumed_bytes += size
        if self._consumed_bytes >= _WINDOW_UPDATE_BYTES:
            self.http.open_window(None, self._consumed_bytes)
            self._consumed_bytes = 0

    def close(self, failure: CallFailed, code: int = NO_ERROR) -> None:
        """Close the connection; the reader then fails the calls. Idempotent, and never yields."""
        if not self.is_open:
            return
        self._failure = failure
        is_rejection = code == INADEQUATE_SECURITY
        if is_rejection or not self.http.missing_preface:  # other protocols have no GOAWAY
            self.http.send_goaway(code, failure.detail if is_rejection else "")
            self._try_write(b"".join(self._output))
        self.is_open = False
        self._readable.stop()
        self._closed.set()
        with suppress(OSError):  # the peer may have closed it already
            self._socket.shutdown(socket.SHUT_RDWR)

    def _try_write(self, data: bytes) -> None:
        """Write the bytes without blocking. Drop them if output is queued or sending fails."""
        if not self.backlog.size_bytes:
            with suppress(OSError):
                self._socket.send(data)

    @property
    def accepts_calls(self) -> bool:
        """Whether the connection is open and has not received a GOAWAY."""
        return self.is_open and self.goaway_code is None

    def last_activity(self, now: float) -> float:
        """Return when the peer last sent data or drained a congested connection; 0 if never.

        The time is sampled, so the caller must poll. TCP acknowledgements on an uncongested
        connection do not count, because the kernel also sends them for a paused process.
        """
        read_count, previous_acked, was_congested = self._last_sample
        acked_bytes, waiting_bytes = self.delivery()
        is_congested = waiting_bytes + self.backlog.size_bytes >= _CONGESTED_BYTES
        self._last_sample = self._read_count, acked_bytes, is_congested
        if self._read_count != read_count or (was_congested and acked_bytes > previous_acked):
            self._last_activity = now
        return self._last_activity

    def delivery(self) -> tuple[int, int]:
        """Return how many bytes the peer's TCP has acknowledged, and how many it has yet to."""
        waiting_bytes = _unacknowledged_bytes(self._socket) if self.is_open else 0
        return self._written_bytes - waiting_bytes, waiting_bytes

    def read(self) -> None:
        """Let the event loop read until the connection closes, and then fail its calls."""
        try:
            if self._early_data:
                self._on_received(self._early_data)
            if self.is_open:
                self._readable.start(self._on_readable)
            self._closed.wait()
        except OSError as error:
            self.close(_connection_error(error))
        finally:
            self.close(CallFailed(Status.UNAVAILABLE, "socket closed"))
            self._readable.close()
            if self._backlog_writer is not None:  # it uses the socket, and exits now too
                self._backlog_writer.join()
            self._socket.close()
            assert self._failure is not None  # noqa: S101 - ``close`` sets it
            for call in list(self.http.streams.values()):
                call.on_connection_lost(self._failure)

    def _on_readable(self) -> None:
        """Handle one read. A server then waits for a client that does not read its responses."""
        try:
            self._on_received(self._socket.recv(self._receive_bytes))
        except BlockingIOError:
            return
        except OSError as error:
            self.close(_connection_error(error))
        except BaseException:  # The event loop reports it, but would leave the connection open.
            self.close(CallFailed(Status.UNAVAILABLE, "socket closed"))
            raise
        if self.backlog.size_bytes > _PAUSE_READING_BYTES and self._on_request is not None:
            self._readable.stop()

    def _on_received(self, data: bytes) -> None:
        if not data:
            self.close(CallFailed(Status.UNAVAILABLE, "socket closed"))
            return
        self._read_count += 1
        TRAFFIC.received_bytes += len(data)
        self._requests_in_read = 0
        try:
            self.http.receive(data)
        except ProtocolError as error:
            reason = f"HTTP/2 protocol error: {error}"
            if self.http.missing_preface:
                self._try_write(_WRONG_PORT_HTTP_RESPONSE)
            elif not self.http.has_settings and data.startswith(b"HTTP/1"):
                reason = _NO_GRPC
            self.close(CallFailed(Status.UNAVAILABLE, reason), error.code)
            return
        if self._output:
            self.flush()
        if self.goaway_code is not None:
            self._shut_down(self.goaway_code)

    def _shut_down(self, code: int) -> None:
        """After GOAWAY, fail the calls that the peer will not serve; close after the rest."""
        if code:
            reason = "socket closed"
            if code == INADEQUATE_SECURITY:
                reason = f"the peer rejected this node: {self.goaway_detail}"
            self.close(CallFailed(Status.UNAVAILABLE, reason))
            return
        stopping = CallFailed(Status.UNAVAILABLE, STOPPING)
        if self._on_request is None:  # the last stream ID refers to the client's streams
            for stream_id, call in list(self.http.streams.items()):
                if stream_id > self._last_served_id:
                    call.on_connection_lost(stopping)
        if not self.http.streams:
            self.close(stopping)

    def parse_request(self, headers: Headers) -> Headers:
        return headers

    def on_request(self, stream_id: int, request: Headers) -> None:
        self._requests_in_read += 1
        if self._requests_in_read > _MAX_REQUESTS_PER_READ:
            raise ProtocolError(frames.ENHANCE_YOUR_CALM, "too many new streams at once")
        if self._on_request is not None and len(self.http.streams) < LIMITS.max_streams:
            self._on_request(self, stream_id, request)
        else:
            self.write(frames.rst_stream(stream_id, frames.REFUSED_STREAM))

    def on_headers(self, call: Call, headers: Headers) -> None:
        call.on_headers(headers)

    def on_data(self, call: Call, data: bytes | memoryview, window_bytes: int) -> None:
        if window_bytes > _RECEIVE_BYTES // 2:
            self._receive_bytes = _LARGE_RECEIVE_BYTES
        call.on_data(data, window_bytes)

    on_data_discarded = replenish

    def on_reset(self, call: Call, code: int) -> None:
        call.on_reset(code)

    def on_window_opened(self, call: Call | None) -> None:
        for each in list(self.http.streams.values()) if call is None else [call]:
            each.resume_sending()

    def on_goaway(self, last_stream_id: int, code: int, detail: str) -> None:
        self._last_served_id = min(self._last_served_id, last_stream_id)
        self.goaway_code, self.goaway_detail = code, detail


def _connection_error(error: OSError) -> CallFailed:
    return CallFailed(Status.UNAVAILABLE, describe_error(error))


def _unacknowledged_bytes(sock: socket.socket) -> int:
    """Return the bytes that the peer has not acknowledged, or 0 if the OS does not report them."""
    with suppress(OSError):
        result = ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4))
        return int.from_bytes(result, sys.byteorder)
    return 0


PEER_WITHOUT_TLS = (
    "the peer does not use TLS; start it with --secure, or this node with --secure-mode permissive "
    "until all nodes use TLS"
)
_SOCKET_ERRORS: dict[type[OSError], str] = {
    ConnectionRefusedError: "connection refused",
    ConnectionResetError: "connection reset",
    BrokenPipeError: "connection reset",
    TimeoutError: TIMED_OUT,
}
_SAME_CA_HINT = "both nodes need the same CA file, or directories from the same `secure new`"
# Keyed by OpenSSL's reason names and verification codes.
_TLS_ERRORS = {
    "CERTIFICATE_VERIFY_FAILED": "its certificate is invalid: {0.verify_message}",
    "TLSV1_ALERT_UNKNOWN_CA": (
        f"it does not trust this node's CA, or an intermediate is missing; {_SAME_CA_HINT}"
    ),
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "this node's certificate has expired; see `secure renew`",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it presented no certificate",
    "WRONG_VERSION_NUMBER": PEER_WITHOUT_TLS,
}
_NOT_YET_VALID, _EXPIRED = 9, 10
_CERTIFICATE_ERRORS = {
    _NOT_YET_VALID: "its certificate is not valid yet; are both clocks right?",
    _EXPIRED: "its certificate has expired; see `secure renew`",
    **dict.fromkeys((18, 19), f"its certificate is from an unknown CA; {_SAME_CA_HINT}"),
    **dict.fromkeys(
        (2, 20, 21),
        "its certificate file lacks an intermediate certificate, or is from an unknown CA; "
        f"{_SAME_CA_HINT}",
    ),
}


def describe_error(error: OSError) -> str:
    """Describe a socket or TLS error for a log line. "It" is the peer that the line names."""
    reason: str | None = getattr(error, "reason", None)
    certificate_error = _CERTIFICATE_ERRORS.get(getattr(error, "verify_code", 0))
    if certificate_error:
        return certificate_error
    if reason in _TLS_ERRORS:
        return _TLS_ERRORS[reason].format(error)
    if reason and "ALERT" in reason:
        alert = reason.rpartition("ALERT_")[2].lower().replace("_", " ")
        return f"it rejected this node's certificate: {alert}"
    return _SOCKET_ERRORS.get(type(error)) or (error.strerror or str(error)).lower()
