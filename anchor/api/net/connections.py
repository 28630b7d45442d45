"""Client connections and their deadlines.

A timer per request would cost more than the request itself. Each connection therefore has one
deadline, set by plain assignment, and one greenlet checks all deadlines every
:data:`SWEEP_SECONDS`.

The clock for deadlines advances by at most two sweep intervals at a time, so that time during which
this process was paused does not count against its clients.

Small responses are flushed together at the end of a loop iteration. Waking the client is the most
expensive part of a send, and a client woken by the first response is still awake for the next.
"""

from __future__ import annotations

import contextlib
import math
import select
import socket
import struct
import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, cast

import gevent
from gevent import get_hub, getcurrent
from gevent.hub import Waiter
from gevent.monkey import get_original

from anchor.api.http.responses import Problem
from anchor.api.net.body_budget import Capacity
from anchor.system import aligned_timers, direct_switch
from anchor.system.yielding import give_way

if TYPE_CHECKING:
    from collections.abc import Callable

    from greenlet import greenlet

    from anchor.api.limits import Limits
    from anchor.etcd.grpc.socket_protocol import Speaker
    from anchor.security.tls import TlsStream

RECEIVE_BYTES = 64 << 10
SWEEP_SECONDS = 0.2
LINGER_SECONDS = 2.0
LINGER_PAUSE_SECONDS = 0.005
# A client that reads nothing for this long loses its large response to others.
STALLED_SECONDS = 3.0
NEVER = math.inf
ENDED_A_TURN = 16  # expired connections closed before yielding to other requests
SMALL_BYTES = 64 << 10  # Bodies and responses up to this size need no reservation.
_MOST_TOGETHER = 16  # responses; clients process these while the next ones are built
_READ = 1  # the event loop's flag for "readable"
_PEER_CLOSED = getattr(select, "POLLRDHUP", 0)  # Only Linux has it.
_LINGER = struct.Struct("ii")  # struct linger: enabled, seconds
_CROWDED_SHARE = 0.75  # of max_connections; above it, idle connections are closed sooner


place: ContextVar[str] = ContextVar("place", default="")
"""The IP address of the client whose request is being served."""


class TooSlow(Problem):
    """The client did not send its request in time."""

    def __init__(self, what: str) -> None:
        super().__init__(408, "request_timeout", f"{what} did not arrive in time")


class Connections:
    """All open connections, and the clock that their deadlines refer to."""

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.now = 0.0
        self._looked = time.monotonic()
        self.bodies = Capacity(limits.max_bodies_bytes, lambda: self.now)
        self.answers = Capacity(limits.max_answers_bytes, lambda: self.now)
        self._open: set[Connection] = set()
        self._unflushed: list[Speaker] = []  # connections with a buffered response

    def __len__(self) -> int:
        return len(self._open)

    def add(self, connection: Connection) -> None:
        self._open.add(connection)

    def discard(self, connection: Connection) -> None:
        self._open.discard(connection)
        connection.let_go()
        connection.release_response()

    def flush_soon(self, connection: Speaker) -> None:
        """Flush a connection at the end of this loop iteration, together with others.

        If the client was the only one waiting, its response is sent immediately.
        """
        if direct_switch.is_called_for():
            connection.flush()
            return
        if not self._unflushed:
            get_hub().loop.run_callback(self._flush)
        self._unflushed.append(connection)
        if len(self._unflushed) >= _MOST_TOGETHER:
            self._flush()

    def _flush(self) -> None:
        unflushed, self._unflushed = self._unflushed, []
        for connection in unflushed:
            connection.flush()

    def any_serving(self) -> bool:
        """Return whether any connection has a request or response in progress."""
        return any(connection.serving or connection.is_late for connection in self._open)

    def sweep(self, elapsed_seconds: float) -> None:
        """Advance the clock, and expire overdue connections and budget waiters."""
        self._pass(elapsed_seconds)
        self._expire([each for each in self._open if each.deadline <= self.now])
        if len(self) > _CROWDED_SHARE * self.limits.max_connections:
            seconds = self.limits.crowded_idle_timeout
            self._expire([each for each in self._open if each.is_idle_since(seconds)])
        self.bodies.expire()
        if self.answers.is_contended:
            stalled = self.now - STALLED_SECONDS
            self._expire([each for each in self._open if each.last_sent_at <= stalled])
            self.answers.expire()

    def _expire(self, due: list[Connection]) -> None:
        """Expire connections in small batches, because thousands may time out together."""
        deadlines = [each.deadline for each in due]
        for number, (connection, deadline) in enumerate(zip(due, deadlines, strict=True), 1):
            if connection.deadline == deadline:  # otherwise it made progress while we yielded
                connection.expire()
            if number % ENDED_A_TURN == 0:
                give_way()
                self._pass(self._since_looked())  # or later deadlines would be extended

    def _pass(self, elapsed_seconds: float) -> None:
        self.now += min(elapsed_seconds, 2 * SWEEP_SECONDS)

    def _since_looked(self) -> float:
        """Return the real seconds since the previous call."""
        looked, self._looked = self._looked, time.monotonic()
        return self._looked - looked

    def sweep_for_ever(self) -> None:
        """Sweep forever on the calling greenlet."""
        self._since_looked()
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self.sweep(self._since_looked())


class Connection:
    """One client connection. ``serving`` is True from the start of a request to its response."""

    __slots__ = (
        "_late",
        "_listener",
        "_readable",
        "_resets",
        "_roused",
        "_sleeper",
        "_take",
        "_unsent",
        "address",
        "awaited",
        "connections",
        "deadline",
        "expired",
        "held_bytes",
        "is_encrypted",
        "is_taken",
        "last_sent_at",
        "raw",
        "reserved_bytes",
        "sending",
        "served",
        "served_before",
        "serving",
        "sock",
        "user",
    )

    def __init__(self, sock: socket.socket, address: object, connections: Connections) -> None:
        self.sock = sock
        self.address = address
        self.user = ""  # the user named in the client certificate
        self.connections = connections
        self.awaited = "the request"
        self.deadline = NEVER
        self.expired = False
        self.serving = False
        self.sending = False
        self.held_bytes = 0  # reserved for a large request body
        self.reserved_bytes = 0  # reserved for a large response
        self.last_sent_at = NEVER  # when the client last accepted part of a large response
        self.served = self.served_before = 0  # request count: now, and at the last sweep
        self.is_encrypted = False
        self.is_taken = False  # a callback is serving the request while the greenlet sleeps
        self._take: Callable[[Connection, bytes], bool] | None = None
        self._listener: greenlet | None = None
        self._readable: Any = None
        # gevent's socket blocks, which the hub must not; the underlying one is non-blocking.
        self.raw: socket.socket = getattr(sock, "_sock", sock)
        self._unsent = b""  # a response waiting for the next flush
        self._late: gevent.Greenlet[[bytes], bool] | None = None  # sends the rest of it
        self._resets = False  # whether closing sends a TCP reset
        self._sleeper: Waiter[bool] | None = None
        self._roused = False

    @property
    def host(self) -> str:
        """The client's IP address, or "" on a Unix socket."""
        return str(self.address[0]) if isinstance(self.address, tuple) else ""

    @property
    def connection_id(self) -> int:
        """A number that no other open connection has."""
        return id(self)

    def has_cancelled(self, *, others_wait: bool) -> bool:
        """Return whether the client has closed the connection. This reads nothing from it.

        A client that has closed only its sending half looks the same and may still want the
        response, so the end of its stream counts only if other requests wait. A reset always does.
        """
        if self.sock.fileno() < 0:
            return True
        poll = get_original("select", "poll")()
        poll.register(self.sock.fileno(), _PEER_CLOSED if others_wait else 0)
        return bool(poll.poll(0))

    def encrypt(self, stream: TlsStream) -> None:
        """Send and receive through this TLS stream from now on."""
        self.sock._sock = stream  # type: ignore[attr-defined]  # noqa: SLF001 - gevent waits on it
        self.raw = cast("socket.socket", stream)
        self.is_encrypted = True

    def close(self) -> None:
        self.flush()
        if self._late is not None:
            self._late.kill(block=False)
        if self._readable is not None:
            self._readable.stop()
            self._readable.close()
        self.sock.close()

    def recv_next(self, take: Callable[[Connection, bytes], bool] | None = None) -> bytes:
        """Wait for the next request and return its first bytes.

        This waits before it reads, because a failed read costs a system call and an exception.
        ``handler`` runs on the hub for each read. If it returns True, it has accepted the request
        and will call ``finish_request``, and this method continues to wait.
        """
        hub, heard = get_hub(), None
        if self._readable is None:
            self._readable = hub.loop.io(self.sock.fileno(), _READ)
        if take is None:
            hub.wait(self._readable)
        else:
            heard = self._listen(take)
        if self._unsent:  # under load, the hub polls for input before it has flushed everything
            self.flush()
        if self._late is not None:
            late, self._late = self._late, None
            if not late.get():
                raise ConnectionAbortedError("the client did not read its response")
            self.sending = heard == b""  # that was the last response; the client may still read it
        if heard is not None:
            return heard
        if not self.expired:
            try:
                return self.raw.recv(RECEIVE_BYTES)
            except BlockingIOError:  # for example, after half a TLS record
                pass
        return self.recv(RECEIVE_BYTES)

    def _listen(self, take: Callable[[Connection, bytes], bool]) -> bytes | None:
        """Return the first bytes that the handler declines, or None if the caller should read."""
        self._take, self._listener = take, getcurrent()
        self._readable.start(self._on_readable)
        try:
            heard: bytes | None = get_hub().switch()
            return heard
        finally:
            self._readable.stop()
            self._take = self._listener = None
            self.is_taken = False

    def _on_readable(self) -> None:
        if self.is_taken:  # respond to the current request first
            self._readable.stop()
            return
        if self._unsent:
            self.flush()
        if self._late is not None or self.expired:
            self.go_on(None)
            return
        try:
            heard = self.raw.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            heard = b""  # the client is gone
        if heard and self._is_taken(heard):
            self.is_taken = self.serving = True
            self.served += 1
            self.deadline = NEVER
        else:
            self.go_on(heard)

    def _is_taken(self, heard: bytes) -> bool:
        """Offer bytes to the handler. If it raises, the greenlet serves them and reports errors."""
        try:
            return self._take is not None and self._take(self, heard)
        except Exception:  # noqa: BLE001 - nothing could report it on the hub
            return False

    def go_on(self, heard: bytes | None) -> None:
        """From the hub, make ``recv_next`` return these bytes, or read the socket if None."""
        if self._listener is not None:
            self._listener.switch(heard)

    def answer_taken(self, payload: bytes, *, close: bool) -> None:
        """From the hub, send the response to an accepted request, then listen again or close."""
        if self._listener is None or not self.is_taken:
            return  # the connection has closed, or its greenlet has taken over
        self.is_taken = self.serving = False
        self.deadline = self.connections.now + self.connections.limits.idle_timeout
        self.send_soon(payload)
        if close:
            self.sending = True
            self.go_on(b"")
        elif not self._readable.active:
            self._readable.start(self._on_readable)

    def rest(self) -> bool:
        """Sleep until ``wake``, discarding any input. Return False if the client disconnects."""
        hub = get_hub()
        if self._readable is None:
            self._readable = hub.loop.io(self.sock.fileno(), _READ)
        while not self._roused:
            sleeper: Waiter[bool] = Waiter()
            self._sleeper = sleeper
            self._readable.start(sleeper.switch, True)
            try:
                said = sleeper.get()
            finally:
                self._readable.stop()
                self._sleeper = None
            if said:
                try:
                    if not self.raw.recv(SMALL_BYTES, socket.MSG_DONTWAIT):
                        return False
                except BlockingIOError:
                    continue
        self._roused = False
        return True

    def rouse(self) -> None:
        """End the current ``sleep``, or the next one."""
        if not self._roused:
            self._roused = True
            if self._sleeper is not None:
                get_hub().loop.run_callback(self._sleeper.switch, False)

    def allow(self, seconds: float) -> None:
        """Set the deadline to this many seconds from now."""
        self.deadline = self.connections.now + seconds

    def recv(self, size: int) -> bytes:
        """Receive like ``socket.recv``; raises RequestTimeout after the deadline."""
        try:
            received = self.sock.recv(size)
        except OSError:
            if self.expired:
                raise TooSlow(self.awaited) from None
            raise
        if self.expired:
            raise TooSlow(self.awaited)
        return received

    def hold(self, size: int) -> None:
        """Wait for memory for a request body of this size; raises Problem."""
        if size > SMALL_BYTES:
            self.deadline = NEVER
            self.connections.bodies.take(size, self.connections.limits.request_timeout)
            self.held_bytes = size

    def let_go(self) -> None:
        """Release the memory reserved for the request body."""
        if self.held_bytes:
            self.connections.bodies.give_back(self.held_bytes)
            self.held_bytes = 0

    def reserve_response(self, size: int, *, wait: bool = False) -> None:
        """Reserve memory for the large response that is sent next; raises a Problem."""
        timeout_seconds = self.connections.limits.send_timeout if wait else 0.0
        self.connections.answers.take(size, timeout_seconds)
        self.reserved_bytes = size

    def release_response(self) -> None:
        """Return what ``reserve_response`` reserved, if anything."""
        size, self.reserved_bytes, self.last_sent_at = self.reserved_bytes, 0, NEVER
        if size:
            self.connections.answers.give_back(size)

    def send(self, payload: bytes) -> None:
        """Send a whole response. Raises Problem, with nothing sent, if the budget is exhausted."""
        size = len(payload)
        if size <= SMALL_BYTES:
            self._send(payload)
            return
        if not self.reserved_bytes:
            self.reserve_response(size)
        try:
            self.allow_to_send(size)
            unsent = memoryview(payload)
            while unsent:
                self.last_sent_at = self.connections.now
                unsent = unsent[self.sock.send(unsent) :]
            self.deadline = NEVER
        finally:
            self.release_response()

    def send_now(self, payload: bytes | memoryview) -> int:
        """Send without blocking and return the number of bytes sent. Never raises."""
        try:
            return self.raw.send(payload, socket.MSG_DONTWAIT)
        except OSError:  # ``sleep`` detects a disconnected client
            return 0

    def send_patiently(self, payload: bytes | memoryview) -> None:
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
            self._late = gevent.spawn(self._send_late, payload[sent:])

    @property
    def is_late(self) -> bool:
        """Whether part of the response queued by ``send_soon`` is still unsent."""
        return bool(self._unsent) or (self._late is not None and not self._late.dead)

    def _send_late(self, payload: bytes) -> bool:
        """Send what ``flush`` could not; return whether the client accepted it."""
        try:
            self._send(payload)
        except OSError:
            return False
        self.sending = False
        self.allow(self.connections.limits.idle_timeout)
        return True

    def _send(self, payload: bytes) -> None:
        self.allow_to_send(len(payload))
        sent = self.sock.send(payload)
        if sent < len(payload):
            self.sock.sendall(memoryview(payload)[sent:])
        self.deadline = NEVER

    def allow_to_send(self, size: int) -> None:
        """Set the deadline for sending this many bytes."""
        limits = self.connections.limits
        self.sending = True
        self.deadline = self.connections.now + limits.send_timeout
        if size > SMALL_BYTES:
            self.deadline += size / limits.min_bytes_per_second

    def end_by_reset(self, resets: bool) -> None:  # noqa: FBT001 - a setter
        """Set whether closing the connection, for any reason, sends a TCP reset."""
        self._resets = resets
        with contextlib.suppress(OSError):
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER.pack(resets, 0))

    def expire(self) -> None:
        """Interrupt the current wait. After an interrupted read, one last response may be sent."""
        how = socket.SHUT_RDWR if self.expired or self.sending else socket.SHUT_RD
        self.expired = True
        self.allow(LINGER_SECONDS)
        with contextlib.suppress(OSError):
            if self._resets:
                self.sock.close()  # shutdown would look like a normal end
            else:
                self.sock.shutdown(how)

    def is_idle_since(self, seconds: float) -> bool:
        """Return whether there has been no request or response for this many seconds."""
        idle_timeout = self.connections.limits.idle_timeout
        return (
            not (self.serving or self.sending)
            and self.deadline - self.connections.now <= idle_timeout - seconds
        )

    def linger(self) -> None:
        """Let the client read its response; closing with unread input would reset the connection.

        RFC 9112 §9.6: close the sending half, read for a while, then close.
        """
        self.serving = self.sending = False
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
