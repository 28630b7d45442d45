"""Polls the members, with two threads each so that no member delays another.

One thread polls ``/status`` at a fixed interval. The other long-polls ``/events``, which also
detects a crashed node at once. Both run until stopped, and back off while the node is
unreachable. Results go to a thread-safe callback.
"""

from __future__ import annotations

import errno
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.client import Client, ClientError, Refused, Unreachable
from anchor.client.core.backoff import Delays
from anchor.client.http.responses import is_overload
from anchor.tui.model.cluster import FailureCause
from anchor.tui.model.status import Event, parse_events, parse_status

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.documents.status import Status

POLL_SECONDS = 1.0
FAST_POLL_SECONDS = 0.25
"""The poll interval while there is no leader."""

STATUS_TIMEOUT_SECONDS = 1.0
"""A node that takes longer to return its status counts as unreachable."""

MAX_BACKOFF_INTERVALS = 4
"""The longest back-off for an unreachable node, in poll intervals."""

LONG_POLL_SECONDS = 20.0
NO_EVENTS_SECONDS = 60.0
"""The retry delay after a node has rejected the request for its events."""


@dataclass(frozen=True, slots=True)
class StatusReceived:
    """A node returned its status."""

    endpoint: str
    at: float
    status: Status


@dataclass(frozen=True, slots=True)
class PollFailed:
    """A status request failed."""

    endpoint: str
    at: float
    error: str
    cause: FailureCause = FailureCause.OTHER


@dataclass(frozen=True, slots=True)
class EventsReceived:
    """A node returned new events."""

    endpoint: str
    events: tuple[Event, ...]


type PollResult = StatusReceived | PollFailed | EventsReceived


class Poller:
    """Polls one endpoint."""

    def __init__(
        self, endpoint: str, callback: Callable[[PollResult], None], client: Client
    ) -> None:
        self.endpoint = endpoint
        self.interval_seconds = POLL_SECONDS
        self._callback = callback
        self._client = client
        self._poll_requested = threading.Event()
        self._reachable = threading.Event()
        self._stopped = threading.Event()
        for run in (self._poll_status, self._poll_events):
            threading.Thread(target=run, daemon=True, name=f"{endpoint} {run.__name__}").start()

    def poll_now(self) -> None:
        """Poll now instead of at the next interval."""
        self._poll_requested.set()

    def stop(self) -> None:
        """Stop polling, without waiting for a request in progress."""
        self._stopped.set()
        self._poll_requested.set()
        self._reachable.set()
        self._client.close()

    def _poll_status(self) -> None:
        delays = self._delays()
        while not self._stopped.is_set():
            try:
                status = parse_status(
                    self._client.status(self.endpoint, timeout=STATUS_TIMEOUT_SECONDS)
                )
            except ClientError as error:
                seconds = delays.next()
                self._reachable.clear()
                self._callback(
                    PollFailed(self.endpoint, time.monotonic(), str(error), _cause_of(error))
                )
            else:
                delays.reset()
                # Polls are aligned, so that a frame shows all nodes at one instant.
                interval = self.interval_seconds
                seconds = interval - time.monotonic() % interval
                self._reachable.set()
                self._callback(StatusReceived(self.endpoint, time.monotonic(), status))
            self._poll_requested.wait(seconds)
            self._poll_requested.clear()

    def _delays(self) -> Delays:
        return Delays(FAST_POLL_SECONDS, MAX_BACKOFF_INTERVALS * POLL_SECONDS)

    def _poll_events(self) -> None:
        since, delays = 0, self._delays()
        while not self._stopped.is_set():
            self._reachable.wait()
            if self._stopped.is_set():
                return
            try:
                response = self._client.events(self.endpoint, since, wait=LONG_POLL_SECONDS)
            except Refused as error:
                self._stopped.wait(delays.next() if is_overload(error) else NO_EVENTS_SECONDS)
                continue
            except ClientError:
                self._reachable.clear()
                self.poll_now()  # the node may be down, so check its status
                self._stopped.wait(delays.next())
                continue
            delays.reset()
            events, since = parse_events(response, since)
            if events:
                self._callback(EventsReceived(self.endpoint, events))
            else:
                self._stopped.wait(POLL_SECONDS)  # a stopping node responds at once; do not spin


def _cause_of(error: ClientError) -> FailureCause:
    if isinstance(error, Refused) and error.code == "unauthenticated":
        return FailureCause.UNAUTHENTICATED
    if isinstance(error, Refused) and error.code == "forbidden":
        return FailureCause.FORBIDDEN
    if isinstance(error, Unreachable) and error.errno == errno.ECONNREFUSED:
        return FailureCause.NOT_LISTENING
    return FailureCause.OTHER


class PollerGroup:
    """Keeps one poller for each endpoint."""

    def __init__(self, callback: Callable[[PollResult], None]) -> None:
        self._callback = callback
        self._pollers: dict[str, Poller] = {}

    def set_endpoints(self, endpoints: Iterable[str], *, fast: bool) -> None:
        """Poll exactly these endpoints, at the short interval if ``fast``."""
        wanted = set(endpoints)
        for endpoint in self._pollers.keys() - wanted:
            self._pollers.pop(endpoint).stop()
        for endpoint in wanted - self._pollers.keys():
            client = Client([endpoint], timeout=STATUS_TIMEOUT_SECONDS, sessions=False)
            self._pollers[endpoint] = Poller(endpoint, self._callback, client)
        for poller in self._pollers.values():
            poller.interval_seconds = FAST_POLL_SECONDS if fast else POLL_SECONDS

    def poll_now(self) -> None:
        """Poll all endpoints now."""
        for poller in self._pollers.values():
            poller.poll_now()

    def stop(self) -> None:
        self.set_endpoints((), fast=False)
