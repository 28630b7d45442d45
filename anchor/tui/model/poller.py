"""Polls the members, with two threads each so that no member delays another.

One thread polls ``/status`` at a fixed interval. The other long-polls ``/events``, which also
detects a crashed node at once. Both run until stopped, and back off while the node is unreachable.
Results go to a thread-safe callback.
"""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

from anchor.client import Client, ClientError, Refused
from anchor.frozen import frozen
from anchor.tui.model.status import Event, Status, read_events, read_status

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

BEAT_SECONDS = 1.0
HASTY_BEAT_SECONDS = 0.25
"""The poll interval while there is no leader."""

PATIENCE_SECONDS = 1.0
"""A node that takes longer to return its status counts as unreachable."""

BACKOFF_BEATS_MAX = 4
"""The longest back-off for an unreachable node, in poll intervals."""

LISTEN_SECONDS = 20.0
NO_EVENTS_SECONDS = 60.0
"""The retry delay for an older node that has no ``/events``."""


@frozen
class Answered:
    """A node returned its status."""

    endpoint: str
    at: float
    status: Status


@frozen
class Failed:
    """A status request failed."""

    endpoint: str
    at: float
    error: str


@frozen
class Happened:
    """A node returned new events."""

    endpoint: str
    events: tuple[Event, ...]


Finding: TypeAlias = Answered | Failed | Happened


class Nodes(Protocol):
    """The client methods that a poller uses."""

    def status(self, endpoint: str, *, timeout: float) -> dict[str, Any]:
        """Return a node's status."""

    def events(self, endpoint: str, since: int, *, wait: float) -> dict[str, Any]:
        """Return a node's events, waiting for one if necessary."""

    def close(self) -> None:
        """Close the connections."""


class Fetcher:
    """Polls one endpoint."""

    def __init__(self, endpoint: str, tell: Callable[[Finding], None], nodes: Nodes) -> None:
        self.endpoint = endpoint
        self.beat_seconds = BEAT_SECONDS
        self._tell = tell
        self._nodes = nodes
        self._wanted = threading.Event()
        self._answers = threading.Event()
        self._ended = threading.Event()
        for run in (self._watch, self._listen):
            threading.Thread(target=run, daemon=True, name=f"{endpoint} {run.__name__}").start()

    def hurry(self) -> None:
        """Poll now instead of at the next interval."""
        self._wanted.set()

    def stop(self) -> None:
        """Stop polling, without waiting for a request in progress."""
        self._ended.set()
        self._wanted.set()
        self._answers.set()
        self._nodes.close()

    def _watch(self) -> None:
        failures = 0
        while not self._ended.is_set():
            try:
                status = read_status(self._nodes.status(self.endpoint, timeout=PATIENCE_SECONDS))
            except ClientError as error:
                failures += 1
                self._answers.clear()
                self._tell(Failed(self.endpoint, time.monotonic(), str(error)))
            else:
                failures = 0
                self._answers.set()
                self._tell(Answered(self.endpoint, time.monotonic(), status))
            self._wanted.wait(self._until_next_beat(failures))
            self._wanted.clear()

    def _until_next_beat(self, failures: int) -> float:
        """Return the delay. Polls are aligned, so that a frame shows all nodes at one instant."""
        beat = self.beat_seconds
        more = min(failures // 2, BACKOFF_BEATS_MAX - 1) * BEAT_SECONDS
        return beat - time.monotonic() % beat + more

    def _listen(self) -> None:
        since = 0
        while not self._ended.is_set():
            self._answers.wait()
            if self._ended.is_set():
                return
            try:
                told = self._nodes.events(self.endpoint, since, wait=LISTEN_SECONDS)
            except Refused:
                self._ended.wait(NO_EVENTS_SECONDS)
                continue
            except ClientError:
                self._answers.clear()
                self.hurry()  # the node may be down, so check its status
                continue
            events, since = read_events(told, since)
            if events:
                self._tell(Happened(self.endpoint, events))
            else:
                self._ended.wait(BEAT_SECONDS)  # a stopping node responds at once; do not spin


class Fleet:
    """Keeps one poller for each endpoint."""

    def __init__(self, tell: Callable[[Finding], None]) -> None:
        self._tell = tell
        self._fetchers: dict[str, Fetcher] = {}

    def watch(self, endpoints: Iterable[str], *, hastily: bool) -> None:
        """Poll exactly these endpoints, at the short interval if ``fast``."""
        wanted = set(endpoints)
        for endpoint in self._fetchers.keys() - wanted:
            self._fetchers.pop(endpoint).stop()
        for endpoint in wanted - self._fetchers.keys():
            nodes = Client([endpoint], timeout=PATIENCE_SECONDS, sessions=False)
            self._fetchers[endpoint] = Fetcher(endpoint, self._tell, nodes)
        for fetcher in self._fetchers.values():
            fetcher.beat_seconds = HASTY_BEAT_SECONDS if hastily else BEAT_SECONDS

    def hurry(self) -> None:
        """Poll all endpoints now."""
        for fetcher in self._fetchers.values():
            fetcher.hurry()

    def stop(self) -> None:
        self.watch((), hastily=False)
