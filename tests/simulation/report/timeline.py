"""Extracts the relevant last events of a run from its trace, for the text and SVG diagrams.

Heartbeats and responses without new information are omitted. Repeated messages are merged and
counted.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from anchor.raft import Message, Role
from tests.simulation.report.labels import is_informative, label_for
from tests.simulation.world.trace import Event, EventKind, ProcessEvent

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.simulation.simulation import Simulation
    from tests.support.linearizability import Operation

MAX_STEPS = 60


class NodeState(Enum):
    """A node's state as shown in a diagram."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    PAUSED = "paused"
    DOWN = "down"


class Arrow(NamedTuple):
    """A message, or a run of identical messages."""

    message: Message
    text: str
    sent_ms: float
    ended_ms: float = inf  # time of arrival or loss; inf while in flight
    is_lost: bool = False
    times: int = 1


class Annotation(NamedTuple):
    """An instantaneous event. ``node_id`` is empty if it concerns the whole cluster."""

    at_ms: float
    node_id: str
    text: str
    kind: EventKind


class Period(NamedTuple):
    """A node's state from ``began_ms`` until its next period."""

    began_ms: float
    state: NodeState
    term: int


class Timeline(NamedTuple):
    """The events in a time window, and the violation that ended the run, if any."""

    violation: str
    began_ms: float
    ended_ms: float
    periods: dict[str, list[Period]]  # by node
    arrows: list[Arrow]
    notes: list[Annotation]
    operations: list[Operation]  # client operations, including those still in flight
    contradicting: tuple[Operation, ...]  # the operations that cannot be linearized

    def state_of(self, node_id: str, at_ms: float) -> NodeState:
        """Return a node's state at a time."""
        states = [each.state for each in self.periods[node_id] if each.began_ms <= at_ms]
        return states[-1] if states else NodeState.DOWN


def timeline_of(
    simulation: Simulation, violation: str = "", max_steps: int = MAX_STEPS
) -> Timeline:
    """Select the last events of a run, or those around its linearizability violation."""
    began_ms, ended_ms = window_of(simulation)
    events = [event for event in simulation.cluster.trace.events if event.at_ms <= ended_ms]
    arrows = merge_repeats(arrows_of(events))
    notes = annotations_of(events)
    pending = [each for client in simulation.clients for each in client.pending_operations]
    operations = simulation.history + pending
    instants = [arrow.sent_ms for arrow in arrows] + [annotation.at_ms for annotation in notes]
    instants += [operation.ended for operation in operations if operation.ended <= ended_ms]
    began_ms = max([began_ms, *sorted(instants)[-max_steps:][:1]])
    return Timeline(
        violation,
        began_ms,
        ended_ms,
        periods_of(simulation.cluster.nodes, events),
        [arrow for arrow in arrows if arrow.sent_ms >= began_ms],
        [annotation for annotation in notes if annotation.at_ms >= began_ms],
        [
            operation
            for operation in sorted(operations, key=lambda each: each.began)
            if operation.began <= ended_ms and operation.deadline >= began_ms
        ],
        simulation.violations[0].contradicting if simulation.violations else (),
    )


def window_of(simulation: Simulation) -> tuple[float, float]:
    """Return the time span of the violating operations, or else of the whole run."""
    if not simulation.violations:
        return 0.0, simulation.cluster.agenda.now_ms
    operations = simulation.violations[0].operations
    ended_ms = max(each.ended for each in operations if each.ended < inf)
    return min(each.began for each in operations), ended_ms


# --------------------------------------------------------------------- messages


def arrows_of(events: Iterable[Event]) -> list[Arrow]:
    """Pair the send and receive events of each relevant message."""
    arrows: dict[tuple[int, int], Arrow] = {}  # by message number and duplicate number
    copies: Counter[int] = Counter()
    match_indexes: dict[tuple[int, str], int] = {}
    for event in events:
        match event:
            case Event(at_ms, EventKind.SENT, _, Message() as message, number):
                if is_informative(message, match_indexes):
                    arrows[number, 0] = Arrow(message, label_for(message), at_ms)
            case Event(at_ms, EventKind.RECEIVED | EventKind.LOST as end, _, _, number):
                sent = arrows.get((number, 0))
                if sent is not None:
                    is_lost = end is EventKind.LOST
                    arrows[number, copies[number]] = sent._replace(ended_ms=at_ms, is_lost=is_lost)
                    copies[number] += 1
    return sorted(arrows.values(), key=lambda arrow: arrow.sent_ms)


def merge_repeats(arrows: Iterable[Arrow]) -> list[Arrow]:
    """Merge consecutive identical messages between the same two nodes."""
    kept: list[Arrow] = []
    last: dict[tuple[str, str], int] = {}  # index of the last arrow, by sender and recipient
    for arrow in arrows:
        link = (arrow.message.sender, arrow.message.recipient)
        before = kept[last[link]] if link in last else None
        if before is not None and (before.text, before.is_lost) == (arrow.text, arrow.is_lost):
            kept[last[link]] = before._replace(times=before.times + 1)
        else:
            last[link] = len(kept)
            kept.append(arrow)
    return kept


# --------------------------------------------------------------------- other events


def annotations_of(events: Iterable[Event]) -> list[Annotation]:
    """Describe the events that are not messages."""
    notes = []
    known = 0  # the highest commit index so far
    for event in events:
        match event:
            case Event(_, EventKind.FAULT, _, str() as text):
                pass
            case Event(_, EventKind.PROCESS, _, ProcessEvent() as process_event):
                text = process_event.value
            case Event(_, EventKind.ROLE, _, (Role.LEADER, term)):
                text = f"leads in term {term}"
            case Event(_, EventKind.COMMITTED, _, int() as index) if index > known:
                text, known = f"commits {index}", index
            case _:
                continue
        notes.append(Annotation(event.at_ms, event.node_id, text, event.kind))
    return notes


def periods_of(nodes: Iterable[str], events: Iterable[Event]) -> dict[str, list[Period]]:
    """Return each node's sequence of states."""
    periods: dict[str, list[Period]] = {node_id: [] for node_id in nodes}
    unpaused: dict[str, tuple[NodeState, int]] = dict.fromkeys(periods, (NodeState.FOLLOWER, 0))
    for event in events:
        node_id = event.node_id
        match event.detail:
            case (Role() as role, int() as term):
                unpaused[node_id] = (_ROLES[role], term)
                state = unpaused[node_id]
            case ProcessEvent.STARTED:
                unpaused[node_id] = state = (NodeState.FOLLOWER, unpaused[node_id][1])
            case ProcessEvent.RESUMED:
                state = unpaused[node_id]
            case ProcessEvent.PAUSED:
                state = (NodeState.PAUSED, unpaused[node_id][1])
            case ProcessEvent.CRASHED:
                state = (NodeState.DOWN, unpaused[node_id][1])
            case _:
                continue
        periods[node_id].append(Period(event.at_ms, *state))
    return periods


_ROLES = {
    Role.FOLLOWER: NodeState.FOLLOWER,
    Role.PRE_CANDIDATE: NodeState.FOLLOWER,
    Role.CANDIDATE: NodeState.CANDIDATE,
    Role.LEADER: NodeState.LEADER,
}
