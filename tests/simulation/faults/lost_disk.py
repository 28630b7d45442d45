"""Permanent disk loss. The node restarts with the same ID and a new incarnation."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from anchor.raft import Configuration, RejectedError
from tests.simulation.faults.admin import RETRY_INTERVAL_MS, with_learners
from tests.simulation.faults.basic import Fault

if TYPE_CHECKING:
    import random

    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.node import Node

SETTLE_MS = 500.0  # time for the node's last acknowledgements to take effect


@dataclass(frozen=True, slots=True)
class LostDisk(Fault):
    """A machine loses its disk and rejoins with an empty one, as with ``--replace``.

    The fault is limited to what a cluster can survive: one disk at a time, and only a disk that no
    leader is counting on for an uncommitted entry.
    """

    name: ClassVar[str] = "lost disk"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Crash the node, and check later whether the cluster can do without its disk."""
        node = self.find_target(cluster, rng)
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
        cluster.trace.fault(node.id, "disk lost")
        cluster.agenda.after(self.duration_ms, replace_disk, cluster, node)


def replace_disk(cluster: Cluster, node: Node, *, was_member: bool = False) -> None:
    """Request the replacement until the node is a voter again, even after healing."""
    node.start()
    leader = cluster.leader()
    if leader is not None:
        committed = leader.raft.committed_configuration
        has_vote = node.identity.is_in(committed) and node.id in committed.voters
        configuration = leader.raft.configuration
        # With a witness, the replacement itself removes the member for a moment.
        was_member |= configuration.witness is not None and node.id in configuration.members
        if has_vote or not (was_member or node.id in configuration.members):
            cluster.node_awaiting_disk = None
            cluster.trace.count("disk replaced")
            return
        leader.do(lambda: propose_replacement(leader, node))
    retry = partial(replace_disk, cluster, node, was_member=was_member)
    cluster.agenda.after(RETRY_INTERVAL_MS, retry)


def propose_replacement(leader: Node, replacement: Node) -> None:
    """Replace a member as the product does: remove the old voter and add a promotable learner.

    With a witness these are two changes, because the old voter is part of a joint configuration.
    """
    configuration = leader.raft.configuration
    if replacement.identity.is_in(configuration):
        return
    member = replacement.identity.member(promote=True)
    target = replace(configuration, voters=configuration.voters - {member.id})
    if configuration.witness is not None and member.id in configuration.voters:
        others = {i: each for i, each in configuration.members.items() if i != member.id}
        target = replace(target, members=others)
    else:
        target = with_learners(target, [member])
    with suppress(RejectedError):  # the caller retries
        leader.raft.propose_configuration(target)


def is_expendable(cluster: Cluster, node: Node) -> bool:
    """Return whether the cluster can lose this disk under every configuration that a node knows."""
    for other in cluster.nodes.values():
        progress = other.raft.progress.get(node.id) if other.up else None
        counts_on_it = progress is not None and progress.match_index > other.raft.commit_index
        if other is not node and (other.is_paused or counts_on_it):
            return False
        if not all(has_spare_vote(cluster, each, node) for each in other.known_configurations()):
            return False
    return not is_a_learner_ahead(cluster, node)


def is_a_learner_ahead(cluster: Cluster, node: Node) -> bool:
    """Return whether a non-voter has a newer log than every other possible leader.

    A candidate with an uncommitted change that promotes that learner may need its vote and will not
    get it, while the learner does not know that it may campaign. Then only ``node`` can become
    leader, and losing its disk requires ``recover``.
    """
    others = [other for other in cluster.nodes.values() if other is not node and other.up]
    last_entries = {o.id: (o.raft.log.last_term, o.raft.log.last_index) for o in others}
    voters = [o.id for o in others if o.id in o.raft.configuration.voters]
    newest = max((last_entries[member_id] for member_id in voters), default=(0, 0))
    return any(last_entry > newest for last_entry in last_entries.values())


def has_spare_vote(cluster: Cluster, configuration: Configuration, node: Node) -> bool:
    """Return whether every quorum is still reachable without this node.

    A voter whose disk was lost earlier does not count, even if a leader has proposed its removal.
    """
    others = (each for each in cluster.nodes.values() if each is not node)
    intact = {each.id for each in others if each.identity.is_in(configuration)}
    majorities = (configuration.voters, configuration.voters_outgoing)
    return all(node.id not in each or 2 * len(each & intact) > len(each) for each in majorities)
