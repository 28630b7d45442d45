"""Runs TLS handshakes, as a server or as a client.

A handshake takes 0.5 ms of CPU time or more. It runs in a small pool of native threads, so that
established connections do not wait for it. The caller's greenlet does the socket I/O and enforces
the timeout: shutting down the socket or killing the greenlet frees the handshake's slot. Peers
have their own slots, so that thousands of reconnecting clients cannot keep the members apart.

On an idle node, switching threads costs more than the computation. If no other handshake is
queued and the server's key is fast, the ClientHello is therefore processed inline.
"""

from __future__ import annotations

import re
import ssl
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING

from gevent import get_hub
from gevent.hub import Waiter
from gevent.lock import Semaphore
from gevent.monkey import get_original

from anchor.event_loop import permanent
from anchor.security.tls import (
    RECORD_BYTES,
    TlsStream,
)

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Mapping
    from queue import SimpleQueue

if TYPE_CHECKING:
    _Outcome = tuple[bytes, bool | OSError]  # the bytes to send, and whether it is complete

HANDSHAKE_PREFIX = b"\x16"
"""The first byte of a TLS handshake (RFC 8446 §5.1). No HTTP request starts with it."""
HANDSHAKE_TIMEOUT_SECONDS = 5.0
"""The time limit for a handshake."""
_THREADS = 2
_MAX_QUEUED = 32
_MIN_CERTIFICATE_BYTES = 400  # the smallest possible certificate plus its proof of possession
# RFC 8446 §5.1 and §4: a record that starts a ClientHello. A retried one may follow a dummy
# change_cipher_spec record (appendix D.4).
_HELLO = re.compile(rb"(?:\x14..\x00\x01\x01)?\x16....\x01", re.DOTALL)


class _HandshakePool:
    """The threads that compute handshake steps. Created on first use, so never before a fork.

    The threads take work directly from a queue, because on a busy machine waking a thread for each
    step would take longer than the step.
    """

    def __init__(self) -> None:
        self.client_slots, self.peer_slots = Semaphore(_MAX_QUEUED), Semaphore(_MAX_QUEUED)
        self._pending: SimpleQueue[tuple[TlsHandshake, bytes, Waiter[_Outcome]]]
        self._pending = get_original("queue", "SimpleQueue")()
        self._done: deque[tuple[Waiter[_Outcome], _Outcome]] = deque()
        self._wakeup = get_hub().loop.async_()
        self._wakeup.start(self._wake_waiters)
        for _ in range(_THREADS):
            permanent.start_thread(self._work)
        self._next_inline_at = 0.0

    def try_inline(
        self, handshake: TlsHandshake, received: bytes, *, has_fast_key: bool
    ) -> _Outcome | None:
        """Run a step on the event loop if that barely delays other requests; otherwise return None.

        After an inline ClientHello, none is run inline for as long as it took, so that other
        requests get at least half of the event loop's time.
        """
        if handshake.is_nearly_done(received):
            return handshake.step(received)
        has_queue = self.client_slots.counter < _MAX_QUEUED
        if not has_fast_key or not _HELLO.match(received) or has_queue:
            return None
        started_at = time.perf_counter()
        if started_at < self._next_inline_at:
            return None
        outcome = handshake.step(received)
        finished_at = time.perf_counter()
        self._next_inline_at = finished_at + (finished_at - started_at)
        return outcome

    def step(self, handshake: TlsHandshake, received: bytes) -> _Outcome:
        """Run a step in a thread and wait for its result."""
        waiter: Waiter[_Outcome] = Waiter()
        self._pending.put((handshake, received, waiter))
        return waiter.get()

    def _work(self) -> None:
        while True:
            handshake, received, waiter = self._pending.get()
            try:
                outcome = handshake.step(received)
            except Exception as error:  # noqa: BLE001 - the thread must survive, or later handshakes would hang
                outcome = b"", OSError(f"the handshake failed: {error!r}")
            self._done.append((waiter, outcome))
            self._wakeup.send()

    def _wake_waiters(self) -> None:
        """Wake the greenlets whose steps have finished. Runs on the event loop."""
        while self._done:
            waiter, outcome = self._done.popleft()
            waiter.switch(outcome)


_pools: list[_HandshakePool] = []


def has_handshake_backlog() -> bool:
    """Return whether a further client's handshake would have to wait for a slot."""
    return any(pool.client_slots.locked() for pool in _pools)


class TlsHandshake:
    """One side of a handshake. When complete, ``certificate`` is the peer's verified one."""

    __slots__ = ("_context", "_incoming", "_is_server", "_outgoing", "_session", "certificate")

    def __init__(self, context: ssl.SSLContext, *, is_server: bool) -> None:
        self.certificate: Mapping[str, object] = {}
        self._context = context
        self._is_server = is_server
        self._session: ssl.SSLObject | None = None

    @property
    def session(self) -> ssl.SSLObject:
        """The TLS session, which exists after the first step."""
        assert self._session is not None  # noqa: S101 - narrows the type
        return self._session

    def is_nearly_done(self, received: bytes) -> bool:
        """Return whether only a cheap last step is left, with no client certificate to verify."""
        return (
            self._is_server and self._session is not None and len(received) < _MIN_CERTIFICATE_BYTES
        )

    def step(self, received: bytes) -> _Outcome:
        """Process received bytes; return the bytes to send, and whether the handshake is complete.

        This is slow, so it usually runs in a thread. A failure is returned in place of the flag.
        """
        if self._session is None:
            self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._session = self._context.wrap_bio(self._incoming, self._outgoing, self._is_server)
        self._incoming.write(received)
        outcome: bool | OSError = False
        try:
            self._session.do_handshake()
            certificate = self._session.getpeercert()
            # A resumed TLS 1.2 session does not present its certificate again.
            if certificate and not (self._session.session_reused and _has_expired(certificate)):
                self.certificate = certificate
            outcome = True
        except ssl.SSLWantReadError:
            pass
        except OSError as error:  # returned, because an exception in a thread would be printed
            outcome = error
        return self._outgoing.read(), outcome

    def into_stream(self, sock: socket.socket) -> tuple[TlsStream, bytes]:
        """Return a stream over this non-blocking socket, and any data that has already arrived."""
        stream = TlsStream(sock, self.session, self._incoming, self._outgoing)
        return stream, stream.read_buffered() if self._incoming.pending else b""


def _has_expired(certificate: Mapping[str, object]) -> bool:
    not_after = certificate.get("notAfter")
    return not_after is not None and ssl.cert_time_to_seconds(str(not_after)) <= time.time()


def run_handshake(  # noqa: PLR0913 - the two ports differ in the last three
    sock: socket.socket,
    context: ssl.SSLContext,
    received: bytes = b"",
    is_cancelled: Callable[[], bool] = lambda: False,
    *,
    has_fast_key: bool = False,
    is_peer: bool = False,
) -> TlsHandshake:
    """Run a handshake: as the server if bytes were already ``received``, else as the client.

    ``sock`` is a gevent socket. ``has_fast_key`` means that signing with the context's key takes
    far less than a millisecond. Raises OSError.
    """
    if not _pools:
        _pools.append(_HandshakePool())
    pool = _pools[0]
    handshake = TlsHandshake(context, is_server=bool(received))
    while True:
        inline_result = pool.try_inline(handshake, received, has_fast_key=has_fast_key)
        if inline_result is None:
            # Thousands may arrive in one loop iteration; they do no work until they have a slot.
            with pool.peer_slots if is_peer else pool.client_slots:
                if is_cancelled():
                    raise TimeoutError
                outgoing, outcome = pool.step(handshake, received)
        else:
            outgoing, outcome = inline_result
        if isinstance(outcome, OSError):
            with suppress(OSError):  # send the alert, if the peer is still there
                sock.sendall(outgoing)
            raise outcome
        if outgoing:
            sent = sock.send(outgoing)  # usually everything, and cheaper than ``sendall``
            if sent < len(outgoing):
                sock.sendall(outgoing[sent:])
        if outcome:
            return handshake
        received = sock.recv(RECORD_BYTES)
        if not received:
            raise ConnectionResetError("the peer closed the connection during the handshake")
