"""Checkers of more than one core; those of the core alone are in ``tests.raft.invariants``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.raft.invariants import Checker, require

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.raft import Configuration
    from tests.raft.server import Server
    from tests.simulation.node import Node

MAX_PROMOTION_LAG = 100  # entries; the product waits until it is less


class LeaseSafety(Checker):
    """Thesis §6.4.1: once a leader has committed anything, no earlier one answers by its lease.

    Only where clocks may be trusted. It sees what clients would have to ask for at that moment.
    """

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._newest_term = 0

    def changed(self, server: Server) -> None:
        """Look for leases whenever a leader has committed the first entry of its term."""
        term, node = server.raft.term, self._nodes[server.id]
        if term <= self._newest_term or not node.is_leader:
            return
        if node.disk.written.term(node.raft.commit_index) == term:
            self._newest_term = term
            for other in self._nodes.values():
                is_stale = other.is_leader and other.raft.term < term and other.has_lease()
                require(not is_stale, "a stale lease", other.id, node.id, term)


class PromotionSafety(Checker):
    """Thesis §4.2.1: who joins gets its vote once it has caught up: commits have to wait for it."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._before: dict[str, Configuration] = {}

    def changed(self, server: Server) -> None:
        """Look at the logs of those whom a leader has just given a vote."""
        raft = server.raft
        before = self._before.get(server.id, raft.configuration)
        self._before[server.id] = raft.configuration
        if before is raft.configuration or not self._nodes[server.id].is_leader:
            return
        for learner in before.learners & raft.configuration.voters:
            if before.members[learner].promote:
                lag = raft.commit_index - self._nodes[learner].disk.written.last_index
                require(lag <= MAX_PROMOTION_LAG, "a vote for who is far behind", learner, lag)
