"""Simulates the product's detection of rolled-back data directories.

A node asks its peers which term and index they know its disk to have reached. Requests are instant
but responses are delayed. Even a very late response must never make a healthy node report a
rollback.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.node.membership.corruption_check import CorruptionCheck
from anchor.raft import Role
from anchor.transport import CompareDigest
from tests.support.raft.invariants import require

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.raft import AckedState
    from anchor.storage.log.stable import Divergence
    from anchor.transport import Transport
    from tests.simulation.world.node import Node

RESPONSE_DELAY_MS = 5.0


class RollbackDetector:
    """One node's rollback detection, recreated on each start."""

    def __init__(self, node: Node, nodes: Mapping[str, Node]) -> None:
        self._node = node
        self._nodes = nodes
        machine = node.replica.machine
        self._digests = CorruptionCheck(
            node.raft, machine, cast("Transport", self), self._on_mismatch
        )

    def reachable_peers(self) -> list[Node]:
        """Return the nodes that would respond now."""
        return [
            other
            for other in self._nodes.values()
            if other is not self._node and self._can_reach(other)
        ]

    def _can_reach(self, other: Node) -> bool:
        return other.up and not other.is_paused and self._node.is_linked_to(other)

    def progress_of(self, other: Node) -> AckedState:
        """Return what this node knows about another node's disk."""
        return self._node.raft.acked_state(other.identity.incarnation)

    def check_at_startup(self) -> bool:
        """Query the peers at startup. Return whether the node may participate."""
        for other in self.reachable_peers():
            if self._node.up:
                self._on_response(other.rollback_detector.progress_of(self._node))
        return self._node.up

    def check_periodically(self) -> None:
        """Query the peers again. A leader also compares digests, which spreads what it knows."""
        for other in self.reachable_peers():
            progress = other.rollback_detector.progress_of(self._node)
            self._node.after(
                RESPONSE_DELAY_MS, lambda progress=progress: self._on_response(progress)
            )
        if self._node.raft.role is Role.LEADER:
            self._digests.compare()

    def _on_response(self, progress: AckedState) -> None:
        node, raft = self._node, self._node.raft
        if progress.is_lost_by(raft.term, raft.last_log_index):
            require(node.disk.is_copy, "false rollback report", node.id, progress)
            node.on_rollback_detected()

    # ----------------------------------------------------------------- digests' transport

    def connected(self, member_id: str) -> bool:
        """Return whether the member is reachable and has the expected incarnation."""
        other = self._nodes[member_id]
        return self._can_reach(other) and other.identity.is_in(self._node.raft.configuration)

    def compare_digest(
        self, member_id: str, index: int, right: bytes, held_by: Sequence[int], _seconds: float
    ) -> bytes | None:
        """Send a digest comparison to a member."""
        holders = (self._node.identity.incarnation, *held_by)
        request = CompareDigest(self._node.id, index, right, holders)
        return self._nodes[member_id].rollback_detector._digests.on_request(request)

    def _on_mismatch(self, reason: Divergence) -> None:
        raise AssertionError(f"{self._node.id}: {reason}")
