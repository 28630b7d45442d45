"""Moments at which trouble is worst: a fault may wait for one, and strikes in the midst of it."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from anchor.raft import ProgressState, Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.simulation.node import Node


class Trigger(Enum):
    """What a node has just come to. A fault that waits for it finds nothing done about it yet."""

    ANY = "at any time"
    CANDIDATE = "a node asks for votes"
    ELECTED = "a leader was elected, and has committed nothing yet"
    UNCOMMITTED = "a leader has entries that are not committed"
    CHANGING = "a configuration is in force that is not committed"
    JOINT = "a joint configuration is in force"
    TRANSFERRING = "a leader hands over"
    SENDING_SNAPSHOT = "a member is sent a snapshot"
    INSTALLING = "a member has installed a snapshot that is not durable yet"


def predicate_for(moment: Trigger) -> Callable[[Node], bool]:
    """Give what says whether a node, which has just done something, is in such a moment."""
    return _PREDICATES[moment]


def _is_changing(node: Node) -> bool:
    return node.raft.configuration_index > node.raft.commit_index


def _has_committed_in_term(node: Node) -> bool:
    return node.disk.written.term(node.raft.commit_index) == node.raft.term


def _sends_snapshot(node: Node) -> bool:
    return any(each.state is ProgressState.SNAPSHOT for each in node.raft.progress.values())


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
}
