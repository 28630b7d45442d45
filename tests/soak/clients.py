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
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeAlias

from tests.linearizability import Kind, Operation, Outcome
from tests.soak.asking import Fate, Line, Reply
from tests.soak.requests import Request, Seen
from tests.soak.transactions import Transaction, transaction_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from tests.cluster.processes import NodeProcess
    from tests.soak.keys import AnyKeys

PAUSE_SECONDS = 0.01  # between operations; nodes, clients and checker share few cores
# Client timeouts. A node's request timeout is 2 s, so a client with a shorter one retries on
# another node while its first attempt is still in flight.
PATIENCE_SECONDS = (0.5, 1.5, 4.0)
SETTLING_SECONDS = 120.0  # after healing, every request must get a response within this time
MOVES_SHARE = 0.02  # fraction of operations before which a client switches nodes
READS_SHARE = 0.5
DELETES_SHARE = 0.1  # of writes
OWN_KEYS_SHARE = 0.2  # of writes: keys that are written only once, so a loss is always visible
CONDITIONS_SHARE = 0.3  # of the other writes
# Large values make the log span several files within a round, as in a long-lived cluster.
LONG_SHARE = 0.1  # of writes to keys that will be overwritten
LONG_BYTES = 64 << 10
TRANSACTIONS_SHARE = 0.3  # of writes; each uses two or three of the shared keys
READ_PARTS_SHARE = 0.3  # of their operations


class Write(Protocol):
    """A write request, such as a single put or a transaction."""

    @property
    def headers(self) -> Mapping[str, str]:
        """Additional HTTP headers."""

    def on_request(self) -> list[Operation]:
        """Return the request's operations, without client name or outcome."""

    def on_announcement(self, reply: Reply) -> list[Operation] | None:
        """Return the operations with their outcomes, or None if the reply is invalid."""

    def seen(self, reply: Reply) -> Mapping[str, Seen]:
        """Return the key states that a valid reply reveals."""


class AnyLine(Protocol):
    """A connection to one node through any API."""

    @property
    def node(self) -> NodeProcess:
        """The node that it is connected to."""

    @property
    def is_open(self) -> bool:
        """False once it has been closed, for example after a failure."""

    def run(self, asked: Any, headers: Mapping[str, str]) -> Reply:
        """Send a request. Close the connection if there is no response."""

    def close(self) -> None:
        """Close the connection."""


Lines: TypeAlias = "Callable[[NodeProcess, float], AnyLine]"
"""Creates a connection to a node, with a timeout in seconds."""


class Opening(NamedTuple):
    """A request to open a session."""

    sent: tuple[str, str, bytes] = ("POST", "/sessions", b'{"ttl_seconds": 600}')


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
        keys: AnyKeys,
        style: Style,
        consistencies: Sequence[str],
        lines: Lines = Line,
    ) -> None:
        super().__init__(daemon=True, name=name)
        self.history: list[Operation] = []
        self.wrong: list[str] = []
        self.done_at = 0.0  # start time of the last acknowledged write
        self._nodes = nodes
        self._keys = keys
        self._style = style
        self._consistencies = consistencies
        self._chance = random.Random(name)
        self._ended = threading.Event()
        self._give_up_at = float("inf")
        self._lines = lines
        self._line = lines(self._chance.choice(nodes), PATIENCE_SECONDS[-1])
        self._known: dict[str, Seen] = {}  # last observed state of each key
        self._values = 0
        self._lives = 0  # incremented after each unknown outcome
        self._session = ""
        self._sequence = 0

    # ----------------------------------------------------------------- lifecycle

    def run(self) -> None:
        """Send requests until stopped."""
        try:
            while not self._ended.wait(self.pause_seconds):
                self._act()
        except Exception as error:  # noqa: BLE001 - a crashed client must fail the run
            self.wrong.append(f"{self.name}: {error!r}")
        self.hang_up()

    def hang_up(self) -> None:
        """Close the connection. The next request opens a new one."""
        self._line.close()

    def end(self) -> None:
        """Stop after the current request. All nodes must be up."""
        self._give_up_at = time.monotonic() + SETTLING_SECONDS
        self._ended.set()

    def _act(self) -> None:
        if self._chance.random() < MOVES_SHARE:
            self._line.close()
        if self._style is Style.IN_SESSION and not self._session:
            self._open_session()
        elif self._style is Style.READING or self._chance.random() < READS_SHARE:
            self._read(self._keys.shared(self._chance))
        else:
            self.write(self._choose_write())

    # ----------------------------------------------------------------- reads

    def _read(self, key: str) -> None:
        read = Request(Kind.GET, key)
        headers = {"X-Consistency": self._chance.choice(self._consistencies)}
        began = time.monotonic()
        reply = self._send(read, headers)
        told = read.on_announcement(reply)
        if told is not None:
            self._known |= read.seen(reply)
            self._record(told, began, time.monotonic())
        elif reply.fate is Fate.DECIDED:
            self._complain(f"GET {key}", reply)

    # ----------------------------------------------------------------- writes

    def _choose_write(self) -> Write:
        """Choose the next write."""
        if self._chance.random() < TRANSACTIONS_SHARE:
            return self._choose_transaction()
        if self._chance.random() < OWN_KEYS_SHARE:
            return Request(Kind.PUT, self._keys.own(), self._new_value())
        return self._choose_for(self._keys.shared(self._chance))

    def _choose_transaction(self) -> Transaction:
        """Choose a transaction with at least one write to a shared key, and maybe a unique key."""
        first, *others = self._keys.several(self._chance, self._chance.randint(2, 3))
        parts = [self._choose_for(first)]
        for key in others:
            if self._chance.random() < READ_PARTS_SHARE:
                parts.append(Request(Kind.GET, key, expected=self._choose_expected(key)))
            else:
                parts.append(self._choose_for(key))
        if self._chance.random() < OWN_KEYS_SHARE:
            parts.append(Request(Kind.PUT, self._keys.own(), self._new_value()))
        return transaction_of(parts, self._known, self._chance)

    def _choose_for(self, key: str) -> Request:
        """Choose a put or a delete for this key."""
        value, expected = self._new_value(), self._choose_expected(key)
        if self._chance.random() < DELETES_SHARE and expected != 0:
            return Request(Kind.DELETE, key, None, expected)
        size_bytes = LONG_BYTES if self._chance.random() < LONG_SHARE else 0
        return Request(Kind.PUT, key, value, expected, size_bytes)

    def _choose_expected(self, key: str) -> int | None:
        seen = self._known.get(key)
        return seen.etag if seen and self._chance.random() < CONDITIONS_SHARE else None

    def _new_value(self) -> str:
        self._values += 1
        return f"{self.name}-{self._values}"

    def write(self, write: Write) -> None:
        """Send a write, retry it if that is safe, and record the outcome."""
        headers = {**write.headers, **self._once()}
        began = time.monotonic()
        in_doubt = False
        while True:
            reply = self._send(write, headers)
            in_doubt |= reply.fate is Fate.IN_DOUBT
            if reply.fate is Fate.DECIDED:
                self._written(write, began, reply, in_doubt=in_doubt)
                return
            if self._style is Style.PLAIN:
                if in_doubt:
                    self._doubt(write, began)
                return
            if time.monotonic() > self._give_up_at:
                self._complain(f"no response in {SETTLING_SECONDS} s to {write}", reply)
                self._doubt(write, began)
                return

    def _once(self) -> Mapping[str, str]:
        """Return the deduplication headers for the next write."""
        if self._style is Style.IN_SESSION:
            self._sequence += 1
            return {"X-Session": self._session, "X-Sequence": str(self._sequence)}
        if self._style is Style.WITH_KEY:
            return {"Idempotency-Key": f"{self.name}-{self._values}-{len(self.history)}"}
        return {}

    def _written(self, write: Write, began: float, reply: Reply, *, in_doubt: bool) -> None:
        """Record a write whose response states its outcome."""
        told = write.on_announcement(reply)
        if told is not None:
            self._known |= write.seen(reply)
            if any(operation.outcome is Outcome.DONE for operation in told):
                self.done_at = began
            self._record(told, began, time.monotonic())
        elif reply.code == "session_expired":
            # This attempt was not applied, but an earlier one may have been.
            self._session = ""
            if in_doubt:
                self._doubt(write, began)
        elif reply.code == "sequence_forgotten" and in_doubt and isinstance(write, Transaction):
            # it was applied, but its read results are no longer available
            self._doubt(write, began)
        else:
            self._complain(str(write), reply)
            self._doubt(write, began)

    def _open_session(self) -> None:
        reply = self._send(Opening(), {})
        if reply.status == 201:
            self._session, self._sequence = json.loads(reply.body)["session"], 0

    # ----------------------------------------------------------------- sending and recording

    def _send(self, asked: object, headers: Mapping[str, str]) -> Reply:
        """Send one attempt. After a failure, the next attempt goes to another node."""
        if not self._line.is_open:
            others = [node for node in self._nodes if node is not self._line.node]
            patience_seconds = self._chance.choice(PATIENCE_SECONDS)
            self._line = self._lines(self._chance.choice(others or self._nodes), patience_seconds)
        reply = self._line.run(asked, headers)
        if reply.fate is not Fate.DECIDED:
            self._line.close()
            time.sleep(self.pause_seconds)  # avoid a busy loop while nodes are down
        return reply

    def _record(
        self, operations: Iterable[Operation], began: float, ended: float = math.inf
    ) -> None:
        """Add a request's operations to the history."""
        self.history += self._signed(operations, began, ended)

    def _signed(
        self, operations: Iterable[Operation], began: float, ended: float
    ) -> list[Operation]:
        client = f"{self.name}.{self._lives}"
        return [
            operation._replace(
                client=client,
                began=began,
                ended=ended,
                together=operation.together and f"{client} {operation.together} at {began}",
            )
            for operation in operations
        ]

    def _doubt(self, write: Write, began: float) -> None:
        """Record an unknown outcome and continue under a new client name."""
        self._record(write.on_request(), began)
        self._lives += 1

    def _complain(self, what: str, reply: Reply) -> None:
        said = f"{reply.status} {reply.code} {reply.body[:200]!r}"
        self.wrong.append(f"{self.name}, {self._line.node.node_id}: {what[:200]}: {said}")
