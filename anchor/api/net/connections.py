"""Tracks the open client connections and enforces their number and their deadlines.

A timer per request would cost more than the request itself. Each connection therefore has one
deadline, set by plain assignment, and one greenlet checks all deadlines every
:data:`SWEEP_SECONDS`. With hundreds of connections it checks less often, but at least every second.

The clock for deadlines advances by at most two sweep intervals at a time, so that time during which
this process was paused does not count against its clients.
"""

from __future__ import annotations

import time
from itertools import islice
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connection import IDLE
from anchor.api.net.connection_context import SWEEP_SECONDS, ConnectionContext
from anchor.conventions.client_limits import ClientCounts, admits, reserve, small_share
from anchor.event_loop import aligned_timers
from anchor.event_loop.yielding import yield_to_loop

if TYPE_CHECKING:
    from anchor.api.limits import Limits
    from anchor.api.net.connection import Connection
    from anchor.conventions.client_limits import LimitUse

# A client that reads nothing for this long loses its large response to others.
STALLED_SECONDS = 3.0
EXPIRY_BATCH_SIZE = 16  # expired connections closed before yielding to other requests
OVERFLOW_SECONDS = 3.0  # for the TLS handshake and the first request
_CONNECTIONS_PER_SKIP = 250
_MAX_SKIPPED_SWEEPS = 4
_CROWDED_SHARE = 0.75  # of max_connections; above it, idle connections are closed sooner
_DISPLACING_RATIO = 2  # a client loses idle connections to one that holds this many times fewer
_DISPLACING_SAMPLE = 256  # connections examined for that; a large client has its share of them


class Connections(ConnectionContext):
    """All open client connections."""

    def __init__(self, limits: Limits) -> None:
        super().__init__(limits)
        self._clock_read_at = time.monotonic()
        self._open: set[Connection] = set()
        self._counts = ClientCounts()  # of the open connections, without the overflow
        self._overflow: dict[Connection, float] = {}  # with its end, oldest first
        self._reserve = min(reserve(limits.max_connections), limits.max_reserve_connections)

    def __len__(self) -> int:
        return len(self._open)

    def add(self, connection: Connection) -> None:
        """Count a new connection for its client, regardless of the limit."""
        self._open.add(connection)
        self._counts.add(connection.client)

    def admit(self, connection: Connection, client: str) -> bool:
        """Count a new or open connection for this client, or else add it to the overflow.

        Returns False if there is no room even for that. The connection must then be closed.
        """
        ends_at = self._overflow.get(connection, self.now + OVERFLOW_SECONDS)
        self._remove(connection)
        connection.client, counts = client, self._counts
        held = counts.held_by(client)
        connection.is_overflow = connection.expired or not (
            admits(self.limits.max_connections, counts.used, held, self._reserve)
            or self._displace(held)
        )
        if not connection.is_overflow:
            self.add(connection)
            return True
        self._open.add(connection)
        self._overflow[connection] = ends_at
        if len(self._overflow) <= self.limits.max_overflow_connections:
            return True
        oldest = next((each for each in self._overflow if each.state is IDLE), connection)
        if oldest is not connection:
            self._expire_overflow(oldest)
        return oldest is not connection

    def _displace(self, held: int) -> bool:
        """Close an idle connection of a far larger client; return whether there was one.

        With few open files, a share of the reserve is smaller than an ordinary connection pool.
        """
        share = small_share(self.limits.max_connections, self._reserve)
        large = _DISPLACING_RATIO * max(held, share)
        for each in islice(self._open, _DISPLACING_SAMPLE):
            if (
                self._counts.held_by(each.client) > large
                and not (each.is_overflow or each.expired)
                and (each.is_idle_for(0.0) or _awaits_handshake(each))
            ):
                self._counts.remove(each.client)
                each.is_overflow = True  # it counts for nobody until it has closed
                each.expire()
                return True
        return False

    def _expire_overflow(self, connection: Connection) -> None:
        del self._overflow[connection]
        connection.expire()

    def _remove(self, connection: Connection) -> None:
        if connection.is_overflow:
            self._overflow.pop(connection, None)
        elif connection in self._open:
            self._counts.remove(connection.client)
        self._open.discard(connection)

    def use(self) -> LimitUse:
        """Return the use of the limit on connections."""
        return self._counts.use("connections", self.limits.max_connections)

    def discard(self, connection: Connection) -> None:
        self._remove(connection)
        connection.reservations.release_body()
        connection.reservations.release_response()

    def any_serving(self) -> bool:
        """Return whether any connection has a request or response in progress."""
        return any(
            connection.state is not IDLE or connection.has_unsent for connection in self._open
        )

    def sweep(self, elapsed_seconds: float) -> None:
        """Advance the clock, and expire overdue connections."""
        self._advance_clock(elapsed_seconds)
        self._expire([connection for connection in self._open if connection.deadline <= self.now])
        for connection, ends_at in list(self._overflow.items()):
            if ends_at <= self.now and connection.state is IDLE:
                self._expire_overflow(connection)
        self._expire(self._crowding())
        if self.response_budget.waiting:
            stalled = self.now - STALLED_SECONDS
            self._expire([each for each in self._open if each.reservations.last_sent_at <= stalled])

    def _crowding(self) -> list[Connection]:
        """Return the idle connections to close early: those of large clients, if that suffices."""
        limits, held_by = self.limits, self._counts.held_by
        excess = self._counts.used - _CROWDED_SHARE * limits.max_connections
        if excess <= 0:
            return []
        share = small_share(limits.max_connections, self._reserve)
        large = [each for each in self._open if held_by(each.client) > share]
        candidates = large if len(large) >= excess else self._open
        return [
            each
            for each in candidates
            if each.is_idle_for(limits.crowded_idle_timeout) and not each.is_overflow
        ]

    def _expire(self, due: list[Connection]) -> None:
        """Expire connections in small batches, because thousands may time out together."""
        deadlines = [connection.deadline for connection in due]
        for number, (connection, deadline) in enumerate(zip(due, deadlines, strict=True), 1):
            if connection.deadline == deadline:  # otherwise it made progress while we yielded
                connection.expire()
            if number % EXPIRY_BATCH_SIZE == 0:
                yield_to_loop()
                self._advance_clock(self._elapsed())  # or later deadlines would be extended

    def _advance_clock(self, elapsed_seconds: float) -> None:
        self.now += min(elapsed_seconds, 2 * SWEEP_SECONDS)

    def _elapsed(self) -> float:
        """Return the real seconds since the previous call."""
        previous, self._clock_read_at = self._clock_read_at, time.monotonic()
        return self._clock_read_at - previous

    def sweep_forever(self) -> None:
        """Sweep forever on the calling greenlet."""
        self._elapsed()
        while True:
            for _ in range(min(len(self._open) // _CONNECTIONS_PER_SKIP, _MAX_SKIPPED_SWEEPS)):
                gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
                self._advance_clock(self._elapsed())
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self.sweep(self._elapsed())


def _awaits_handshake(connection: Connection) -> bool:
    """Return whether a connection has sent nothing yet. On a TLS port, it does not look idle."""
    return connection.state is IDLE and not (connection.is_tls or connection.request_count)
