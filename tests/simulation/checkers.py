"""Invariants that involve more than the Raft core. See also ``tests.support.raft.invariants``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.raft.invariants import Checker, require

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.raft import Configuration
    from tests.simulation.world.node import Node
    from tests.support.raft.server import Server

MAX_PROMOTION_LAG = 100  # entries; the product promotes a learner only when its lag is smaller


class LeaseSafety(Checker):
    """Thesis §6.4.1: once a leader has committed an entry, no earlier leader has a valid lease.

    This holds only when clocks are reliable. The check does not depend on a client reading at the
    critical instant.
    """

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._newest_term = 0

    def changed(self, server: Server) -> None:
        """Check for stale leases when a leader commits the first entry of its term."""
        term, node = server.raft.term, self._nodes[server.id]
        if term <= self._newest_term or not node.is_leader:
            return
        if node.disk.written.term(node.raft.commit_index) == term:
            self._newest_term = term
            for other in self._nodes.values():
                is_stale = other.is_leader and other.raft.term < term and other.has_lease()
                require(not is_stale, "a stale lease", other.id, node.id, term)


class PromotionSafety(Checker):
    """Thesis §4.2.1: a learner is promoted only after it has caught up, or commits would stall."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._before: dict[str, Configuration] = {}

    def changed(self, server: Server) -> None:
        """Check the lag of the learners that a leader has just promoted."""
        raft = server.raft
        before = self._before.get(server.id, raft.configuration)
        self._before[server.id] = raft.configuration
        if before is raft.configuration or not self._nodes[server.id].is_leader:
            return
        for learner in before.learners & raft.configuration.voters:
            if before.members[learner].promote:
                lag = raft.commit_index - self._nodes[learner].disk.written.last_index
                require(lag <= MAX_PROMOTION_LAG, "lagging learner promoted", learner, lag)
