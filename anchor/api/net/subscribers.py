"""Clients that wait for events: how many there may be, and whether they are still there.

A server finds out that a client has hung up only if it looks. Without that, whoever asks and leaves
would keep a place until the time is up.
"""

from __future__ import annotations

import select
import socket
import time
from typing import TYPE_CHECKING, Any, Self

from gevent.monkey import get_original

from anchor.api.http.responses import Problem

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.node.events import Event, Events

MAX_LISTENERS = 1000
LOOK_SECONDS = 2.0  # how often it is looked whether a client is still there


class Listeners:
    """All who wait for the events of a node."""

    def __init__(self, events: Events) -> None:
        self.events = events
        self.count = 0


class Listener:
    """One client that waits, until ``close``. Raises a Problem if there are too many."""

    def __init__(self, listeners: Listeners, environ: Mapping[str, Any]) -> None:
        if listeners.count >= MAX_LISTENERS:
            raise Problem(503, "overloaded", "too many wait for events here", retryable=True)
        listeners.count += 1
        self._listeners = listeners
        self._closed = False
        self._sock: socket.socket | None = environ.get("gunicorn.socket")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Wait no more, and make room for another."""
        if not self._closed:
            self._closed = True
            self._listeners.count -= 1

    def await_after(self, since: int, seconds: float) -> list[Event]:
        """Give what came after an event, once there is something; nothing if time is up before."""
        deadline = time.monotonic() + seconds
        while True:
            remaining = deadline - time.monotonic()
            found = self._listeners.events.await_after(since, min(remaining, LOOK_SECONDS))
            if found or remaining <= LOOK_SECONDS or self.is_done:
                return found

    @property
    def is_done(self) -> bool:
        """Whether nothing will come any more, or nobody is there to hear it."""
        return self._listeners.events.has_ended or has_hung_up(self._sock)


def has_hung_up(sock: socket.socket | None) -> bool:
    """Look, and leave what the client may have sent meanwhile to be read."""
    if sock is None:
        return False
    poll = get_original("select", "poll")()
    poll.register(sock.fileno(), select.POLLIN)
    try:
        return bool(poll.poll(0)) and not sock.recv(1, socket.MSG_PEEK)
    except OSError:
        return True
