"""Limits the clients that wait for events or changes, and detects when they disconnect.

The server sees a disconnect only if it checks. Without the check, a client that has gone would keep
its slot until its timeout.
"""

from __future__ import annotations

import select
import time
from typing import TYPE_CHECKING, Any

from gevent.monkey import get_original

from anchor.api.http.responses import Problem
from anchor.system.text import counted

if TYPE_CHECKING:
    import socket
    from collections.abc import Mapping

    from anchor.node.events import Event, Events

MAX_SUBSCRIBERS = 1000
DISCONNECT_POLL_SECONDS = 2.0  # how often to check whether a client is still connected
_PEER_CLOSED = getattr(select, "POLLRDHUP", 0)  # Linux only; elsewhere this relies on POLLHUP


class Subscribers:
    """Counts the clients that wait for a node's events."""

    def __init__(self, events: Events) -> None:
        self.events = events
        self.count = 0


class Subscriber:
    """Holds a slot for one waiting client until ``close``. Raises Problem if none is free."""

    def __init__(self, subscribers: Subscribers, environ: Mapping[str, Any]) -> None:
        if subscribers.count >= MAX_SUBSCRIBERS:
            raise Problem(503, "overloaded", "too many clients wait for events", retryable=True)
        subscribers.count += 1
        self._subscribers = subscribers
        self._closed = False
        self._sock: socket.socket | None = environ.get("gunicorn.socket")

    def close(self) -> None:
        """Release the slot."""
        if not self._closed:
            self._closed = True
            self._subscribers.count -= 1

    def await_after(self, since: int, seconds: float) -> list[Event]:
        """Wait for the events after number ``since``. Return an empty list on timeout."""
        deadline = time.monotonic() + seconds
        while True:
            remaining = deadline - time.monotonic()
            new_events = self._subscribers.events.await_after(
                since, min(remaining, DISCONNECT_POLL_SECONDS)
            )
            if new_events or remaining <= DISCONNECT_POLL_SECONDS or self.is_done:
                return new_events

    @property
    def is_done(self) -> bool:
        """Whether the event log has ended or the client has disconnected."""
        return self._subscribers.events.has_ended or has_hung_up(self._sock)


def has_hung_up(sock: socket.socket | None) -> bool:
    """Return whether the client has closed the connection, or its sending half.

    This only polls. A TLS stream cannot peek, so any read could consume a pipelined request.
    """
    if sock is None:
        return False
    poll = get_original("select", "poll")()
    poll.register(sock.fileno(), select.POLLIN | _PEER_CLOSED)
    return any(events != select.POLLIN for _, events in poll.poll(0))


# --------------------------------------------------------------------- watch limit
# Limits concurrent watches across all APIs, leaving connections for reads and writes.


class WatchLimit:
    """Counts watches. ``with`` takes a slot, and raises Problem if none is free."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.taken = 0
        self.http2_requests = 0  # other than gRPC; each takes two more connections

    def check(self) -> None:
        """Raise Problem if no slot is free."""
        if self.taken + 2 * self.http2_requests >= self.limit:
            detail = f"this node already serves {counted(self.taken, 'watch', 'watches')}"
            raise Problem(503, "overloaded", detail, retryable=True)

    def __enter__(self) -> None:
        self.check()
        self.taken += 1

    def __exit__(self, *_: object) -> None:
        self.taken -= 1
