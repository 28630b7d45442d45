"""Administrative operations, which are scheduled like faults and overlap with them."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from math import inf
from typing import TYPE_CHECKING, ClassVar, cast

from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.fsm import Compact, encode_command
from anchor.node.events import Events
from anchor.node.membership.promotion import is_caught_up
from anchor.node.membership.protocol_version import ProtocolNegotiator
from anchor.raft import Configuration, Member, RejectedError
from tests.simulation.faults.basic import Fault

if TYPE_CHECKING:
    import random
    from collections.abc import Iterable

    from anchor.transport import Transport
    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.node import Node

RETRY_INTERVAL_MS = 50.0


@dataclass(frozen=True, slots=True)
class LeadershipTransfer(Fault):
    """A leadership transfer."""

    name: ClassVar[str] = "transfer"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        leader, target = cluster.leader(), self.find_target(cluster, rng).id
        if leader is None:
            return
        if target == leader.id:
            target = rng.choice([i for i in cluster.nodes if i != leader.id])

        def transfer() -> None:
            try:
                leader.raft.transfer_leadership(target)
            except RejectedError as error:
                cluster.trace.count(f"transfer {type(error).__name__}")
            else:
                cluster.trace.fault(leader.id, f"transfers leadership to {target}")

        leader.do(transfer)


@dataclass(frozen=True, slots=True)
class Snapshot(Fault):
    """A node takes a snapshot and keeps ``tail`` entries of its log."""

    tail: int = 0
    name: ClassVar[str] = "snapshot"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        node.do(lambda: node.compact(self.tail))


@dataclass(frozen=True, slots=True)
class Compaction(Fault):
    """Compaction of the MVCC history up to a random revision or the current one."""

    name: ClassVar[str] = "compaction"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        if node.up and node.replica.machine.revision:
            newest = node.replica.machine.revision
            revision = rng.choice((newest, rng.randint(0, newest)))
            cluster.trace.fault(node.id, f"compacts up to revision {revision}")
            node.write(encode_command(Compact(revision)), None, IgnoredOutcome())


@dataclass(frozen=True, slots=True)
class Upgrade(Fault):
    """All nodes leave an old release, at random times within ``spread_ms``.

    With 0, that is a full stop. Otherwise it is a rolling upgrade that ignores readiness, which may
    interrupt the service but must lose nothing.
    """

    spread_ms: float = 0.0
    name: ClassVar[str] = "upgrade"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        def restart(node: Node, down_ms: float) -> None:
            was_up = node.up
            install_this_release(cluster, node)
            if was_up:
                cluster.later(down_ms, node.start)

        for node in cluster.nodes.values():
            cluster.later(rng.uniform(0, self.spread_ms), restart, node, rng.uniform(1, 300))
        raise_protocol(cluster)


def install_this_release(cluster: Cluster, node: Node) -> None:
    """Stop a node that runs an old release, and replace its program."""
    if node.is_old:
        node.crash()
        node.protocol = NEWEST_PROTOCOL
        cluster.trace.fault(node.id, "upgraded")


def raise_protocol(cluster: Cluster) -> None:
    """Run the upgraded leaders' periodic negotiation until the cluster has the base protocol."""
    leader = cluster.leader()
    if leader is not None and not leader.is_old:
        if leader.raft.cluster_supports(BASE_PROTOCOL):
            return
        leader.do(lambda: _negotiate(leader))
    cluster.agenda.after(RETRY_INTERVAL_MS, raise_protocol, cluster)


def _negotiate(leader: Node) -> None:
    no_transport = cast("Transport", None)  # The base needs no queries.
    ProtocolNegotiator(leader.raft, no_transport, Events(), BASE_PROTOCOL).try_upgrade()


class IgnoredOutcome:
    """A pending request whose outcome is ignored."""

    deadline = inf

    def resolve(self, outcome: object) -> None:
        """Ignore the outcome."""


@dataclass(frozen=True, slots=True)
class ChangeMembers(Fault):
    """A membership change to these ``voters`` and ``learners``, or to random ones if empty."""

    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    name: ClassVar[str] = "membership change"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Retry the change on the current leader until it is committed or the time is up."""
        voters, learners = set(self.voters), set(self.learners)
        if not voters:
            ids = sorted(cluster.nodes)
            voters = set(rng.sample(ids, rng.randint(max(1, len(ids) // 2), len(ids))))
            learners = {i for i in ids if i not in voters and rng.random() < 0.4}
        description = f"change to voters {' '.join(sorted(voters))}"
        if learners:
            description += f", learners {' '.join(sorted(learners))}"
        cluster.trace.fault("", description)
        self._attempt(cluster, frozenset(voters), frozenset(learners), cluster.agenda.now_ms)

    def _attempt(
        self, cluster: Cluster, voters: frozenset[str], learners: frozenset[str], began_ms: float
    ) -> None:
        leader = cluster.leader()
        if leader is not None and not leader.is_paused:
            committed = leader.raft.committed_configuration
            if (
                committed.voters == voters
                and committed.learners == learners
                and not committed.is_joint
            ):
                cluster.trace.count("members changed")
                return
            if cluster.node_awaiting_disk is None:  # replacing a lost disk has priority
                members = {i: cluster.nodes[i].identity.member() for i in sorted(voters | learners)}
                leader.do(lambda: self._propose(leader, members, voters))
        if cluster.agenda.now_ms - began_ms < self.duration_ms:
            cluster.later(RETRY_INTERVAL_MS, self._attempt, cluster, voters, learners, began_ms)

    @staticmethod
    def _propose(leader: Node, members: dict[str, Member], voters: frozenset[str]) -> None:
        """Propose the next step as the product does: new members catch up as learners first."""
        configuration = leader.raft.configuration
        new_members = [members[i] for i in members if i not in configuration.members]
        if new_members:
            target = with_learners(configuration, new_members)
        elif all(is_caught_up(leader.raft, i) for i in voters - configuration.voters):
            target = replace(
                configuration,
                members=members,
                voters=voters,
                voters_outgoing=frozenset(),
                learners=frozenset(members.keys() - voters),
            )
        else:
            return
        with suppress(RejectedError):  # the caller retries
            leader.raft.propose_configuration(target)


@dataclass(frozen=True, slots=True)
class Join(Fault):
    """A node joins as a learner and is promoted once it has caught up."""

    name: ClassVar[str] = "join"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Retry the join on the current leader until it is committed or the time is up."""
        leader = cluster.leader()
        known = leader.raft.configuration.members if leader else cluster.nodes.keys()
        non_members = [i for i in cluster.nodes if i not in known]
        if self.target in cluster.nodes:
            non_members = [self.target]
        if non_members:
            joiner = rng.choice(non_members)
            cluster.trace.fault(joiner, "wants to join")
            self._attempt(cluster, cluster.nodes[joiner], cluster.agenda.now_ms)

    def _attempt(self, cluster: Cluster, joiner: Node, began_ms: float) -> None:
        leader = cluster.leader()
        if leader is not None:
            if joiner.id in leader.raft.committed_configuration.members:
                cluster.trace.count("joined")
                return
            if cluster.node_awaiting_disk is None:
                # Use the current incarnation: the disk may have been lost since the last attempt.
                member = joiner.identity.member(promote=True)
                leader.do(lambda: self._propose(leader, member))
        if cluster.agenda.now_ms - began_ms < self.duration_ms:
            cluster.later(RETRY_INTERVAL_MS, self._attempt, cluster, joiner, began_ms)

    @staticmethod
    def _propose(leader: Node, joiner: Member) -> None:
        if joiner.id not in leader.raft.configuration.members:
            with suppress(RejectedError):  # the caller retries
                leader.raft.propose_configuration(
                    with_learners(leader.raft.configuration, [joiner])
                )


def with_learners(configuration: Configuration, new_members: Iterable[Member]) -> Configuration:
    """Return the configuration with these members added as learners."""
    members = {member.id: member for member in new_members}
    return replace(
        configuration,
        members={**configuration.members, **members},
        learners=configuration.learners | members.keys(),
    )
