"""Asking the members: two threads for each, so that none waits for another.

One asks for the status at each beat; the other has the node tell its events as they happen, which
also says at once that a node died. Both go on for ever, less and less often while nobody answers.
What they learn goes to a function that any thread may call.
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
"""While there is no leader: then every moment counts."""

PATIENCE_SECONDS = 1.0
"""A node that takes longer for its status is as good as gone."""

BACKOFF_BEATS_MAX = 4
"""Who does not answer is asked again after so many beats at most."""

LISTEN_SECONDS = 20.0
NO_EVENTS_SECONDS = 60.0
"""How long an older node, which tells no events, is left alone."""


@frozen
class Answered:
    """A node said how it is."""

    endpoint: str
    at: float
    status: Status


@frozen
class Failed:
    """A node did not."""

    endpoint: str
    at: float
    error: str


@frozen
class Happened:
    """A node told what happened."""

    endpoint: str
    events: tuple[Event, ...]


Finding: TypeAlias = Answered | Failed | Happened


class Nodes(Protocol):
    """What is needed of a client."""

    def status(self, endpoint: str, *, timeout: float) -> dict[str, Any]:
        """Ask a node how it is."""

    def events(self, endpoint: str, since: int, *, wait: float) -> dict[str, Any]:
        """Ask a node what happened, and wait for it."""

    def close(self) -> None:
        """Let go of connections."""


class Fetcher:
    """Keeps an eye on one endpoint."""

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
        """Ask now, not at the next beat."""
        self._wanted.set()

    def stop(self) -> None:
        """Ask no more. A question that is under way is not waited for."""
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
        """All ask at the same moment, so that what is drawn is of one moment."""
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
                self.hurry()  # it seems to be gone: see if it is
                continue
            events, since = read_events(told, since)
            if events:
                self._tell(Happened(self.endpoint, events))
            else:
                self._ended.wait(BEAT_SECONDS)  # one that stops, say, answers at once


class Fleet:
    """One fetcher for each endpoint."""

    def __init__(self, tell: Callable[[Finding], None]) -> None:
        self._tell = tell
        self._fetchers: dict[str, Fetcher] = {}

    def watch(self, endpoints: Iterable[str], *, hastily: bool) -> None:
        """Watch these and no others."""
        wanted = set(endpoints)
        for endpoint in self._fetchers.keys() - wanted:
            self._fetchers.pop(endpoint).stop()
        for endpoint in wanted - self._fetchers.keys():
            nodes = Client([endpoint], timeout=PATIENCE_SECONDS, sessions=False)
            self._fetchers[endpoint] = Fetcher(endpoint, self._tell, nodes)
        for fetcher in self._fetchers.values():
            fetcher.beat_seconds = HASTY_BEAT_SECONDS if hastily else BEAT_SECONDS

    def hurry(self) -> None:
        """Ask all of them now."""
        for fetcher in self._fetchers.values():
            fetcher.hurry()

    def stop(self) -> None:
        self.watch((), hastily=False)
