"""What all client connections share: limits, a clock, memory budgets and I/O batches.

Readable connections are read first, and their requests are handled together afterwards. Alternating
between the kernel, OpenSSL and the handlers evicts each one from the CPU caches: with TLS and 64
clients, that takes about 5% more CPU time per request.

Small responses are flushed together at the end of a loop iteration. Waking the client is the most
expensive part of a send, and a client woken by the first response is still awake for the next.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Protocol

from gevent import get_hub

from anchor.event_loop.budget import Budget

if TYPE_CHECKING:
    from anchor.api.limits import Limits
    from anchor.etcd.grpc.socket_protocol import Flushable

SWEEP_SECONDS = 0.2
_MAX_INPUT_BATCH = 32  # reads of up to 80 KiB each
_MAX_FLUSH_BATCH = 16  # responses; clients process these while the next ones are built


class Receiver(Protocol):
    """A connection that reads on the event loop."""

    def handle(self, received: bytes) -> None:
        """Process what it has read. Never blocks or raises."""


class ConnectionContext:
    """What all client connections share: limits, memory budgets and I/O queues.

    ``now`` is the clock for deadlines, which a subclass advances every ``SWEEP_SECONDS``.
    """

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.now = 0.0
        self.batch_started_at = 0.0  # of the input that is being handled, on the monotonic clock
        # A large value costs milliseconds, and several times its size: as a body, as a command and
        # in a log entry. A request that waits for memory is not read yet.
        self.request_budget = Budget(limits.max_bodies_bytes, lambda: self.now)
        self.response_budget = Budget(limits.max_responses_bytes, lambda: self.now)
        self._unflushed: list[Flushable] = []  # connections with a buffered response
        self._unhandled: list[tuple[Receiver, bytes]] = []

    def handle_soon(self, connection: Receiver, received: bytes) -> None:
        """Have a connection handle its input once the other readable ones have been read."""
        if not self._unhandled:
            get_hub().loop.run_callback(self._handle)
        self._unhandled.append((connection, received))
        if len(self._unhandled) >= _MAX_INPUT_BATCH:
            self._handle()

    def _handle(self) -> None:
        unhandled, self._unhandled = self._unhandled, []
        self.batch_started_at = monotonic()
        for connection, received in unhandled:
            connection.handle(received)

    def flush_soon(self, connection: Flushable) -> None:
        """Flush a connection at the end of this loop iteration, together with others."""
        if not self._unflushed:
            get_hub().loop.run_callback(self._flush)
        self._unflushed.append(connection)
        if len(self._unflushed) >= _MAX_FLUSH_BATCH:
            self._flush()

    def _flush(self) -> None:
        unflushed, self._unflushed = self._unflushed, []
        for connection in unflushed:
            connection.flush()
