"""Process, network, disk and clock faults. Each has a start time and heals automatically.

A fault is injected at ``at_ms``, or when a node next reaches the ``trigger`` state after that time.
``target`` is a node ID, or ``leader``, ``follower`` or ``any`` (resolved at injection), or
``triggering``: the node that reached the trigger state.

Each fault has its own random generator, so removing other faults does not change it. Shrinking
depends on this.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, ClassVar

from anchor.raft import FreeSpace
from tests.simulation.faults.triggers import Trigger

if TYPE_CHECKING:
    import random
    from collections.abc import Set as AbstractSet

    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.network import NetworkConditions
    from tests.simulation.world.node import Node

type Links = list[tuple[str, str]]

LEADER, FOLLOWER, ANY, TRIGGERING = "leader", "follower", "any", "triggering"

_TARGET_NAMES = {
    LEADER: "the leader",
    FOLLOWER: "a follower",
    ANY: "any node",
    TRIGGERING: "the triggering node",
}
_BASE_FIELDS = {"at_ms", "target", "duration_ms", "trigger"}  # the fields of the base class


@dataclass(frozen=True, slots=True)
class Fault:
    """A temporary fault."""

    at_ms: float
    target: str = ANY
    duration_ms: float = 0.0
    trigger: Trigger = field(default=Trigger.ANY, kw_only=True)

    name: ClassVar[str] = "nothing"
    is_cluster_wide: ClassVar[bool] = False  # if True, ``target`` is ignored

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Inject the fault and schedule its end."""
        raise NotImplementedError

    def __str__(self) -> str:
        """Describe the fault: ``at 1200 ms: crash of the leader for 300 ms``."""
        text = f"at {self.at_ms:.0f} ms: {self.name}"
        if not self.is_cluster_wide:
            text += f" of {_TARGET_NAMES.get(self.target, self.target)}"
        if self.duration_ms:
            text += f" for {self.duration_ms:.0f} ms"
        if self.trigger is not Trigger.ANY:
            text += f", as soon as {self.trigger.value}"
        own_fields = [each for each in fields(self) if each.name not in _BASE_FIELDS]
        return "".join(
            [text, *(f", {each.name} {getattr(self, each.name)}" for each in own_fields)]
        )

    def find_target(self, cluster: Cluster, rng: random.Random) -> Node:
        """Return the node that the fault applies to."""
        if self.target in cluster.nodes:
            return cluster.nodes[self.target]
        leader = cluster.leader()
        if self.target == LEADER and leader is not None:
            return leader
        others = [node for node in cluster.members() if self.target == ANY or node is not leader]
        return rng.choice(others or list(cluster.nodes.values()))


@dataclass(frozen=True, slots=True)
class Crash(Fault):
    """Power loss on one node. A prefix of the unsynced writes may survive."""

    name: ClassVar[str] = "crash"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Crash the node, sometimes right after a flush of its state."""
        node = self.find_target(cluster, rng)
        if node.up and rng.random() < 0.3:
            node.disk.flush()
        node.crash(keep=rng.choice((0, 0, 1, 2, 5)))
        cluster.later(self.duration_ms, node.start)


@dataclass(frozen=True, slots=True)
class CrashAll(Fault):
    """Power loss on all nodes, which then restart at different times."""

    name: ClassVar[str] = "crash of all"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        for node in cluster.nodes.values():
            node.crash(keep=rng.choice((0, 1, 3)))
            cluster.later(self.duration_ms * (0.5 + rng.random()), node.start)


@dataclass(frozen=True, slots=True)
class Pause(Fault):
    """A process is suspended, as by SIGSTOP and SIGCONT."""

    name: ClassVar[str] = "pause"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        node.pause()
        cluster.later(self.duration_ms, node.resume)


@dataclass(frozen=True, slots=True)
class LinkFault(Fault):
    """Base class for faults that drop all traffic on some links."""

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Cut the links and schedule their restoration."""
        description, links = self.choose_links(cluster, rng)
        cluster.trace.fault("", description)
        for link in links:
            cluster.network.cut(*link)
        cluster.later(self.duration_ms, self._restore, cluster, description, links)

    def choose_links(self, cluster: Cluster, rng: random.Random) -> tuple[str, Links]:
        """Return a description and the (sender, recipient) pairs to cut."""
        raise NotImplementedError

    @staticmethod
    def _restore(cluster: Cluster, description: str, links: Links) -> None:
        cluster.trace.fault("", f"healed: {description}")
        for link in links:
            cluster.network.restore(*link)


@dataclass(frozen=True, slots=True)
class Partition(LinkFault):
    """Separates the target and ``companions`` other nodes from the rest."""

    companions: int = 0
    name: ClassVar[str] = "partition"

    def choose_links(self, cluster: Cluster, rng: random.Random) -> tuple[str, Links]:
        """Choose all links between the two sides."""
        node = self.find_target(cluster, rng)
        others = [i for i in cluster.nodes if i != node.id]
        side = {node.id, *rng.sample(others, min(self.companions, len(others)))}
        return links_between(side, cluster.nodes.keys() - side)


@dataclass(frozen=True, slots=True)
class OneWayPartition(LinkFault):
    """Drops all traffic from a node, or all traffic to it if ``inbound``."""

    inbound: bool = False
    name: ClassVar[str] = "one-way cut"

    def choose_links(self, cluster: Cluster, rng: random.Random) -> tuple[str, Links]:
        """Choose all of the node's links in one direction."""
        node = self.find_target(cluster, rng)
        others = [i for i in cluster.nodes if i != node.id]
        if self.inbound:
            return f"traffic to {node.id} is dropped", [(i, node.id) for i in others]
        return f"traffic from {node.id} is dropped", [(node.id, i) for i in others]


@dataclass(frozen=True, slots=True)
class BridgePartition(LinkFault):
    """A partition in which one node can still reach both sides."""

    name: ClassVar[str] = "bridge"

    def choose_links(self, cluster: Cluster, rng: random.Random) -> tuple[str, Links]:
        """Choose all links between the two sides, except those of the bridge node."""
        bridge = self.find_target(cluster, rng).id
        others = [i for i in cluster.nodes if i != bridge]
        rng.shuffle(others)
        left = set(others[: len(others) // 2])
        return links_between(left, set(others) - left)


@dataclass(frozen=True, slots=True)
class Flapping(Fault):
    """A node is repeatedly partitioned and reconnected."""

    interval_ms: float = 150.0
    name: ClassVar[str] = "flapping"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        for number in range(int(self.duration_ms / self.interval_ms / 2)):
            cut = Partition(0, node.id, self.interval_ms)
            cluster.later(2 * number * self.interval_ms, cut.inject, cluster, rng)


@dataclass(frozen=True, slots=True)
class SlowDisk(Fault):
    """Syncs are slow. A disk counts as stalled when a sync takes over a second."""

    sync_ms: float = 300.0
    name: ClassVar[str] = "slow disk"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        cluster.trace.fault(node.id, f"syncs take {self.sync_ms:.0f} ms")
        cluster.later(self.duration_ms, node.sync_ms.override(self.sync_ms))


@dataclass(frozen=True, slots=True)
class FullDisk(Fault):
    """A node has too little free space to accept values, or to accept any command."""

    name: ClassVar[str] = "full disk"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        space = rng.choice((FreeSpace.LOW, FreeSpace.VOTES_ONLY))
        cluster.trace.fault(node.id, f"free disk space: {space.name.lower()}")
        node.do(lambda: node.raft.set_free_space(space))
        cluster.later(self.duration_ms, node.do, lambda: node.raft.set_free_space(FreeSpace.PLENTY))


@dataclass(frozen=True, slots=True)
class ClockSkew(Fault):
    """A node's clock runs at the wrong rate, or jumps ahead by ``jump_ms`` as after a suspend."""

    rate: float = 1.0
    jump_ms: float = 0.0
    name: ClassVar[str] = "clock skew"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        cluster.trace.fault(
            node.id,
            f"its clock jumps by {self.jump_ms:.0f} ms and runs at {self.rate:.2f}",
        )
        node.jump_clock(self.jump_ms)
        cluster.later(self.duration_ms, node.rate.override(self.rate))


@dataclass(frozen=True, slots=True)
class DegradedNetwork(Fault):
    """The whole network loses, duplicates and delays messages."""

    conditions: NetworkConditions | None = None
    name: ClassVar[str] = "degraded network"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:  # noqa: ARG002 - uses no randomness
        if self.conditions is not None:
            cluster.trace.fault("", f"degraded network: {self.conditions}")
            cluster.later(self.duration_ms, cluster.network.conditions.override(self.conditions))


def links_between(side: AbstractSet[str], other: AbstractSet[str]) -> tuple[str, Links]:
    """Return a description and all links between two sides, in both directions."""
    pairs = [(a, b) for a in sorted(side) for b in sorted(other)]
    return (
        f"partition: {' '.join(sorted(side))} | {' '.join(sorted(other))}",
        [*pairs, *((b, a) for a, b in pairs)],
    )
