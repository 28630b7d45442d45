"""Connections and their deadlines.

A timer per request would cost more than the request. So a connection carries one deadline, moved
by plain assignment, and one greenlet looks at all of them every :data:`SWEEP_SECONDS`.

The clock behind it advances by at most two sweeps at a time: what passed while this process was
paused is not held against its clients, who could not have been heard.

Small answers are sent together, at the end of a turn of the hub. To wake whoever they are for costs
more than all else about sending, and a client that was woken for the first is awake for the next.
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
ENDED_A_TURN = 16  # connections whose time is up; others are heard in between
SMALL_BYTES = 64 << 10  # Bodies and responses up to this size need no reservation.
_MOST_TOGETHER = 16  # answers: then their clients are busy while the next ones are made
_READ = 1  # of the loop's events
_PEER_CLOSED = getattr(select, "POLLRDHUP", 0)  # Only Linux has it.
_LINGER = struct.Struct("ii")  # struct linger: whether, and for how many seconds
_CROWDED_SHARE = 0.75  # of all places: who asks nothing then has to dial again soon


place: ContextVar[str] = ContextVar("place", default="")
"""Where who asks now is: the address that its connection comes from."""


class TooSlow(Problem):
    """The client did not send what it owes in time."""

    def __init__(self, what: str) -> None:
        super().__init__(408, "request_timeout", f"{what} did not arrive in time")


class Connections:
    """All open connections, and the clock that their deadlines are read on."""

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.now = 0.0
        self._looked = time.monotonic()  # at the system's clock
        self.bodies = Capacity(limits.max_bodies_bytes, lambda: self.now)
        self.answers = Capacity(limits.max_answers_bytes, lambda: self.now)
        self._open: set[Connection] = set()
        self._unflushed: list[Speaker] = []  # those whose answers are not sent yet

    def __len__(self) -> int:
        return len(self._open)

    def add(self, connection: Connection) -> None:
        self._open.add(connection)

    def discard(self, connection: Connection) -> None:
        self._open.discard(connection)
        connection.let_go()
        connection.release_response()

    def flush_soon(self, connection: Speaker) -> None:
        """Send this connection's answer at the end of the hub's turn, together with others.

        Of a client that waited alone it is sent at once.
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
        """Tell whether a request, or its answer, is under way on any of them."""
        return any(connection.serving or connection.is_late for connection in self._open)

    def sweep(self, elapsed_seconds: float) -> None:
        """Let time pass, and end the waits whose time is up."""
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
        """End these waits, a few at a time: who came with thousands ends with thousands."""
        deadlines = [each.deadline for each in due]
        for number, (connection, deadline) in enumerate(zip(due, deadlines, strict=True), 1):
            if connection.deadline == deadline:  # else it has gone on meanwhile
                connection.expire()
            if number % ENDED_A_TURN == 0:
                give_way()
                self._pass(self._since_looked())  # or the next thousands would be given more

    def _pass(self, elapsed_seconds: float) -> None:
        self.now += min(elapsed_seconds, 2 * SWEEP_SECONDS)

    def _since_looked(self) -> float:
        """Look at the system's clock; gives the seconds since the last look."""
        looked, self._looked = self._looked, time.monotonic()
        return self._looked - looked

    def sweep_for_ever(self) -> None:
        """Sweep, on the greenlet that this is called on."""
        self._since_looked()
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self.sweep(self._since_looked())


class Connection:
    """One client's connection. ``serving``: a request has begun and is not yet answered."""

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
        self.user = ""  # whom the client's certificate names
        self.connections = connections
        self.awaited = "the request"
        self.deadline = NEVER
        self.expired = False
        self.serving = False
        self.sending = False
        self.held_bytes = 0  # of a body
        self.reserved_bytes = 0  # for a large response
        self.last_sent_at = NEVER  # when the client last took a part of a large response
        self.served = self.served_before = 0  # the latter: when somebody last looked
        self.is_encrypted = False
        self.is_taken = False  # what was asked is dealt with while the greenlet sleeps
        self._take: Callable[[Connection, bytes], bool] | None = None
        self._listener: greenlet | None = None
        self._readable: Any = None
        # gevent's socket would wait, which the hub cannot; below it is one that says so.
        self.raw: socket.socket = getattr(sock, "_sock", sock)
        self._unsent = b""  # an answer that is about to be sent with others
        self._late: gevent.Greenlet[[bytes], bool] | None = None  # sends one that did not fit
        self._resets = False  # any end is a reset
        self._sleeper: Waiter[bool] | None = None
        self._roused = False

    @property
    def host(self) -> str:
        """Where the client is."""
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
        """Go on over this, which goes over the same connection."""
        self.sock._sock = stream  # type: ignore[attr-defined]  # noqa: SLF001 - what gevent waits for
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
        """Receive what the client says next, which it most likely has not said yet.

        To try first, as a socket does, costs a system call and an exception for nothing. ``take``
        may deal with what was heard, on the hub, and see to its answer (``answer_taken``): then
        this goes on to wait.
        """
        hub, heard = get_hub(), None
        if self._readable is None:
            self._readable = hub.loop.io(self.sock.fileno(), _READ)
        if take is None:
            hub.wait(self._readable)
        else:
            heard = self._listen(take)
        if self._unsent:  # with much to do, the hub looks for news before it has sent all answers
            self.flush()
        if self._late is not None:
            late, self._late = self._late, None
            if not late.get():
                raise ConnectionAbortedError("the client did not take its answer")
            self.sending = heard == b""  # it was the last one, which the client may still read
        if heard is not None:
            return heard
        if not self.expired:
            try:
                return self.raw.recv(RECEIVE_BYTES)
            except BlockingIOError:  # half a record, say
                pass
        return self.recv(RECEIVE_BYTES)

    def _listen(self, take: Callable[[Connection, bytes], bool]) -> bytes | None:
        """Wait for what is not taken; None: there is something to receive."""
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
        if self.is_taken:  # it gets its answer first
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
        """Whether somebody deals with this here; if that fails, the greenlet finds out why."""
        try:
            return self._take is not None and self._take(self, heard)
        except Exception:  # noqa: BLE001 - on the hub nobody would hear of it
            return False

    def go_on(self, heard: bytes | None) -> None:
        """End a wait of ``recv_next``, on the hub: with this, or (None) with what there is."""
        if self._listener is not None:
            self._listener.switch(heard)

    def answer_taken(self, payload: bytes, *, close: bool) -> None:
        """Send what was taken its answer, on the hub, and listen again, or end the connection."""
        if self._listener is None or not self.is_taken:
            return  # it has ended, or gone on
        self.is_taken = self.serving = False
        self.deadline = self.connections.now + self.connections.limits.idle_timeout
        self.send_soon(payload)
        if close:
            self.sending = True
            self.go_on(b"")
        elif not self._readable.active:
            self._readable.start(self._on_readable)

    def rest(self) -> bool:
        """Sleep until ``rouse``; False if the client has hung up. What it says is passed over."""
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
        """End the sleep, or the next one."""
        if not self._roused:
            self._roused = True
            if self._sleeper is not None:
                get_hub().loop.run_callback(self._sleeper.switch, False)

    def allow(self, seconds: float) -> None:
        """Give whatever is waited for next this long from now."""
        self.deadline = self.connections.now + seconds

    def recv(self, size: int) -> bytes:
        """Receive, as a socket does; raises TooSlow once the deadline has passed."""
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
        """Wait until a body of this size may be taken in; raises a Problem."""
        if size > SMALL_BYTES:
            self.deadline = NEVER
            self.connections.bodies.take(size, self.connections.limits.request_timeout)
            self.held_bytes = size

    def let_go(self) -> None:
        """Say that the body has been dealt with."""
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
        """Send all of it; raises a Problem, with nothing sent, if too many large ones are."""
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
        """Send what the client takes at once; give how much that was. Never waits, nor raises."""
        try:
            return self.raw.send(payload, socket.MSG_DONTWAIT)
        except OSError:  # whoever rests finds out if the client is gone
            return 0

    def send_patiently(self, payload: bytes | memoryview) -> None:
        """Send all of it to a client that may take its time."""
        self.sending = True
        self.deadline = self.connections.now + self.connections.limits.stall_timeout
        self.sock.sendall(payload)
        self.deadline = NEVER

    def send_soon(self, payload: bytes) -> None:
        """Send all of it, together with what others are sent; never raises, and does not wait.

        Nothing may be sent after it before ``recv_next`` has returned.
        """
        self._unsent = payload
        self.connections.flush_soon(self)

    def flush(self) -> None:
        """Send what ``send_soon`` was given."""
        payload, self._unsent = self._unsent, b""
        if not payload:
            return
        try:
            sent = self.raw.send(payload, socket.MSG_DONTWAIT)
        except BlockingIOError:
            sent = 0
        except OSError:
            return  # the client is gone, as whoever reads from it will notice
        if sent < len(payload):
            self._late = gevent.spawn(self._send_late, payload[sent:])

    @property
    def is_late(self) -> bool:
        """Whether some of what ``send_soon`` was given is not sent yet."""
        return bool(self._unsent) or (self._late is not None and not self._late.dead)

    def _send_late(self, payload: bytes) -> bool:
        """Do what ``flush`` could not; whether the client took it."""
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
        """Give the client the time it may take to receive this many bytes."""
        limits = self.connections.limits
        self.sending = True
        self.deadline = self.connections.now + limits.send_timeout
        if size > SMALL_BYTES:
            self.deadline += size / limits.min_bytes_per_second

    def end_by_reset(self, resets: bool) -> None:  # noqa: FBT001 - one fact
        """Whether the other side shall see a reset if the connection ends now, whoever ends it."""
        self._resets = resets
        with contextlib.suppress(OSError):
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER.pack(resets, 0))

    def expire(self) -> None:
        """End the wait that is under way. A read may be followed by one last answer."""
        how = socket.SHUT_RDWR if self.expired or self.sending else socket.SHUT_RD
        self.expired = True
        self.allow(LINGER_SECONDS)
        with contextlib.suppress(OSError):
            if self._resets:
                self.sock.close()  # to shut it down would be an ordinary end
            else:
                self.sock.shutdown(how)

    def is_idle_since(self, seconds: float) -> bool:
        """Whether nothing has been asked or answered for so long."""
        idle_timeout = self.connections.limits.idle_timeout
        return (
            not (self.serving or self.sending)
            and self.deadline - self.connections.now <= idle_timeout - seconds
        )

    def linger(self) -> None:
        """Let the client read its answer: closing on unread bytes would reset the connection.

        RFC 9112 §9.6: close the sending half, read on for a while, then close.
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
                    # The receiving half was shut, so the end does not show: look now and then.
                    gevent.sleep(SWEEP_SECONDS)
                # Who sends and sends would never let anybody else have a turn, not even the clock.
                gevent.sleep(LINGER_PAUSE_SECONDS)
