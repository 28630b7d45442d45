"""Limits the clients that wait for events or changes, and detects when they disconnect.

The server sees a disconnect only if it checks. Without the check, a client that has gone would keep
its slot until its timeout.
"""

from __future__ import annotations

import time
from contextlib import contextmanager
from contextvars import copy_context
from typing import TYPE_CHECKING, Any

from anchor.api.http.responses import Problem
from anchor.api.net.peer_state import has_hung_up
from anchor.conventions.client_limits import ClientCounts, admits, client_name
from anchor.conventions.text import counted
from anchor.event_loop.request_trace import client_address
from anchor.security.access_policy import current_caller

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator, Mapping

    from anchor.conventions.client_limits import LimitUse
    from anchor.node.events import Event, Events
    from anchor.security.permissions import Permissions

MAX_SUBSCRIBERS = 1000
DISCONNECT_POLL_SECONDS = 2.0  # how often to check whether a client is still connected


class Subscribers:
    """Counts the clients that wait for a node's events.

    ``permissions`` returns those of the current caller, or None if it is no longer authenticated.
    """

    def __init__(self, events: Events, permissions: Callable[[], Permissions | None]) -> None:
        self.events = events
        self.permissions = permissions
        self.counts = ClientCounts()

    @property
    def count(self) -> int:
        """The number of waiting clients."""
        return self.counts.used

    def use(self) -> LimitUse:
        """Return the use of the limit on them."""
        return self.counts.use("event_listeners", MAX_SUBSCRIBERS)


class Subscriber:
    """Holds a slot for one waiting client until ``close``. Raises Problem if none is free."""

    def __init__(self, subscribers: Subscribers, environ: Mapping[str, Any]) -> None:
        self._client = _current_client()
        if not subscribers.counts.admits(MAX_SUBSCRIBERS, self._client):
            raise Problem(503, "overloaded", "too many clients wait for events", retryable=True)
        subscribers.counts.add(self._client)
        self._end_stream = current_caller.get().open_stream(client_address.get())
        self._subscribers = subscribers
        self._context = copy_context()  # it has the caller
        self._closed = False
        self._sock: socket.socket | None = environ.get("gunicorn.socket")

    def close(self) -> None:
        """Release the slot."""
        if not self._closed:
            self._closed = True
            self._subscribers.counts.remove(self._client)
            self._end_stream()

    def await_after(self, since: int, seconds: float) -> list[Event]:
        """Wait for the events after number ``since``. Return an empty list on timeout."""
        deadline = time.monotonic() + seconds
        while True:
            remaining = deadline - time.monotonic()
            new_events = self._subscribers.events.await_after(
                since, min(remaining, DISCONNECT_POLL_SECONDS)
            )
            if not self._is_allowed():
                return []
            if new_events or remaining <= DISCONNECT_POLL_SECONDS or self.is_done:
                return new_events

    @property
    def is_done(self) -> bool:
        """Whether the event log has ended, or the client has disconnected or lost access."""
        has_ended = self._subscribers.events.has_ended
        return has_ended or has_hung_up(self._sock) or not self._is_allowed()

    def _is_allowed(self) -> bool:
        permissions = self._context.run(self._subscribers.permissions)
        return permissions is not None and permissions.sees_state


class WatchLimit:
    """Counts the watch streams of each client: see :mod:`anchor.conventions.client_limits`.

    The limit applies across all APIs, and leaves connections for reads and writes.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.counts = ClientCounts()
        self.http2_requests = 0  # other than gRPC; each takes two more connections

    def check(self) -> None:
        """Raise Problem if the current client may take no slot."""
        client, taken = _current_client(), self.counts.used
        held = self.counts.held_by(client)
        if not admits(self.limit, taken + 2 * self.http2_requests, held):
            detail = (
                f"this node already serves {counted(taken, 'watch', 'watches')}, {held} of them "
                f"for {client}; close some, or use another node"
            )
            raise Problem(503, "overloaded", detail, retryable=True)

    def take(self) -> Callable[[], None]:
        """Count a slot for the current client, and return the function that releases it."""
        client = _current_client()
        self.counts.add(client)
        end_stream = current_caller.get().open_stream(client_address.get())

        def release() -> None:
            self.counts.remove(client)
            end_stream()

        return release

    @contextmanager
    def slot(self) -> Iterator[None]:
        """Hold a slot during a block. Raises Problem if the current client may take none."""
        self.check()
        release = self.take()
        try:
            yield
        finally:
            release()

    def use(self) -> LimitUse:
        """Return the use of this limit."""
        return self.counts.use("watch_streams", self.limit)


def _current_client() -> str:
    return client_name(current_caller.get().name, client_address.get())
