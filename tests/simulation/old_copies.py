"""Older copies of disks that are put back: by then they have forgotten what was promised since."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from tests.raft.invariants import require
from tests.simulation.faults import Fault
from tests.simulation.lost_disks import SETTLE_MS, is_expendable, replace_disk

if TYPE_CHECKING:
    import random

    from tests.simulation.cluster import Cluster
    from tests.simulation.node import Node
    from tests.simulation.state import Disk


@dataclass(frozen=True, slots=True)
class DiskRollback(Fault):
    """A disk is copied, and a while later the copy takes its place.

    Only what a cluster survives: the disk is a lost one then, and somebody has to be there who
    remembers what the copy has forgotten. The node finds that out, and is let in again with it.
    """

    name: ClassVar[str] = "old copy"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Copy a disk."""
        node = self.find_target(cluster, chance)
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
        cluster.trace.fault(node.id, f"a copy of its disk is put back that ends at {last_index}")
        node.restore_disk(copy)
        node.start()
        require(not node.up, "an older copy of a disk takes part", node.id, witnesses)
        replace_disk(cluster, node)
