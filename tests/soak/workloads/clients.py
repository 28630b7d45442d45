"""Clients that read and write keys through all nodes and record a history.

They use plain HTTP, so that they share no code with the system under test. A write with a session
or an idempotency key is retried until it gets a response, and counts as one operation from its
first attempt to that response. A plain write is sent once.
"""

from __future__ import annotations

import json
import math
import random
import threading
import time
from enum import Enum
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from tests.soak.workloads.requests import KeyState, Request
from tests.soak.workloads.transactions import Transaction, transaction_of
from tests.support.cluster.http_connection import Certainty, HttpConnection, Reply
from tests.support.linearizability import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from tests.soak.workloads.keys import KeySource
    from tests.support.cluster.processes import NodeProcess

PAUSE_SECONDS = 0.01  # between operations; nodes, clients and checker share few cores
# Client timeouts. A node's request timeout is 2 s, so a client with a shorter one retries on
# another node while its first attempt is still in flight.
TIMEOUTS_SECONDS = (0.5, 1.5, 4.0)
SETTLE_TIMEOUT_SECONDS = 120.0  # after healing, every request must get a response within this time
SWITCH_RATIO = 0.02  # fraction of operations before which a client switches nodes
READ_RATIO = 0.5
DELETE_RATIO = 0.1  # of writes
UNIQUE_KEY_RATIO = 0.2  # of writes: keys that are written only once, so a loss is always visible
CONDITION_RATIO = 0.3  # of the other writes
# Large values make the log span several files within a round, as in a long-lived cluster.
LARGE_VALUE_RATIO = 0.1  # of writes to keys that will be overwritten
LARGE_VALUE_BYTES = 64 << 10
TRANSACTION_RATIO = 0.3  # of writes; each uses two or three of the shared keys
READ_PART_RATIO = 0.3  # of their operations


class Write(Protocol):
    """A write request, such as a single put or a transaction."""

    @property
    def headers(self) -> Mapping[str, str]:
        """Additional HTTP headers."""

    def operations(self) -> list[Operation]:
        """Return the request's operations, without client name or outcome."""

    def completed_operations(self, reply: Reply) -> list[Operation] | None:
        """Return the operations with their outcomes, or None if the reply is invalid."""

    def observed_states(self, reply: Reply) -> Mapping[str, KeyState]:
        """Return the key states that a valid reply reveals."""


class Connection(Protocol):
    """A connection to one node through any API."""

    @property
    def node(self) -> NodeProcess:
        """The node that it is connected to."""

    @property
    def is_open(self) -> bool:
        """False once it has been closed, for example after a failure."""

    def send(self, sendable: Any, headers: Mapping[str, str]) -> Reply:
        """Send a request. Close the connection if there is no response."""

    def close(self) -> None:
        """Close the connection."""


type ConnectionFactory = Callable[[NodeProcess, float], Connection]
"""Creates a connection to a node, with a timeout in seconds."""


class OpenSession(NamedTuple):
    """A request to open a session."""

    encoded: tuple[str, str, bytes] = ("POST", "/sessions", b'{"ttl_seconds": 600}')


class Style(Enum):
    """How a client sends its writes."""

    PLAIN = "plain"
    IN_SESSION = "session"
    WITH_KEY = "key"
    READING = "reader"  # no writes


class Client(threading.Thread):
    """A client with one request in flight, which reads with one of ``consistencies``.

    ``failures`` lists the invalid responses that it received.
    """

    pause_seconds = PAUSE_SECONDS

    def __init__(
        self,
        name: str,
        nodes: Sequence[NodeProcess],
        keys: KeySource,
        style: Style,
        consistencies: Sequence[str],
        connect: ConnectionFactory = HttpConnection,
    ) -> None:
        super().__init__(daemon=True, name=name)
        self.history: list[Operation] = []
        self.failures: list[str] = []
        self.last_write_at = 0.0  # start time of the last acknowledged write
        self._nodes = nodes
        self._keys = keys
        self._style = style
        self._consistencies = consistencies
        self._rng = random.Random(name)
        self._stopped = threading.Event()
        self._give_up_at = float("inf")
        self._connect = connect
        self._connection = connect(self._rng.choice(nodes), TIMEOUTS_SECONDS[-1])
        self._known: dict[str, KeyState] = {}  # last observed state of each key
        self._value_count = 0
        self._generation = 0  # incremented after each unknown outcome
        self._session = ""
        self._sequence = 0

    # ----------------------------------------------------------------- lifecycle

    def run(self) -> None:
        """Send requests until stopped."""
        try:
            while not self._stopped.wait(self.pause_seconds):
                self._step()
        except Exception as error:  # noqa: BLE001 - a crashed client must fail the run
            self.failures.append(f"{self.name}: {error!r}")
        self.disconnect()

    def disconnect(self) -> None:
        """Close the connection. The next request opens a new one."""
        self._connection.close()

    def stop(self) -> None:
        """Stop after the current request. All nodes must be up."""
        self._give_up_at = time.monotonic() + SETTLE_TIMEOUT_SECONDS
        self._stopped.set()

    def _step(self) -> None:
        if self._rng.random() < SWITCH_RATIO:
            self._connection.close()
        if self._style is Style.IN_SESSION and not self._session:
            self._open_session()
        elif self._style is Style.READING or self._rng.random() < READ_RATIO:
            self._read(self._keys.shared(self._rng))
        else:
            self.write(self._choose_write())

    # ----------------------------------------------------------------- reads

    def _read(self, key: str) -> None:
        read = Request(Kind.GET, key)
        headers = {"X-Consistency": self._rng.choice(self._consistencies)}
        began = time.monotonic()
        reply = self._send(read, headers)
        operations = read.completed_operations(reply)
        if operations is not None:
            self._known |= read.observed_states(reply)
            self._record(operations, began, time.monotonic())
        elif reply.certainty is Certainty.DECIDED:
            self._report(f"GET {key}", reply)

    # ----------------------------------------------------------------- writes

    def _choose_write(self) -> Write:
        """Choose the next write."""
        if self._rng.random() < TRANSACTION_RATIO:
            return self._choose_transaction()
        if self._rng.random() < UNIQUE_KEY_RATIO:
            return Request(Kind.PUT, self._keys.unique(), self._new_value())
        return self._choose_for(self._keys.shared(self._rng))

    def _choose_transaction(self) -> Transaction:
        """Choose a transaction with at least one write to a shared key, and maybe a unique key."""
        first, *others = self._keys.several(self._rng, self._rng.randint(2, 3))
        parts = [self._choose_for(first)]
        for key in others:
            if self._rng.random() < READ_PART_RATIO:
                parts.append(Request(Kind.GET, key, expected=self._choose_expected(key)))
            else:
                parts.append(self._choose_for(key))
        if self._rng.random() < UNIQUE_KEY_RATIO:
            parts.append(Request(Kind.PUT, self._keys.unique(), self._new_value()))
        return transaction_of(parts, self._known, self._rng)

    def _choose_for(self, key: str) -> Request:
        """Choose a put or a delete for this key."""
        value, expected = self._new_value(), self._choose_expected(key)
        if self._rng.random() < DELETE_RATIO and expected != 0:
            return Request(Kind.DELETE, key, None, expected)
        size_bytes = LARGE_VALUE_BYTES if self._rng.random() < LARGE_VALUE_RATIO else 0
        return Request(Kind.PUT, key, value, expected, size_bytes)

    def _choose_expected(self, key: str) -> int | None:
        state = self._known.get(key)
        return state.etag if state and self._rng.random() < CONDITION_RATIO else None

    def _new_value(self) -> str:
        self._value_count += 1
        return f"{self.name}-{self._value_count}"

    def write(self, write: Write) -> None:
        """Send a write, retry it if that is safe, and record the outcome."""
        headers = {**write.headers, **self._deduplication_headers()}
        began = time.monotonic()
        in_doubt = False
        while True:
            reply = self._send(write, headers)
            in_doubt |= reply.certainty is Certainty.IN_DOUBT
            if reply.certainty is Certainty.DECIDED:
                self._record_write(write, began, reply, in_doubt=in_doubt)
                return
            if self._style is Style.PLAIN:
                if in_doubt:
                    self._record_unknown(write, began)
                return
            if time.monotonic() > self._give_up_at:
                self._report(f"no response in {SETTLE_TIMEOUT_SECONDS} s to {write}", reply)
                self._record_unknown(write, began)
                return

    def _deduplication_headers(self) -> Mapping[str, str]:
        """Return the deduplication headers for the next write."""
        if self._style is Style.IN_SESSION:
            self._sequence += 1
            return {"X-Session": self._session, "X-Sequence": str(self._sequence)}
        if self._style is Style.WITH_KEY:
            return {"Idempotency-Key": f"{self.name}-{self._value_count}-{len(self.history)}"}
        return {}

    def _record_write(self, write: Write, began: float, reply: Reply, *, in_doubt: bool) -> None:
        """Record a write whose response states its outcome."""
        operations = write.completed_operations(reply)
        if operations is not None:
            self._known |= write.observed_states(reply)
            if any(operation.outcome is Outcome.DONE for operation in operations):
                self.last_write_at = began
            self._record(operations, began, time.monotonic())
        elif reply.code == "session_expired":
            # This attempt was not applied, but an earlier one may have been.
            self._session = ""
            if in_doubt:
                self._record_unknown(write, began)
        elif reply.code == "sequence_forgotten" and in_doubt and isinstance(write, Transaction):
            # it was applied, but its read results are no longer available
            self._record_unknown(write, began)
        else:
            self._report(str(write), reply)
            self._record_unknown(write, began)

    def _open_session(self) -> None:
        reply = self._send(OpenSession(), {})
        if reply.status == 201:
            self._session, self._sequence = json.loads(reply.body)["session"], 0

    # ----------------------------------------------------------------- sending and recording

    def _send(self, request: object, headers: Mapping[str, str]) -> Reply:
        """Send one attempt. After a failure, the next attempt goes to another node."""
        if not self._connection.is_open:
            others = [node for node in self._nodes if node is not self._connection.node]
            timeout_seconds = self._rng.choice(TIMEOUTS_SECONDS)
            self._connection = self._connect(
                self._rng.choice(others or self._nodes), timeout_seconds
            )
        reply = self._connection.send(request, headers)
        if reply.certainty is not Certainty.DECIDED:
            self._connection.close()
            time.sleep(self.pause_seconds)  # avoid a busy loop while nodes are down
        return reply

    def _record(
        self, operations: Iterable[Operation], began: float, ended: float = math.inf
    ) -> None:
        """Add a request's operations to the history."""
        self.history += self._stamped(operations, began, ended)

    def _stamped(
        self, operations: Iterable[Operation], began: float, ended: float
    ) -> list[Operation]:
        client = f"{self.name}.{self._generation}"
        return [
            operation._replace(
                client=client,
                began=began,
                ended=ended,
                transaction=operation.transaction
                and f"{client} {operation.transaction} at {began}",
            )
            for operation in operations
        ]

    def _record_unknown(self, write: Write, began: float) -> None:
        """Record an unknown outcome and continue under a new client name."""
        self._record(write.operations(), began)
        self._generation += 1

    def _report(self, description: str, reply: Reply) -> None:
        response = f"{reply.status} {reply.code} {reply.body[:200]!r}"
        self.failures.append(
            f"{self.name}, {self._connection.node.node_id}: {description[:200]}: {response}"
        )
