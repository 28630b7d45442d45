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

from tests.soak.asking import HARMLESS, IN_DOUBT

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tests.cluster.processes import NodeProcess
    from tests.soak.following import Following

SILENCE_SECONDS = 8.0  # a node sends a progress line every 5 s
PAUSE_SECONDS = 0.1  # before trying the next node after a failure
LAST_SECONDS = 60.0  # after healing, a watcher must catch up within this time


class Habits(NamedTuple):
    """A watcher's average time on one node, and its read rate."""

    stays_seconds: float
    piece_bytes: int = 1 << 16
    pause_seconds: float = 0.0  # between two reads


STEADY = Habits(30.0)
SLOW = Habits(15.0, 8 << 10, 0.2)  # slower than the writes, which causes back pressure
RESTLESS = Habits(1.0, 700)


class Watcher(threading.Thread):
    """A watcher. ``log`` has its events, and ``failures`` the invalid responses."""

    def __init__(self, nodes: Sequence[NodeProcess], following: Following, habits: Habits) -> None:
        super().__init__(daemon=True, name=following.name)
        self.following = following
        self.wrong: list[str] = []
        self.connections = 0
        self._nodes = nodes
        self._node = nodes[-1]
        self._habits = habits
        self._chance = random.Random(following.name)
        self._goes_at = 0.0
        self._last = float("inf")  # the revision that it must reach
        self._give_up_at = float("inf")

    def run(self) -> None:
        """Watch until stopped."""
        try:
            while not self._is_done:
                self._follow()
        except Exception as error:  # noqa: BLE001 - a crashed watcher must fail the run
            self.wrong.append(f"{self.name}: {error!r}")
        if self.following.revision < self._last:
            self.wrong.append(
                f"{self.name} reached revision {self.following.revision}, but not "
                f"{self._last} in {LAST_SECONDS} s"
            )

    def end(self, revision: int) -> None:
        """Stop after reaching this committed revision. All nodes must be up."""
        self._give_up_at = time.monotonic() + LAST_SECONDS
        self._last = revision

    @property
    def _is_done(self) -> bool:
        return self.following.revision >= self._last or time.monotonic() > self._give_up_at

    def _follow(self) -> None:
        """Watch on another node for a while."""
        others = [node for node in self._nodes if node is not self._node]
        self._node = self._chance.choice(others or self._nodes)
        try:
            self._follow_at(self._node)
        finally:
            self.following.hang_up()

    def _follow_at(self, node: NodeProcess) -> None:
        connection = http.client.HTTPConnection(node.host, node.http_port, timeout=SILENCE_SECONDS)
        try:
            connection.request(*self._request())
            response = connection.getresponse()
            if response.status == 200:
                self.connections += 1
                self._listen(response)
            else:
                self._end(json.loads(response.read()))
        except (OSError, http.client.HTTPException):
            time.sleep(PAUSE_SECONDS)
        finally:
            connection.close()

    def _request(self) -> tuple[str, str, bytes]:
        """Return the method, path and body of the watch request."""
        scope, since, previous = (
            self.following.scope,
            self.following.revision,
            self.following.previous,
        )
        asked = {"prefix" if scope.is_prefix else "key": scope.key, "since": since}
        return "GET", f"/watch?{urlencode(asked | ({'previous': 'true'} if previous else {}))}", b""

    def _listen(self, response: http.client.HTTPResponse) -> None:
        """Process lines until the stream ends or it is time to switch nodes."""
        self._goes_at = time.monotonic() + self._draw_stay()
        for document in self._lines(response):
            if "error" in document:
                self._end(document)
            else:
                self._hear(document)

    def _hear(self, document: dict[str, Any]) -> None:
        """Process a line that is not an error."""
        self.following.hear(document, time.monotonic())

    def _draw_stay(self) -> float:
        return self._chance.expovariate(1 / self._habits.stays_seconds)

    def _lines(self, response: http.client.HTTPResponse) -> Iterator[dict[str, Any]]:
        """Yield complete lines, reading in random chunks. A partial last line is dropped."""
        rest = b""
        while not self._is_done:
            piece = response.read1(self._chance.randint(1, self._habits.piece_bytes))
            *lines, rest = (rest + piece).split(b"\n")
            yield from map(json.loads, lines)
            if not piece or (time.monotonic() > self._goes_at and self._last == float("inf")):
                return
            if self._last == float("inf"):
                time.sleep(self._habits.pause_seconds)

    def _end(self, said: dict[str, Any]) -> None:
        """Handle an error that ended the stream."""
        code = said.get("error") or said["code"]
        if code == "compacted":
            self.following.skip_to(said["oldest_revision"])
        elif code not in {*HARMLESS, IN_DOUBT}:
            self.wrong.append(f"{self.name}, {self._node.node_id}: {said}")
        time.sleep(PAUSE_SECONDS)
