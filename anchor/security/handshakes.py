"""Runs TLS handshakes, as a server or as a client.

A handshake takes 0.5 ms of CPU time or more. It runs in a small pool of native threads, so that
established connections do not wait for it. The caller's greenlet does the socket I/O and enforces
the timeout: shutting down the socket or killing the greenlet frees the handshake's slot.

On an idle node, switching threads costs more than the computation. If no other handshake is queued
and the server's key is fast, the ClientHello is therefore processed inline.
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

from anchor.security.names import uris_in
from anchor.security.tls import RECORD_BYTES, TlsStream

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Mapping
    from queue import SimpleQueue

    _Outcome = tuple[bytes, bool | OSError]  # the bytes to send, and whether it is complete

BEGINS = b"\x16"
"""The first byte of a TLS handshake (RFC 8446 §5.1). No HTTP request starts with it."""
SECONDS = 5.0
"""The time limit for a handshake."""
_THREADS = 2
_IN_LINE = 32
_CERTIFICATE_BYTES = 400  # the smallest possible certificate plus its proof of possession
# RFC 8446 §5.1 and §4: a record that starts a ClientHello. A retried one may follow a dummy
# change_cipher_spec record (appendix D.4).
_HELLO = re.compile(rb"(?:\x14..\x00\x01\x01)?\x16....\x01", re.DOTALL)


class _Threads:
    """The threads that compute handshake steps. Created on first use, so never before a fork.

    The threads take work directly from a queue, because on a busy machine waking a thread for each
    step would take longer than the step.
    """

    def __init__(self) -> None:
        self.places = Semaphore(_IN_LINE)
        self._asked: SimpleQueue[tuple[Secured, bytes, Waiter[_Outcome]]]
        self._asked = get_original("queue", "SimpleQueue")()
        self._done: deque[tuple[Waiter[_Outcome], _Outcome]] = deque()
        self._news = get_hub().loop.async_()
        self._news.start(self._tell)
        for _ in range(_THREADS):
            get_original("_thread", "start_new_thread")(self._work, ())
        self._rested_at = 0.0

    def alone(self, secured: Secured, heard: bytes, *, is_quick: bool) -> _Outcome | None:
        """Run a step on the hub if that barely delays other requests; otherwise return None.

        After an inline ClientHello, none is run inline for as long as it took, so that other
        requests get at least half of the hub's time.
        """
        if secured.is_nearly_done(heard):
            return secured.go_on(heard)
        if not is_quick or not _HELLO.match(heard) or self.places.counter < _IN_LINE:
            return None
        began = time.perf_counter()
        if began < self._rested_at:
            return None
        outcome = secured.go_on(heard)
        ended = time.perf_counter()
        self._rested_at = ended + (ended - began)
        return outcome

    def go_on(self, secured: Secured, heard: bytes) -> _Outcome:
        """Run a step in a thread and wait for its result."""
        waiter: Waiter[_Outcome] = Waiter()
        self._asked.put((secured, heard, waiter))
        return waiter.get()

    def _work(self) -> None:
        while True:
            secured, heard, waiter = self._asked.get()
            try:
                outcome = secured.go_on(heard)
            except Exception as error:  # noqa: BLE001 - the thread must survive, or later handshakes would hang
                outcome = b"", OSError(f"the handshake failed: {error!r}")
            self._done.append((waiter, outcome))
            self._news.send()

    def _tell(self) -> None:
        """Wake the greenlets whose steps have finished. Runs on the hub."""
        while self._done:
            waiter, outcome = self._done.popleft()
            waiter.switch(outcome)


_threads: list[_Threads] = []


class Secured:
    """One side of a handshake. When it is complete, ``uris`` holds the peer's verified identity."""

    __slots__ = ("_context", "_incoming", "_outgoing", "_serves", "_session", "uris")

    def __init__(self, context: ssl.SSLContext, *, serves: bool) -> None:
        self.uris: list[str] = []
        self._context = context
        self._serves = serves
        self._session: ssl.SSLObject | None = None

    def is_nearly_done(self, heard: bytes) -> bool:
        """Return whether only a cheap last step is left, with no client certificate to verify."""
        return self._serves and self._session is not None and len(heard) < _CERTIFICATE_BYTES

    def go_on(self, heard: bytes) -> _Outcome:
        """Process received bytes; return the bytes to send, and whether the handshake is complete.

        This is slow, so it usually runs in a thread. A failure is returned in place of the flag.
        """
        if self._session is None:
            self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._session = self._context.wrap_bio(self._incoming, self._outgoing, self._serves)
        self._incoming.write(heard)
        outcome: bool | OSError = False
        try:
            self._session.do_handshake()
            certificate = self._session.getpeercert()
            # A resumed TLS 1.2 session does not present its certificate again.
            if certificate and not (self._session.session_reused and _has_ended(certificate)):
                self.uris = uris_in(certificate)
            outcome = True
        except ssl.SSLWantReadError:
            pass
        except OSError as error:  # returned, because an exception in a thread would be printed
            outcome = error
        return self._outgoing.read(), outcome

    def over(self, sock: socket.socket) -> tuple[TlsStream, bytes]:
        """Return a stream over this non-blocking socket, and any data that has already arrived."""
        assert self._session is not None  # noqa: S101 - narrows the type
        stream = TlsStream(sock, self._session, self._incoming, self._outgoing)
        return stream, stream.heard() if self._incoming.pending else b""


def _has_ended(certificate: Mapping[str, object]) -> bool:
    ends = certificate.get("notAfter")
    return ends is not None and ssl.cert_time_to_seconds(str(ends)) <= time.time()


def shake_hands(
    sock: socket.socket,
    context: ssl.SSLContext,
    heard: bytes = b"",
    is_given_up: Callable[[], bool] = lambda: False,
    *,
    is_quick: bool = False,
) -> Secured:
    """Run a handshake: as the server if bytes were already ``received``, else as the client.

    ``sock`` is a gevent socket. ``has_fast_key`` means that signing with the context's key takes
    far less than a millisecond. Raises OSError.
    """
    if not _threads:
        _threads.append(_Threads())
    threads = _threads[0]
    secured = Secured(context, serves=bool(heard))
    while True:
        alone = threads.alone(secured, heard, is_quick=is_quick)
        if alone is None:
            # Thousands may arrive in one loop iteration; they do no work until they have a slot.
            with threads.places:
                if is_given_up():
                    raise TimeoutError
                said, outcome = threads.go_on(secured, heard)
        else:
            said, outcome = alone
        if isinstance(outcome, OSError):
            with suppress(OSError):  # send the alert, if the peer is still there
                sock.sendall(said)
            raise outcome
        if said:
            sent = sock.send(said)  # usually everything, and cheaper than ``sendall``
            if sent < len(said):
                sock.sendall(said[sent:])
        if outcome:
            return secured
        heard = sock.recv(RECORD_BYTES)
        if not heard:
            raise ConnectionResetError("the peer closed the connection during the handshake")
