"""What happened, and a checksum of all of it: equal for equal runs, on any machine.

The last events are kept as they are, for whoever draws them (:mod:`tests.simulation.scene`); making
text of them costs too much to be done for runs that go well.
"""

from __future__ import annotations

import zlib
from collections import Counter, deque
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from anchor.raft import Message, Role
    from tests.linearizability import Operation
    from tests.simulation.agenda import Scheduler

MAX_EVENTS = 20_000


class EventKind(Enum):
    """The kinds of events."""

    SENT = "sent"
    RECEIVED = "received"
    LOST = "lost"
    ROLE = "role"  # detail: role and term
    PROCESS = "life"  # detail: a Life
    COMMITTED = "committed"  # detail: the index
    FAULT = "fault"  # detail: what goes wrong, or ends, or was asked of the cluster
    CLIENT = "client"  # detail: the Operation that has just ended


class ProcessEvent(Enum):
    """What a process may come to."""

    STARTED = "starts"
    CRASHED = "crashes"
    PAUSED = "is paused"
    RESUMED = "goes on"


class Event(NamedTuple):
    """One thing that happened at a node. A message has the same ``number`` at both ends."""

    at_ms: float
    kind: EventKind
    node_id: str  # empty: at none in particular
    detail: object
    number: int = 0


class Trace:
    """Remembers the last events, counts what there was, and sums all of it up."""

    def __init__(self, agenda: Scheduler) -> None:
        self.events: deque[Event] = deque(maxlen=MAX_EVENTS)
        self.counts: Counter[str] = Counter()
        self.checksum = 0
        self._agenda = agenda
        self.messages = 0  # sent

    def count(self, name: str) -> None:
        """One more of these."""
        self.counts[name] += 1

    # ----------------------------------------------------------------- messages

    def sent(self, message: Message) -> int:
        """A message left; give its number."""
        self.messages += 1
        self.events.append(
            Event(self._agenda.now_ms, EventKind.SENT, message.sender, message, self.messages)
        )
        return self.messages

    def received(self, number: int, message: Message) -> None:
        """It arrived."""
        now_ms = self._agenda.now_ms
        self.events.append(Event(now_ms, EventKind.RECEIVED, message.recipient, message, number))
        summary = b"%d %d %d" % (now_ms * 1000, number, message.term)
        self.checksum = zlib.crc32(summary, self.checksum)

    def lost(self, number: int, message: Message) -> None:
        """It will not arrive."""
        self.events.append(
            Event(self._agenda.now_ms, EventKind.LOST, message.recipient, message, number)
        )

    # ----------------------------------------------------------------- what else happens

    def role_changed(self, node_id: str, role: Role, term: int) -> None:
        """A node has another role, or is in another term."""
        if role.value == "leader":
            self.count("leader elected")
        self._record(EventKind.ROLE, node_id, (role, term), f"{role.value} {term}")

    def process_event(self, node_id: str, event: ProcessEvent) -> None:
        """A process began, ended, or was stopped for a while."""
        self._record(EventKind.PROCESS, node_id, event, event.value)

    def committed(self, node_id: str, index: int) -> None:
        """A node knows that this much is committed."""
        self.events.append(Event(self._agenda.now_ms, EventKind.COMMITTED, node_id, index))

    def fault(self, node_id: str, description: str) -> None:
        """Something goes wrong, or ends."""
        self._record(EventKind.FAULT, node_id, description, description)

    def operation_ended(self, node_id: str, operation: Operation) -> None:
        """A client was told by this node what became of its request, or gave up on it."""
        summary = f"{operation.client} {operation.outcome.value} {operation.etag}"
        self._record(EventKind.CLIENT, node_id, operation, summary)

    def _record(self, kind: EventKind, node_id: str, detail: object, summary: str) -> None:
        now_ms = self._agenda.now_ms
        self.events.append(Event(now_ms, kind, node_id, detail))
        line = f"{now_ms * 1000:.0f} {kind.value} {node_id} {summary}"
        self.checksum = zlib.crc32(line.encode(), self.checksum)
