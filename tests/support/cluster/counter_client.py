"""Clients that repeatedly increment a counter with compare-and-swap.

They use plain HTTP, so that they share no code with the system under test.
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

    from tests.support.cluster.processes import NodeProcess

# Timeouts for one attempt. A node's request timeout is 5 s, so a client with a shorter one retries
# on another node while its first attempt is still in flight.
TIMEOUTS_SECONDS = (1.0, 3.0, 8.0)
SETTLE_TIMEOUT_SECONDS = 60.0
RESEND_PROBABILITY = 1 / 16  # fraction of completed writes that are sent once more
RETRY_DELAY_SECONDS = 0.02


class Response(NamedTuple):
    """The relevant parts of an HTTP response."""

    status: int
    etag: str | None
    replayed: bool
    code: str  # the error code, if any
    body: bytes

    def __str__(self) -> str:
        text = f"{self.status} {self.code} ETag {self.etag}"
        return f"{text}, replayed" if self.replayed else text

    @property
    def is_final(self) -> bool:
        """Whether the response reports a definite outcome, so that no retry is needed."""
        return self.status < 500


class ServerError(NamedTuple):
    """A 5xx response."""

    code: str
    node_id: str
    at: float
    seconds: float  # latency


class Increment(NamedTuple):
    """One conditional write, which is the same in every retry."""

    counter: str
    value: int
    etag: str  # the counter's expected ETag
    sequence: int


@dataclass
class ClientStats:
    """One client's observations."""

    acknowledged: list[tuple[str, int, str]] = field(default_factory=list)  # counter, value, ETag
    acknowledged_at: list[float] = field(default_factory=list)
    conflicts: int = 0  # 412 responses
    unanswered: int = 0  # attempts without a response
    errors: list[ServerError] = field(default_factory=list)
    replayed: int = 0  # writes whose first response was a replay
    resent: int = 0  # writes that were resent after their response
    settled: int = 0  # writes that were still pending at the end of the run
    violations: list[str] = field(default_factory=list)


class CounterClient(threading.Thread):
    """One client. Without ``in_session``, it treats an unknown outcome as a failure."""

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
        self._rng = random.Random(seed * 1000 + number)
        self._counters = counters
        self._in_session = in_session
        self._pause_seconds = pause_seconds  # between increments
        self._acknowledges = number % 2 == 0  # the others rely on the window of recent responses
        self._session = ""
        self._sequence = 0
        self._connection: http.client.HTTPConnection | None = None
        self._pending: Increment | None = None
        self._history = (history / f"client{number}.log").open("w")
        self._stopped = threading.Event()

    # ----------------------------------------------------------------- workload

    def run(self) -> None:
        """Increment until stopped. Errors are recorded as violations."""
        try:
            while not self._stopped.wait(self._pause_seconds):
                self._increment()
        except Exception as error:  # noqa: BLE001 - a crashed client must fail the run
            self.stats.violations.append(f"{self.name}: {error!r}")

    def stop(self) -> None:
        """Stop after the current attempt. A write without a response stays pending."""
        self._stopped.set()

    def settle(self) -> None:
        """Retry the pending write until it completes, then close. All nodes must be up."""
        self._stopped.clear()
        deadline = time.monotonic() + SETTLE_TIMEOUT_SECONDS
        while self._pending is not None and time.monotonic() < deadline:
            if self._attempt(self._pending):
                self.stats.settled += 1
        if self._pending is not None:
            self.stats.violations.append(f"{self.name} got no response to {self._pending}")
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
                self._pending = None  # the outcome stays unknown

    def _read_counter(self) -> Increment | None:
        counter = self._rng.choice(self._counters)
        response = self._request("GET", f"/kv/{counter}")
        if response is None or response.status != 200 or response.etag is None:
            return None
        self._sequence += 1
        return Increment(counter, int(response.body) + 1, response.etag, self._sequence)

    def _attempt(self, increment: Increment) -> bool:
        """Send one attempt and return whether the outcome is known."""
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
            self.stats.violations.append(f"{self.name} got {response} for {increment}")
        if self._in_session and self._rng.random() < RESEND_PROBABILITY:
            self._resend(increment, response)
        return True

    def _resend(self, increment: Increment, first: Response) -> None:
        """Resend a completed write to a random node and check that the response is replayed."""
        self._node_index = self._rng.randrange(len(self._nodes))
        self._disconnect()
        second = self._send(increment)
        if second is None or not second.is_final:
            return
        self.stats.resent += 1
        if not second.replayed or second[:2] != first[:2]:
            self.stats.violations.append(f"{increment} got {first}, and then {second}")

    # ----------------------------------------------------------------- HTTP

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
        """Send one attempt. After a failure, switch to the next node."""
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
        timeout = self._rng.choice(TIMEOUTS_SECONDS)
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
