"""What simulated nodes remember of each other's disks, and tell: ``old_copy`` of ``anchor.node``.

Asking takes no time, being answered does. An answer may come when the node has long moved on, and
even then nobody may be accused whose disk has forgotten nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.node.membership.corruption_check import Digests
from anchor.raft import Role
from anchor.transport import CompareDigest
from tests.raft.invariants import require

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.raft import Remembered
    from anchor.transport import Transport
    from tests.simulation.node import Node

ANSWER_MS = 5.0


class Recalling:
    """One node's part in it, for one life."""

    def __init__(self, node: Node, nodes: Mapping[str, Node]) -> None:
        self._node = node
        self._nodes = nodes
        machine = node.replica.machine
        self._digests = Digests(node.raft, machine, cast("Transport", self), self._differ)

    def in_touch(self) -> list[Node]:
        """Who would answer now."""
        return [
            other
            for other in self._nodes.values()
            if other is not self._node and self._hears(other)
        ]

    def _hears(self, other: Node) -> bool:
        return other.up and not other.is_paused and self._node.is_linked_to(other)

    def of(self, other: Node) -> Remembered:
        """What this node remembers of another one's disk."""
        return self._node.raft.remembered(other.identity.incarnation)

    def ask_first(self) -> bool:
        """Ask before the node takes part; whether it may."""
        for other in self.in_touch():
            if self._node.up:
                self._be_told(other.recalling.of(self._node))
        return self._node.up

    def ask_again(self) -> None:
        """Ask while it runs; whoever leads also tells the others whose disks have what."""
        for other in self.in_touch():
            remembered = other.recalling.of(self._node)
            self._node.after(ANSWER_MS, lambda remembered=remembered: self._be_told(remembered))  # type: ignore[misc]
        if self._node.raft.role is Role.LEADER:
            self._digests.compare(self._node.raft.configuration.voters)

    def _be_told(self, remembered: Remembered) -> None:
        node, raft = self._node, self._node.raft
        if remembered.is_forgotten_by(raft.term, raft.last_log_index):
            require(node.disk.is_copy, "who forgot nothing is accused", node.id, remembered)
            node.disown_disk()

    # ----------------------------------------------------------------- digests' transport

    def connected(self, member_id: str) -> bool:
        """Whether this member would answer, and is the one we know."""
        other = self._nodes[member_id]
        return self._hears(other) and other.identity.is_in(self._node.raft.configuration)

    def compare_digest(
        self, member_id: str, index: int, right: bytes, held_by: Sequence[int], _seconds: float
    ) -> bytes | None:
        """Ask a member."""
        holders = (self._node.identity.incarnation, *held_by)
        question = CompareDigest(self._node.id, index, right, holders)
        return self._nodes[member_id].recalling._digests.asked(question)

    def _differ(self, why: str) -> None:
        raise AssertionError(f"{self._node.id}: {why}")
