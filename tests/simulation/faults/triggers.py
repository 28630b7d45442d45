"""Critical node states that a fault can wait for before it is injected."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from anchor.raft import ProgressState, Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.simulation.world.node import Node


class Trigger(Enum):
    """A state that a node has just reached. The fault is injected before the next event."""

    ANY = "at any time"
    CANDIDATE = "a node is a candidate"
    ELECTED = "a new leader has not committed an entry yet"
    UNCOMMITTED = "a leader has uncommitted entries"
    CHANGING = "a configuration change is uncommitted"
    JOINT = "a joint configuration is active"
    TRANSFERRING = "a leadership transfer is in progress"
    SENDING_SNAPSHOT = "a member is sent a snapshot"
    INSTALLING = "a member has installed a snapshot that is not durable yet"
    SWAPPING = "a node is writing to the witness"
    DEGRADED = "a leader commits without a majority"
    RESTORING = "a leader has a majority again, but the record still names holders"


def predicate_for(trigger: Trigger) -> Callable[[Node], bool]:
    """Return the predicate that tells whether a node is in the trigger state."""
    return _PREDICATES[trigger]


def _is_changing(node: Node) -> bool:
    return node.raft.configuration_index > node.raft.commit_index


def _has_committed_in_term(node: Node) -> bool:
    return node.disk.written.term(node.raft.commit_index) == node.raft.term


def _sends_snapshot(node: Node) -> bool:
    return any(each.state is ProgressState.SNAPSHOT for each in node.raft.progress.values())


def _is_restoring(node: Node) -> bool:
    record = node.raft.witness.record
    has_holders = record is not None and record.term == node.raft.term and bool(record.holders)
    return node.is_leader and has_holders and not node.raft.sole_holders


_PREDICATES: dict[Trigger, Callable[[Node], bool]] = {
    Trigger.ANY: lambda _: True,
    Trigger.CANDIDATE: lambda node: node.raft.role is Role.CANDIDATE,
    Trigger.ELECTED: lambda node: node.is_leader and not _has_committed_in_term(node),
    Trigger.UNCOMMITTED: lambda node: (
        node.is_leader and node.raft.commit_index < node.raft.last_log_index
    ),
    Trigger.CHANGING: lambda node: node.is_leader and _is_changing(node),
    Trigger.JOINT: lambda node: node.is_leader and node.raft.configuration.is_joint,
    Trigger.TRANSFERRING: lambda node: node.raft.transferring_to is not None,
    Trigger.SENDING_SNAPSHOT: _sends_snapshot,
    Trigger.INSTALLING: lambda node: node.disk.is_installing,
    Trigger.SWAPPING: lambda node: node.swaps_in_flight > 0,
    Trigger.DEGRADED: lambda node: bool(node.raft.sole_holders),
    Trigger.RESTORING: _is_restoring,
}
