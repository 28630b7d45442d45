"""Tracks the open client connections and enforces their deadlines.

A timer per request would cost more than the request itself. Each connection therefore has one
deadline, set by plain assignment, and one greenlet checks all deadlines every
:data:`SWEEP_SECONDS`.

The clock for deadlines advances by at most two sweep intervals at a time, so that time during which
this process was paused does not count against its clients.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connection_context import SWEEP_SECONDS, ConnectionContext
from anchor.system import aligned_timers
from anchor.system.yielding import yield_to_loop

if TYPE_CHECKING:
    from anchor.api.limits import Limits
    from anchor.api.net.connection import Connection

# A client that reads nothing for this long loses its large response to others.
STALLED_SECONDS = 3.0
EXPIRY_BATCH_SIZE = 16  # expired connections closed before yielding to other requests
_CROWDED_SHARE = 0.75  # of max_connections; above it, idle connections are closed sooner


class Connections(ConnectionContext):
    """All open client connections."""

    def __init__(self, limits: Limits) -> None:
        super().__init__(limits)
        self._clock_read_at = time.monotonic()
        self._open: set[Connection] = set()

    def __len__(self) -> int:
        return len(self._open)

    def add(self, connection: Connection) -> None:
        self._open.add(connection)

    def discard(self, connection: Connection) -> None:
        self._open.discard(connection)
        connection.release_body()
        connection.release_response()

    def any_serving(self) -> bool:
        """Return whether any connection has a request or response in progress."""
        return any(connection.serving or connection.has_unsent for connection in self._open)

    def sweep(self, elapsed_seconds: float) -> None:
        """Advance the clock, and expire overdue connections."""
        self._advance_clock(elapsed_seconds)
        self._expire([connection for connection in self._open if connection.deadline <= self.now])
        if len(self) > _CROWDED_SHARE * self.limits.max_connections:
            seconds = self.limits.crowded_idle_timeout
            self._expire([each for each in self._open if each.is_idle_for(seconds)])
        if self.response_budget.waiting:
            stalled = self.now - STALLED_SECONDS
            self._expire([each for each in self._open if each.last_sent_at <= stalled])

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
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self.sweep(self._elapsed())
