"""What simulated nodes remember of each other's disks, and tell: ``old_copy`` of ``anchor.node``.

Asking takes no time, being answered does. An answer may come when the node has long moved on, and
even then nobody may be accused whose disk has forgotten nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.node.membership.corruption_check import CorruptionCheck
from anchor.raft import Role
from anchor.transport import CompareDigest
from tests.raft.invariants import require

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.raft import AckedState
    from anchor.transport import Transport
    from tests.simulation.node import Node

RESPONSE_DELAY_MS = 5.0


class RollbackDetector:
    """One node's part in it, for one life."""

    def __init__(self, node: Node, nodes: Mapping[str, Node]) -> None:
        self._node = node
        self._nodes = nodes
        machine = node.replica.machine
        self._digests = CorruptionCheck(
            node.raft, machine, cast("Transport", self), self._on_mismatch
        )

    def reachable_peers(self) -> list[Node]:
        """Who would answer now."""
        return [
            other
            for other in self._nodes.values()
            if other is not self._node and self._can_reach(other)
        ]

    def _can_reach(self, other: Node) -> bool:
        return other.up and not other.is_paused and self._node.is_linked_to(other)

    def progress_of(self, other: Node) -> AckedState:
        """What this node remembers of another one's disk."""
        return self._node.raft.acked_state(other.identity.incarnation)

    def check_at_startup(self) -> bool:
        """Ask before the node takes part; whether it may."""
        for other in self.reachable_peers():
            if self._node.up:
                self._on_response(other.rollback_detector.progress_of(self._node))
        return self._node.up

    def check_periodically(self) -> None:
        """Ask while it runs; whoever leads also tells the others whose disks have what."""
        for other in self.reachable_peers():
            progress = other.rollback_detector.progress_of(self._node)
            self._node.after(
                RESPONSE_DELAY_MS, lambda progress=progress: self._on_response(progress)
            )  # type: ignore[misc]
        if self._node.raft.role is Role.LEADER:
            self._digests.compare(self._node.raft.configuration.voters)

    def _on_response(self, progress: AckedState) -> None:
        node, raft = self._node, self._node.raft
        if progress.is_lost_by(raft.term, raft.last_log_index):
            require(node.disk.is_copy, "who forgot nothing is accused", node.id, progress)
            node.on_rollback_detected()

    # ----------------------------------------------------------------- digests' transport

    def connected(self, member_id: str) -> bool:
        """Whether this member would answer, and is the one we know."""
        other = self._nodes[member_id]
        return self._can_reach(other) and other.identity.is_in(self._node.raft.configuration)

    def compare_digest(
        self, member_id: str, index: int, right: bytes, held_by: Sequence[int], _seconds: float
    ) -> bytes | None:
        """Ask a member."""
        holders = (self._node.identity.incarnation, *held_by)
        request = CompareDigest(self._node.id, index, right, holders)
        return self._nodes[member_id].rollback_detector._digests.on_request(request)

    def _on_mismatch(self, reason: str) -> None:
        raise AssertionError(f"{self._node.id}: {reason}")
