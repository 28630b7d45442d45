"""Clients that count: each adds one to a counter, if nobody else did meanwhile, over and over.

They speak HTTP by themselves: what they prove shares no code with them.
"""

from __future__ import annotations

import http.client
import json
import random
import threading
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

    from tests.cluster.processes import NodeProcess

# How long one attempt waits. A node's own patience is 5 s: who has less sends the same write
# through another node while the first copy is still on its way.
TIMEOUTS_SECONDS = (1.0, 3.0, 8.0)
SETTLE_TIMEOUT_SECONDS = 60.0
RESEND_PROBABILITY = 1 / 16  # of answered writes that are sent once more
RETRY_DELAY_SECONDS = 0.02


class Response(NamedTuple):
    """What a node said."""

    status: int
    etag: str | None
    replayed: bool
    code: str  # of an error
    body: bytes

    def __str__(self) -> str:
        text = f"{self.status} {self.code} ETag {self.etag}"
        return f"{text}, replayed" if self.replayed else text

    @property
    def is_final(self) -> bool:
        """Whether it says what became of a request; sending it again makes no sense."""
        return self.status < 500


class ServerError(NamedTuple):
    """A 5xx that somebody got."""

    code: str
    node_id: str
    at: float
    seconds: float  # that it took


class Increment(NamedTuple):
    """One attempt to count, as it is sent, however often."""

    counter: str
    value: int
    etag: str  # that the counter had before
    sequence: int


@dataclass
class ClientStats:
    """What one client saw."""

    acknowledged: list[tuple[str, int, str]] = field(
        default_factory=list
    )  # counter, value, its ETag
    acknowledged_at: list[float] = field(default_factory=list)
    conflicts: int = 0  # somebody else was faster: 412
    unanswered: int = 0  # attempts that ended without an answer
    errors: list[ServerError] = field(default_factory=list)
    replayed: int = 0  # first answers that came to a second attempt
    resent: int = 0  # writes that were sent once more after their answer
    settled: int = 0  # that had no answer before the end
    violations: list[str] = field(default_factory=list)


class CounterClient(threading.Thread):
    """One client. ``in_session=False``: it takes what is not known for not done."""

    def __init__(
        self,
        nodes: list[NodeProcess],
        number: int,
        seed: int,
        counters: list[str],
        history: Path,
        *,
        in_session: bool,
        pause_seconds: float = 0.0,
    ) -> None:
        super().__init__(daemon=True, name=f"client{number}")
        self.stats = ClientStats()
        self._nodes = nodes
        self._node_index = number % len(nodes)
        self._chance = random.Random(seed * 1000 + number)
        self._counters = counters
        self._in_session = in_session
        self._pause_seconds = pause_seconds  # between attempts to count
        self._acknowledges = number % 2 == 0  # the others rely on the last answers being kept
        self._session = ""
        self._sequence = 0
        self._connection: http.client.HTTPConnection | None = None
        self._pending: Increment | None = None
        self._history = (history / f"client{number}.log").open("w")
        self._stopped = threading.Event()

    # ----------------------------------------------------------------- what a client does

    def run(self) -> None:
        """Count until told to end. What goes wrong is in the tally."""
        try:
            while not self._stopped.wait(self._pause_seconds):
                self._increment()
        except Exception as error:  # noqa: BLE001 - a client that dies must not be overlooked
            self.stats.violations.append(f"{self.name}: {error!r}")

    def stop(self) -> None:
        """Let it end after the attempt it is at; without an answer that stays open."""
        self._stopped.set()

    def settle(self) -> None:
        """Send what is open until there is an answer, and say goodbye; all nodes are up."""
        self._stopped.clear()
        deadline = time.monotonic() + SETTLE_TIMEOUT_SECONDS
        while self._pending is not None and time.monotonic() < deadline:
            if self._attempt(self._pending):
                self.stats.settled += 1
        if self._pending is not None:
            self.stats.violations.append(f"{self.name} got no answer to {self._pending}")
        if self._connection is not None:
            self._connection.close()
        self._history.close()

    def _increment(self) -> None:
        if self._in_session and not self._session:
            opened = self._request("POST", "/sessions")
            if opened is not None and opened.status == 201:
                self._session = json.loads(opened.body)["session"]
            return
        if self._pending is None:
            self._pending = self._read_counter()
        while self._pending is not None and not self._stopped.is_set():
            if not self._attempt(self._pending) and not self._in_session:
                self._pending = None  # whatever became of it

    def _read_counter(self) -> Increment | None:
        counter = self._chance.choice(self._counters)
        response = self._request("GET", f"/kv/{counter}")
        if response is None or response.status != 200 or response.etag is None:
            return None
        self._sequence += 1
        return Increment(counter, int(response.body) + 1, response.etag, self._sequence)

    def _attempt(self, increment: Increment) -> bool:
        """Send it; True if its fate is known then."""
        response = self._send(increment)
        if response is None or not response.is_final:
            return False
        self._pending = None
        self.stats.replayed += response.replayed
        if response.status == 200 and response.etag is not None:
            self.stats.acknowledged.append((increment.counter, increment.value, response.etag))
            self.stats.acknowledged_at.append(time.monotonic())
        elif response.status == 412:
            self.stats.conflicts += 1
        else:
            self.stats.violations.append(f"{self.name} was answered {response} to {increment}")
        if self._in_session and self._chance.random() < RESEND_PROBABILITY:
            self._resend(increment, response)
        return True

    def _resend(self, increment: Increment, first: Response) -> None:
        """Send what was answered once more, through any node: the answer is the first one."""
        self._node_index = self._chance.randrange(len(self._nodes))
        self._disconnect()
        second = self._send(increment)
        if second is None or not second.is_final:
            return
        self.stats.resent += 1
        if not second.replayed or second[:2] != first[:2]:
            self.stats.violations.append(f"{increment} was answered {first}, and then {second}")

    # ----------------------------------------------------------------- how it says so

    def _send(self, increment: Increment) -> Response | None:
        headers = {"If-Match": increment.etag}
        if self._in_session:
            headers |= {"X-Session": self._session, "X-Sequence": str(increment.sequence)}
            if self._acknowledges:
                headers["X-Acked"] = str(increment.sequence - 1)
        path = f"/kv/{increment.counter}"
        response = self._request("PUT", path, str(increment.value).encode(), headers)
        self._log(f"{increment}: {response}")
        return response

    def _request(
        self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> Response | None:
        """One attempt at one node; without an answer the next attempt goes to the next node."""
        connection = self._connection or self._connect()
        self._connection = connection
        node_id, sent_at = self._nodes[self._node_index].node_id, time.monotonic()
        try:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self._log(f"{method} {path}: {error!r}")
            self.stats.unanswered += 1
            self._switch_node()
            time.sleep(RETRY_DELAY_SECONDS)
            return None
        code = json.loads(content)["code"] if response.status >= 400 else ""
        replayed = response.headers.get("X-Replayed") == "true"
        result = Response(response.status, response.headers.get("ETag"), replayed, code, content)
        if not result.is_final:
            now = time.monotonic()
            self.stats.errors.append(ServerError(result.code, node_id, now, now - sent_at))
            self._switch_node()
        return result

    def _connect(self) -> http.client.HTTPConnection:
        timeout = self._chance.choice(TIMEOUTS_SECONDS)
        port = self._nodes[self._node_index].http_port
        return http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)

    def _switch_node(self) -> None:
        self._node_index = (self._node_index + 1) % len(self._nodes)
        self._disconnect()

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def _log(self, message: str) -> None:
        node_id = self._nodes[self._node_index].node_id
        self._history.write(f"{time.monotonic():.3f} {node_id} {self._session} {message}\n")
