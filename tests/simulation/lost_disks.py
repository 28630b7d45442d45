"""Disks that are lost for good. Whoever starts on a new one is somebody else, under the same id."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, ClassVar

from anchor.raft import Configuration, RejectedError
from tests.simulation.faults import Fault
from tests.simulation.operators import RETRY_INTERVAL_MS, with_learners

if TYPE_CHECKING:
    import random

    from tests.simulation.cluster import Cluster
    from tests.simulation.node import Node

SETTLE_MS = 500.0  # until others have committed, or not, what it said it has


@dataclass(frozen=True, slots=True)
class LostDisk(Fault):
    """A machine dies with its disk. Another one takes its place, as ``--replace`` has it.

    Only what a cluster survives: one at a time, and none that was counted on for what is not
    committed yet.
    """

    name: ClassVar[str] = "lost disk"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Let it die, and look after a while whether anybody needs its disk."""
        node = self.find_target(cluster, chance)
        if cluster.node_awaiting_disk is None and node.up:
            cluster.node_awaiting_disk = node
            node.crash()
            cluster.agenda.after(SETTLE_MS, self._lose, cluster, node)

    def _lose(self, cluster: Cluster, node: Node) -> None:
        if node.up or not is_expendable(cluster, node):
            cluster.node_awaiting_disk = None
            node.start()
            return
        node.lose_disk()
        cluster.trace.fault(node.id, "its disk is lost")
        cluster.agenda.after(self.duration_ms, replace_disk, cluster, node)


def replace_disk(cluster: Cluster, node: Node) -> None:
    """Ask whoever leads, until it has its vote again; also once all else is healed."""
    node.start()
    leader = cluster.leader()
    if leader is not None:
        committed = leader.raft.committed_configuration
        has_vote = node.identity.is_in(committed) and node.id in committed.voters
        if has_vote or node.id not in leader.raft.configuration.members:
            cluster.node_awaiting_disk = None
            cluster.trace.count("disk replaced")
            return
        leader.do(lambda: propose_replacement(leader, node))
    cluster.agenda.after(RETRY_INTERVAL_MS, replace_disk, cluster, node)


def propose_replacement(leader: Node, replacement: Node) -> None:
    """As the product does it: the old one's vote ends, and the new one gets one when it can."""
    configuration = leader.raft.configuration
    if replacement.id in configuration.members and not replacement.identity.is_in(configuration):
        member = replacement.identity.member(promote=True)
        without = replace(configuration, voters=configuration.voters - {member.id})
        with suppress(RejectedError):  # asked again soon
            leader.raft.propose_configuration(with_learners(without, [member]))


def is_expendable(cluster: Cluster, node: Node) -> bool:
    """Whether all others together can do without its disk, whatever they know."""
    for other in cluster.nodes.values():
        progress = other.raft.progress.get(node.id) if other.up else None
        counts_on_it = progress is not None and progress.match_index > other.raft.commit_index
        if other is not node and (other.is_paused or counts_on_it):
            return False
        if not all(has_spare_vote(each, node.id) for each in other.known_configurations()):
            return False
    return not is_a_learner_ahead(cluster, node)


def is_a_learner_ahead(cluster: Cluster, node: Node) -> bool:
    """Whether somebody without a vote has more than all others who might lead.

    If one of them has an uncommitted change that makes a voter of it, it may need that vote, and
    will not get it; while the one that has more does not know that it might campaign. Only ``node``
    can lead then, and without its disk nobody: that is for ``recover``.
    """
    others = [other for other in cluster.nodes.values() if other is not node and other.up]
    last_entries = {o.id: (o.raft.log.last_term, o.raft.log.last_index) for o in others}
    voters = [o.id for o in others if o.id in o.raft.configuration.voters]
    newest = max((last_entries[member_id] for member_id in voters), default=(0, 0))
    return any(last_entry > newest for last_entry in last_entries.values())


def has_spare_vote(configuration: Configuration, member_id: str) -> bool:
    """Whether majorities are left without this member."""
    majorities = (configuration.voters, configuration.voters_outgoing)
    return all(member_id not in voters or len(voters) >= 3 for voters in majorities)
