"""Disk rollback: a node restarts from an old copy that lacks votes and acknowledged entries."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from tests.simulation.faults.basic import Fault
from tests.simulation.faults.lost_disk import SETTLE_MS, is_expendable, replace_disk
from tests.support.raft.invariants import require

if TYPE_CHECKING:
    import random

    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.disk import Disk
    from tests.simulation.world.node import Node


@dataclass(frozen=True, slots=True)
class DiskRollback(Fault):
    """A disk is copied, and later replaced with the copy.

    The fault is limited to what a cluster can survive: the disk must be expendable, and a reachable
    peer must know that the copy is stale. The node detects the rollback and rejoins as a
    replacement.
    """

    name: ClassVar[str] = "disk rollback"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Copy a disk and schedule the rollback."""
        node = self.find_target(cluster, rng)
        if node.up:
            cluster.later(self.duration_ms, self._stop, cluster, node, node.disk.copy(), node.disk)

    def _stop(self, cluster: Cluster, node: Node, copy: Disk, original: Disk) -> None:
        if cluster.node_awaiting_disk is None and node.up and node.disk is original:
            cluster.node_awaiting_disk = node
            node.crash()
            cluster.agenda.after(SETTLE_MS, self._roll_back, cluster, node, copy)

    def _roll_back(self, cluster: Cluster, node: Node, copy: Disk) -> None:
        term, last_index = copy.hard_state().term, copy.last_index()
        witnesses = [
            other.id
            for other in node.rollback_detector.reachable_peers()
            if other.rollback_detector.progress_of(node).is_lost_by(term, last_index)
        ]
        if node.up or not witnesses or not is_expendable(cluster, node):
            cluster.node_awaiting_disk = None
            node.start()
            return
        cluster.trace.fault(node.id, f"disk rolled back to index {last_index}")
        node.restore_disk(copy)
        node.start()
        require(not node.up, "rollback not detected", node.id, witnesses)
        replace_disk(cluster, node)
