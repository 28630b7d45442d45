"""Watchers that move between nodes and record the events that they receive.

They use plain HTTP. Each resumes on the next node from its last complete revision, and often
disconnects in the middle of a line. Its :class:`Behavior` sets how fast it reads and moves.
"""

from __future__ import annotations

import http.client
import json
import random
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode

from tests.support.cluster.http_connection import IN_DOUBT, NOT_APPLIED_CODES

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tests.soak.checks.watch_log import WatchLog
    from tests.support.cluster.processes import NodeProcess

READ_TIMEOUT_SECONDS = 8.0  # a node sends a progress line every 5 s
PAUSE_SECONDS = 0.1  # before trying the next node after a failure
CATCH_UP_SECONDS = 60.0  # after healing, a watcher must catch up within this time


class Behavior(NamedTuple):
    """A watcher's average time on one node, and its read rate."""

    stay_seconds: float
    chunk_bytes: int = 1 << 16
    pause_seconds: float = 0.0  # between two reads
    grows_chunks: bool = False  # with the partial line, so that a long line takes few reads


STEADY = Behavior(30.0)
SLOW = Behavior(15.0, 8 << 10, 0.2)  # slower than the writes, which causes back pressure
RESTLESS = Behavior(1.0, 700)


class Watcher(threading.Thread):
    """A watcher. ``log`` has its events, and ``failures`` the invalid responses."""

    def __init__(self, nodes: Sequence[NodeProcess], log: WatchLog, behavior: Behavior) -> None:
        super().__init__(daemon=True, name=log.name)
        self.log = log
        self.failures: list[str] = []
        self.connections = 0
        self._nodes = nodes
        self._node = nodes[-1]
        self._behavior = behavior
        self._rng = random.Random(log.name)
        self._switch_at = 0.0
        self._target_revision = float("inf")  # the revision that it must reach
        self._give_up_at = float("inf")

    def run(self) -> None:
        """Watch until stopped."""
        try:
            while not self._is_done:
                self._watch_next_node()
        except Exception as error:  # noqa: BLE001 - a crashed watcher must fail the run
            self.failures.append(f"{self.name}: {error!r}")
        if self.log.revision < self._target_revision:
            self.failures.append(
                f"{self.name} reached revision {self.log.revision}, but not "
                f"{self._target_revision} in {CATCH_UP_SECONDS} s"
            )

    def stop_at(self, revision: int) -> None:
        """Stop after reaching this committed revision. All nodes must be up."""
        self._give_up_at = time.monotonic() + CATCH_UP_SECONDS
        self._target_revision = revision

    @property
    def _is_done(self) -> bool:
        return self.log.revision >= self._target_revision or time.monotonic() > self._give_up_at

    def _watch_next_node(self) -> None:
        """Watch on another node for a while."""
        others = [node for node in self._nodes if node is not self._node]
        self._node = self._rng.choice(others or self._nodes)
        try:
            self._watch_on(self._node)
        finally:
            self.log.drop_partial()

    def _watch_on(self, node: NodeProcess) -> None:
        connection = http.client.HTTPConnection(
            node.host, node.http_port, timeout=READ_TIMEOUT_SECONDS
        )
        try:
            connection.request(*self._request())
            response = connection.getresponse()
            if response.status == 200:
                self.connections += 1
                self._read_response(response)
            else:
                self._on_error(json.loads(response.read()))
        except OSError, http.client.HTTPException:
            time.sleep(PAUSE_SECONDS)
        finally:
            connection.close()

    def _request(self) -> tuple[str, str, bytes]:
        """Return the method, path and body of the watch request."""
        scope, since, previous = (
            self.log.scope,
            self.log.revision,
            self.log.previous,
        )
        query = {"prefix" if scope.is_prefix else "key": scope.key, "since": since}
        return "GET", f"/watch?{urlencode(query | ({'previous': 'true'} if previous else {}))}", b""

    def _read_response(self, response: http.client.HTTPResponse) -> None:
        """Process lines until the stream ends or it is time to switch nodes."""
        self._switch_at = time.monotonic() + self._draw_stay()
        for document in self._lines(response):
            if "error" in document:
                self._on_error(document)
            else:
                self._on_line(document)

    def _on_line(self, document: dict[str, Any]) -> None:
        """Process a line that is not an error."""
        self.log.receive(document, time.monotonic())

    def _draw_stay(self) -> float:
        return self._rng.expovariate(1 / self._behavior.stay_seconds)

    def _lines(self, response: http.client.HTTPResponse) -> Iterator[dict[str, Any]]:
        """Yield complete lines, reading in random chunks. A partial last line is dropped."""
        rest = b""
        while not self._is_done:
            max_bytes = self._behavior.chunk_bytes + (
                len(rest) if self._behavior.grows_chunks else 0
            )
            chunk = response.read1(self._rng.randint(1, max_bytes))
            *lines, rest = (rest + chunk).split(b"\n")
            yield from map(json.loads, lines)
            if not chunk or (
                time.monotonic() > self._switch_at and self._target_revision == float("inf")
            ):
                return
            if self._target_revision == float("inf"):
                time.sleep(self._behavior.pause_seconds)

    def _on_error(self, document: dict[str, Any]) -> None:
        """Handle an error that ended the stream."""
        code = document.get("error") or document["code"]
        if code == "compacted":
            self.log.skip_to(document["oldest_revision"])
        elif code not in {*NOT_APPLIED_CODES, IN_DOUBT}:
            self.failures.append(f"{self.name}, {self._node.node_id}: {document}")
        time.sleep(PAUSE_SECONDS)
