"""The event trace of a run, with a checksum that is equal for equal runs on any machine.

The last events are kept as objects for the diagrams. Formatting them is too expensive to do for
runs that pass.
"""

from __future__ import annotations

import zlib
from collections import Counter, deque
from enum import Enum
from typing import NamedTuple

from anchor.raft import Message, Role
from tests.simulation.world.scheduler import Scheduler
from tests.support.linearizability import Operation

MAX_EVENTS = 20_000


class EventKind(Enum):
    """The kinds of events."""

    SENT = "sent"
    RECEIVED = "received"
    LOST = "lost"
    ROLE = "role"  # detail: role and term
    PROCESS = "life"  # detail: a ProcessEvent
    COMMITTED = "committed"  # det  # detail: the index
    FAULT = "fault"  # detail: a description of a fault, its end, or an admin operation
    CLIENT = "client"  # detail: the Operation that has just ended


class ProcessEvent(Enum):
    """A change in a process's lifecycle."""

    STARTED = "starts"
    CRASHED = "crashes"
    PAUSED = "is paused"
    RESUMED = "resumes"


class Event(NamedTuple):
    """One event at a node. A message has the same ``number`` when sent and received."""

    at_ms: float
    kind: EventKind
    node_id: str  # empty if the event concerns the whole cluster
    detail: object
    number: int = 0


class Trace:
    """Keeps the last events, counts events by name, and checksums the run."""

    def __init__(self, agenda: Scheduler) -> None:
        self.events: deque[Event] = deque(maxlen=MAX_EVENTS)
        self.counts: Counter[str] = Counter()
        self.checksum = 0
        self._agenda = agenda
        self.messages = 0  # number of messages sent

    def count(self, name: str) -> None:
        """Increment a named counter."""
        self.counts[name] += 1

    # ----------------------------------------------------------------- messages

    def sent(self, message: Message) -> int:
        """Record a sent message and return its number."""
        self.messages += 1
        self.events.append(
            Event(self._agenda.now_ms, EventKind.SENT, message.sender, message, self.messages)
        )
        return self.messages

    def received(self, number: int, message: Message) -> None:
        """Record a received message."""
        now_ms = self._agenda.now_ms
        self.events.append(Event(now_ms, EventKind.RECEIVED, message.recipient, message, number))
        summary = b"%d %d %d" % (now_ms * 1000, number, message.term)
        self.checksum = zlib.crc32(summary, self.checksum)

    def lost(self, number: int, message: Message) -> None:
        """Record a lost message."""
        self.events.append(
            Event(self._agenda.now_ms, EventKind.LOST, message.recipient, message, number)
        )

    # ----------------------------------------------------------------- other events

    def role_changed(self, node_id: str, role: Role, term: int) -> None:
        """Record a change of role or term."""
        if role.value == "leader":
            self.count("leader elected")
        self._record(EventKind.ROLE, node_id, (role, term), f"{role.value} {term}")

    def process_event(self, node_id: str, event: ProcessEvent) -> None:
        """Record a start, crash, pause or resume."""
        self._record(EventKind.PROCESS, node_id, event, event.value)

    def committed(self, node_id: str, index: int) -> None:
        """Record a node's new commit index."""
        self.events.append(Event(self._agenda.now_ms, EventKind.COMMITTED, node_id, index))

    def fault(self, node_id: str, description: str) -> None:
        """Record the start or end of a fault."""
        self._record(EventKind.FAULT, node_id, description, description)

    def operation_ended(self, node_id: str, operation: Operation) -> None:
        """Record a client operation that completed or was abandoned."""
        summary = f"{operation.client} {operation.outcome.value} {operation.etag}"
        self._record(EventKind.CLIENT, node_id, operation, summary)

    def _record(self, kind: EventKind, node_id: str, detail: object, summary: str) -> None:
        now_ms = self._agenda.now_ms
        self.events.append(Event(now_ms, kind, node_id, detail))
        line = f"{now_ms * 1000:.0f} {kind.value} {node_id} {summary}"
        self.checksum = zlib.crc32(line.encode(), self.checksum)
