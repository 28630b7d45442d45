"""One client connection: reads and sends with a deadline, on a greenlet or the event loop."""

from __future__ import annotations

import contextlib
import math
import socket
import struct
from dataclasses import dataclass, field
from enum import Enum, auto
from time import monotonic
from typing import TYPE_CHECKING, Any, cast

import gevent
from gevent import get_hub, getcurrent
from gevent.hub import Waiter

from anchor.api.http.responses import Problem
from anchor.api.net.connection_context import SWEEP_SECONDS
from anchor.api.net.peer_state import has_given_up, is_reset
from anchor.api.net.reservations import Reservations
from anchor.conventions.client_limits import client_name
from anchor.event_loop.request_trace import Sending

if TYPE_CHECKING:
    from collections.abc import Callable

    from greenlet import greenlet

    from anchor.api.http.responses import Response
    from anchor.api.net.connection_context import ConnectionContext
    from anchor.event_loop.request_trace import Trace
    from anchor.security.identities import CertificateUser
    from anchor.security.tls import TlsStream

RECEIVE_BYTES = 64 << 10
LINGER_SECONDS = 2.0
LINGER_PAUSE_SECONDS = 0.005
DISCONNECTED = -1  # the status of a request whose response could not be sent in full
NEVER = math.inf
SMALL_BYTES = 64 << 10  # Bodies and responses up to this size need no reservation.
_READ = 1  # the event loop's flag for "readable"
_LINGER = struct.Struct("ii")  # struct linger: enabled, seconds


def _host_of(address: object) -> str:
    """Return a peer's IP address, or "" on a Unix socket. IPv4 on an IPv6 socket is unmapped."""
    host = str(address[0]) if isinstance(address, tuple) else ""
    return host.removeprefix("::ffff:") if "." in host else host


class RequestTimeout(Problem):
    """The client did not send its request in time."""

    def __init__(self, awaited: str) -> None:
        super().__init__(408, "request_timeout", f"{awaited} did not arrive in time")


class State(Enum):
    """Who serves a connection's request, from its first bytes to its response."""

    IDLE = auto()  # there is no request
    IN_CALLBACK = auto()  # the event loop, which may still hand it to the sleeping greenlet
    ON_GREENLET = auto()


IDLE, IN_CALLBACK, ON_GREENLET = State  # A global is faster to look up than a member.


@dataclass(slots=True, eq=False, repr=False)
class Sleeper:
    """Lets the greenlet of a long request wait for an event, or for its client to disconnect."""

    discarded_input: bool = False  # if so, no further request can be parsed
    _waiter: Waiter[bool] | None = None
    _woken: bool = False

    def sleep(self, raw: socket.socket, watcher: Any) -> bool:  # noqa: ANN401 - gevent's I/O watcher
        """Return True after ``wake``, or False at the end of the socket's input."""
        while not self._woken:
            waiter: Waiter[bool] = Waiter()
            self._waiter = waiter
            watcher.start(waiter.switch, True)
            try:
                readable = waiter.get()
            finally:
                watcher.stop()
                self._waiter = None
            if readable:
                try:
                    if not raw.recv(SMALL_BYTES, socket.MSG_DONTWAIT):
                        return False
                except BlockingIOError:
                    continue
                self.discarded_input = True
        self._woken = False
        return True

    def wake(self) -> None:
        """End the current ``sleep``, or the next one."""
        if not self._woken:
            self._woken = True
            if self._waiter is not None:
                get_hub().loop.run_callback(self._waiter.switch, False)


@dataclass(slots=True, eq=False, repr=False)
class Connection:
    """One client connection. It may be ``sending`` a response while its ``state`` is idle."""

    sock: socket.socket
    address: object
    connections: ConnectionContext
    raw: socket.socket = field(init=False)
    is_tls: bool = False
    reservations: Reservations = field(init=False)

    # The client
    host: str = field(init=False)
    user: CertificateUser | None = None
    client: str = field(init=False)  # for which it counts in the limits
    is_identified: bool = False  # whether that is a user
    is_overflow: bool = False  # see ``overflow.py``

    # The current request
    state: State = IDLE
    request_count: int = 0
    is_admitted: bool = False  # the event loop has passed it through admission control
    received_at: float = 0.0  # when its latest bytes were read, on the monotonic clock

    # Its response
    sending: bool = False
    status: int = 0  # of the greenlet's current request; 0 until it has a response
    large_response: Response | None = None  # that a callback left to the greenlet
    trace: Trace | None = None  # of that response's request so far
    _unsent: bytes = b""  # a response waiting for the next flush
    _background_send: gevent.Greenlet[[bytes], bool] | None = None  # sends the rest of it
    _reset_on_close: bool = False  # whether closing sends a TCP reset

    # The deadlines, which ``Connections.sweep`` enforces
    deadline: float = NEVER
    awaited: str = "the request"
    expired: bool = False

    # The greenlet's wait in ``recv_next`` or ``sleep``
    _readable: Any = None
    _handler: Callable[[Connection, bytes], bool] | None = None
    _reader: greenlet | None = None
    sleeper: Sleeper = field(default_factory=Sleeper)

    def __post_init__(self) -> None:
        self.reservations = Reservations(self.connections)
        self.host = _host_of(self.address)
        self.client = client_name(None, self.host)
        # gevent's socket blocks, which the event loop must not; the underlying one does not.
        self.raw = getattr(self.sock, "_sock", self.sock)

    @property
    def connection_id(self) -> int:
        """A number that no other open connection has."""
        return id(self)

    def has_cancelled(self, *, others_wait: bool) -> bool:
        """Return whether the client has closed the connection. This reads nothing from it.

        A reset always counts. The end of the client's stream is less certain (``peer_state.py``),
        so it counts only if other requests wait, and until the response can provoke a reset.
        """
        descriptor = self.sock.fileno()
        if descriptor < 0:
            return True
        if self.sending or not others_wait:
            return is_reset(descriptor)
        return has_given_up(descriptor, monotonic() - self.received_at if self.is_tls else 0.0)

    def start_tls(self, stream: TlsStream) -> None:
        """Send and receive through this TLS stream from now on."""
        self.sock._sock = stream  # type: ignore[attr-defined]  # noqa: SLF001 - gevent waits on it
        self.raw = cast("socket.socket", stream)
        self.is_tls = True

    def close(self) -> None:
        self.flush()
        if self._background_send is not None:
            self._background_send.kill(block=False)
        if self._readable is not None:
            self._readable.stop()
            self._readable.close()
        self.sock.close()

    def recv_next(self, handler: Callable[[Connection, bytes], bool] | None = None) -> bytes:
        """Wait for the next request and return its first bytes.

        This waits before it reads, because a failed read costs a system call and an exception.
        ``handler`` runs on the event loop for each read. If it returns True, it has accepted the
        request and will call ``finish_request``, and this method continues to wait.
        """
        hub, received = get_hub(), None
        if self._readable is None:
            self._readable = hub.loop.io(self.sock.fileno(), _READ)
        if handler is None:
            hub.wait(self._readable)
        else:
            received = self._listen(handler)
        if self._unsent:  # under load, the event loop polls for input before it flushes all output
            self.flush()
        if self._background_send is not None:
            background_send, self._background_send = self._background_send, None
            if not background_send.get():
                raise ConnectionAbortedError("the client did not read its response")
            self.sending = received == b""  # the client may still be reading its last response
        if received is not None:
            return received
        if not self.expired:
            self.received_at = monotonic()
            try:
                return self.raw.recv(RECEIVE_BYTES)
            except BlockingIOError:  # for example, after half a TLS record
                pass
        return self.recv(RECEIVE_BYTES)

    def _listen(self, handler: Callable[[Connection, bytes], bool]) -> bytes | None:
        """Return the first bytes that the handler declines, or None if the caller should read."""
        self._handler, self._reader = handler, getcurrent()
        self._readable.start(self._on_readable)
        try:
            received: bytes | None = get_hub().switch()
            return received
        finally:
            self._readable.stop()
            self._handler = self._reader = None
            if self.state is IN_CALLBACK:
                self.state = ON_GREENLET

    def _on_readable(self) -> None:
        if self.state is IN_CALLBACK:  # respond to the current request first
            self._readable.stop()
            return
        if self._unsent:
            self.flush()
        if self._background_send is not None or self.expired:
            self.resume(None)
            return
        try:
            received = self.raw.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            received = b""  # the client is gone
        if received:
            self.state = IN_CALLBACK
            self.connections.handle_soon(self, received)
        else:
            self.resume(received)

    def handle(self, received: bytes) -> None:
        """Offer bytes to the handler. If it raises, the greenlet serves them and reports errors."""
        try:
            is_accepted = self._handler is not None and self._handler(self, received)
        except Exception:  # noqa: BLE001 - nothing could report it on the event loop
            is_accepted = False
        if is_accepted:
            self.request_count += 1
            if self.state is IN_CALLBACK:  # otherwise it has been refused already
                self.deadline = NEVER
        else:
            self.resume(received)

    def resume(self, received: bytes | None) -> None:
        """From the event loop, give ``recv_next`` these bytes; with None it reads the socket."""
        if self._reader is not None:
            self._reader.switch(received)

    def retry_on_greenlet(self, received: bytes) -> None:
        """From the event loop, hand a request that the handler accepted back to the greenlet."""
        self.request_count -= 1
        self.resume(received)

    def finish_request(self, payload: bytes, *, close: bool) -> None:
        """From the event loop, respond to an accepted request, then listen again or close."""
        if self._reader is None or self.state is not IN_CALLBACK:
            return  # the connection has closed, or its greenlet has taken over
        self.state = IDLE
        self.deadline = self.connections.now + self.connections.limits.idle_timeout
        self.send_soon(payload)
        if close:
            self.sending = True
            self.resume(b"")
        elif not self._readable.active:
            self._readable.start(self._on_readable)

    def sleep(self) -> bool:
        """Sleep until ``wake``, discarding any input. Return False if the client disconnects."""
        hub = get_hub()
        if self._readable is None:
            self._readable = hub.loop.io(self.sock.fileno(), _READ)
        return self.sleeper.sleep(self.raw, self._readable)

    def wake(self) -> None:
        """End the current ``sleep``, or the next one."""
        self.sleeper.wake()

    def set_timeout(self, seconds: float) -> None:
        """Set the deadline to this many seconds from now."""
        self.deadline = self.connections.now + seconds

    def recv(self, size: int) -> bytes:
        """Receive like ``socket.recv``; raises RequestTimeout after the deadline."""
        try:
            with Sending():
                received = self.sock.recv(size)
        except OSError:
            if self.expired:
                raise RequestTimeout(self.awaited) from None
            raise
        if self.expired:
            raise RequestTimeout(self.awaited)
        self.received_at = monotonic()
        return received

    def reserve_body(self, size: int) -> None:
        """Wait for memory for a request body of this size; raises Problem."""
        if size > SMALL_BYTES:
            self.deadline = NEVER
            self.reservations.reserve_body(size)

    def send(self, payload: bytes) -> None:
        """Send a whole response. Raises Problem, with nothing sent, if the budget is exhausted."""
        size = len(payload)
        if size <= SMALL_BYTES:
            self.sending = True
            if (sent := self.send_now(payload)) < size:
                with Sending():
                    self._send(payload[sent:])
            self.deadline = NEVER
            return
        if not self.reservations.response_bytes:
            self.reservations.reserve_response(size)
        try:
            self.set_send_deadline(size)
            unsent = memoryview(payload)
            with Sending():
                while unsent:
                    self.reservations.last_sent_at = self.connections.now
                    unsent = unsent[self.sock.send(unsent) :]
            self.deadline = NEVER
        finally:
            self.reservations.release_response()

    def send_now(self, payload: bytes | memoryview) -> int:
        """Send without blocking and return the number of bytes sent. Never raises."""
        try:
            return self.raw.send(payload, socket.MSG_DONTWAIT)
        except OSError:  # ``sleep`` detects a disconnected client
            return 0

    def send_stream(self, payload: bytes | memoryview) -> None:
        """Send the whole payload, with the long timeout of a watch stream."""
        self.sending = True
        self.deadline = self.connections.now + self.connections.limits.stall_timeout
        self.sock.sendall(payload)
        self.deadline = NEVER

    def send_soon(self, payload: bytes) -> None:
        """Queue a response for the next batched flush. Never blocks or raises.

        Nothing else may be sent until ``recv_next`` has returned.
        """
        self._unsent = payload
        self.connections.flush_soon(self)

    def flush(self) -> None:
        """Send the response that ``send_soon`` queued."""
        payload, self._unsent = self._unsent, b""
        if not payload:
            return
        try:
            sent = self.raw.send(payload, socket.MSG_DONTWAIT)
        except BlockingIOError:
            sent = 0
        except OSError:
            return  # the client is gone, which the next read detects
        if sent < len(payload):
            self._background_send = gevent.spawn(self._send_remainder, payload[sent:])

    @property
    def has_unsent(self) -> bool:
        """Whether part of the response queued by ``send_soon`` is still unsent."""
        return bool(self._unsent) or (
            self._background_send is not None and not self._background_send.dead
        )

    def _send_remainder(self, payload: bytes) -> bool:
        """Send what ``flush`` could not; return whether the client accepted it."""
        try:
            self._send(payload)
        except OSError:
            return False
        self.sending = False
        self.set_timeout(self.connections.limits.idle_timeout)
        return True

    def _send(self, payload: bytes) -> None:
        self.set_send_deadline(len(payload))
        sent = self.sock.send(payload)
        if sent < len(payload):
            self.sock.sendall(memoryview(payload)[sent:])
        self.deadline = NEVER

    def set_send_deadline(self, size: int) -> None:
        """Set the deadline for sending this many bytes."""
        limits = self.connections.limits
        self.sending = True
        self.deadline = self.connections.now + limits.send_timeout
        if size > SMALL_BYTES:
            self.deadline += size / limits.min_bytes_per_second

    def set_reset_on_close(self, enabled: bool) -> None:  # noqa: FBT001 - a setter
        """Set whether closing the connection, for any reason, sends a TCP reset."""
        self._reset_on_close = enabled
        with contextlib.suppress(OSError):
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER.pack(enabled, 0))

    def expire(self) -> None:
        """Interrupt the current wait. After an interrupted read, one last response may be sent."""
        how = socket.SHUT_RDWR if self.expired or self.sending else socket.SHUT_RD
        self.expired = True
        self.set_timeout(LINGER_SECONDS)
        with contextlib.suppress(OSError):
            if self._reset_on_close:
                self.sock.close()  # shutdown would look like a normal end
            else:
                self.sock.shutdown(how)

    def is_idle_for(self, seconds: float) -> bool:
        """Return whether there has been no request or response for this many seconds."""
        idle_timeout = self.connections.limits.idle_timeout
        return (
            self.state is IDLE
            and not self.sending
            and self.deadline - self.connections.now <= idle_timeout - seconds
        )

    def linger(self) -> None:
        """Let the client read its response; closing with unread input would reset the connection.

        RFC 9112 §9.6: close the sending half, read for a while, then close.
        """
        self.state, self.sending = IDLE, False
        if self.is_overflow:  # its file descriptor is needed now
            return
        until = self.connections.now + LINGER_SECONDS
        self.deadline = until
        with contextlib.suppress(OSError):
            self.sock.shutdown(socket.SHUT_WR)
            while self.connections.now < until:
                if not self.sock.recv(SMALL_BYTES):
                    if not self.expired:
                        return
                    # After SHUT_RD the client's close is not visible, so poll.
                    gevent.sleep(SWEEP_SECONDS)
                # Yield, or a client that keeps sending would starve even the sweeper.
                gevent.sleep(LINGER_PAUSE_SECONDS)
