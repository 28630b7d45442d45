"""Clients that read and write keys through all nodes, and record what they saw.

They speak HTTP by themselves: what they prove shares no code with them. A write that may be sent
again, because it is in a session or has an idempotency key, is sent again until there is an answer,
and is one operation from its first copy to that. A plain one is sent once.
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

PAUSE_SECONDS = 0.01  # between two operations: nodes, clients and checker share few cores
# How long a client waits. A node's own patience is 2 s: who has less sends the same write through
# another node while the first copy is still on its way.
PATIENCE_SECONDS = (0.5, 1.5, 4.0)
SETTLING_SECONDS = 120.0  # who has no answer by then gets none
MOVES_SHARE = 0.02  # of operations before which a client goes to another node, unasked
READS_SHARE = 0.5
DELETES_SHARE = 0.1  # of writes
OWN_KEYS_SHARE = 0.2  # of writes: keys that are written once, so each of them has to be there
CONDITIONS_SHARE = 0.3  # of the other writes
# So that the log grows through several files in a round, as it does in long lives.
LONG_SHARE = 0.1  # of writes to keys that will be overwritten
LONG_BYTES = 64 << 10
TRANSACTIONS_SHARE = 0.3  # of writes: they change or read two or three of the keys in use
READ_PARTS_SHARE = 0.3  # of their operations


class Write(Protocol):
    """A write, or several at once: a :class:`.Request` or a :class:`.Transaction`, say."""

    @property
    def headers(self) -> Mapping[str, str]:
        """What HTTP says beside it."""

    def on_request(self) -> list[Operation]:
        """Write down what is wanted, by nobody yet."""

    def on_announcement(self, reply: Reply) -> list[Operation] | None:
        """Write down what it was told, too; None if nobody may be told that."""

    def seen(self, reply: Reply) -> Mapping[str, Seen]:
        """What the client knows now, if it was told what it may be told."""


class AnyLine(Protocol):
    """A connection to one node, by whatever door: see :class:`.Line`."""

    @property
    def node(self) -> NodeProcess:
        """Which."""

    @property
    def is_open(self) -> bool:
        """Whether it has answered so far."""

    def run(self, asked: Any, headers: Mapping[str, str]) -> Reply:  # noqa: ANN401 - as it likes
        """Ask for what clients want; without an answer the line is closed."""

    def close(self) -> None:
        """Hang up."""


Lines: TypeAlias = "Callable[[NodeProcess, float], AnyLine]"
"""Gives a way to ask a node, for who waits so many seconds."""


class Opening(NamedTuple):
    """Asks for a session."""

    sent: tuple[str, str, bytes] = ("POST", "/sessions", b'{"ttl_seconds": 600}')


class Style(Enum):
    """How a client's writes are sent."""

    PLAIN = "plain"
    IN_SESSION = "session"
    WITH_KEY = "key"
    READING = "reader"  # there are none


class Client(threading.Thread):
    """One client, with one request under way at a time. ``consistencies`` are those it reads with.

    ``wrong`` is what it was told that nobody may be told.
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
        self.done_at = 0.0  # when the last write that was answered as done had begun
        self._nodes = nodes
        self._keys = keys
        self._style = style
        self._consistencies = consistencies
        self._chance = random.Random(name)
        self._ended = threading.Event()
        self._give_up_at = float("inf")
        self._lines = lines
        self._line = lines(self._chance.choice(nodes), PATIENCE_SECONDS[-1])
        self._known: dict[str, Seen] = {}  # as it saw them last
        self._values = 0
        self._lives = 0  # each unknown outcome begins another
        self._session = ""
        self._sequence = 0

    # ----------------------------------------------------------------- life

    def run(self) -> None:
        """Go on until told to end."""
        try:
            while not self._ended.wait(self.pause_seconds):
                self._act()
        except Exception as error:  # noqa: BLE001 - a client that dies must not be overlooked
            self.wrong.append(f"{self.name}: {error!r}")
        self.hang_up()

    def hang_up(self) -> None:
        """Close its connection; the next request opens another."""
        self._line.close()

    def end(self) -> None:
        """Let it finish what it is at; all nodes are up."""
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
        """Choose what to write, and how."""
        if self._chance.random() < TRANSACTIONS_SHARE:
            return self._choose_transaction()
        if self._chance.random() < OWN_KEYS_SHARE:
            return Request(Kind.PUT, self._keys.own(), self._new_value())
        return self._choose_for(self._keys.shared(self._chance))

    def _choose_transaction(self) -> Transaction:
        """Choose at least one write, on keys that others use now, and sometimes on one more."""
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
        """Choose how to write this key."""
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
        """Have it done, and record what came of it."""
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
                self._complain(f"no answer in {SETTLING_SECONDS} s to {write}", reply)
                self._doubt(write, began)
                return

    def _once(self) -> Mapping[str, str]:
        """Have the next write happen once, however often it is sent."""
        if self._style is Style.IN_SESSION:
            self._sequence += 1
            return {"X-Session": self._session, "X-Sequence": str(self._sequence)}
        if self._style is Style.WITH_KEY:
            return {"Idempotency-Key": f"{self.name}-{self._values}-{len(self.history)}"}
        return {}

    def _written(self, write: Write, began: float, reply: Reply, *, in_doubt: bool) -> None:
        """There is an answer that says what became of it."""
        told = write.on_announcement(reply)
        if told is not None:
            self._known |= write.seen(reply)
            if any(operation.outcome is Outcome.DONE for operation in told):
                self.done_at = began
            self._record(told, began, time.monotonic())
        elif reply.code == "session_expired":
            # This copy was not done; an earlier one may have been.
            self._session = ""
            if in_doubt:
                self._doubt(write, began)
        elif reply.code == "sequence_forgotten" and in_doubt and isinstance(write, Transaction):
            self._doubt(write, began)  # it was done, and what it has read is forgotten
        else:
            self._complain(str(write), reply)
            self._doubt(write, began)

    def _open_session(self) -> None:
        reply = self._send(Opening(), {})
        if reply.status == 201:
            self._session, self._sequence = json.loads(reply.body)["session"], 0

    # ----------------------------------------------------------------- what is said and noted

    def _send(self, asked: object, headers: Mapping[str, str]) -> Reply:
        """One attempt at one node; where that does not help, the next goes to another."""
        if not self._line.is_open:
            others = [node for node in self._nodes if node is not self._line.node]
            patience_seconds = self._chance.choice(PATIENCE_SECONDS)
            self._line = self._lines(self._chance.choice(others or self._nodes), patience_seconds)
        reply = self._line.run(asked, headers)
        if reply.fate is not Fate.DECIDED:
            self._line.close()
            time.sleep(self.pause_seconds)  # nobody may listen there: do not spin
        return reply

    def _record(
        self, operations: Iterable[Operation], began: float, ended: float = math.inf
    ) -> None:
        """Write down what one request came to."""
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
        """Nobody knows, and so whoever goes on is another client."""
        self._record(write.on_request(), began)
        self._lives += 1

    def _complain(self, what: str, reply: Reply) -> None:
        said = f"{reply.status} {reply.code} {reply.body[:200]!r}"
        self.wrong.append(f"{self.name}, {self._line.node.node_id}: {what[:200]}: {said}")
