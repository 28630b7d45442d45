"""What goes wrong in a simulated world. Each fault begins at a time of its own and ends by itself.

It strikes at ``at_ms``, or as soon after it as a node comes to the ``moment`` that it waits for.
``whom`` is a node's id, ``leader``, ``follower`` or ``any``, found when it strikes; or ``it``: the
node that the moment is about.

A fault draws from chance of its own, so taking others away changes nothing about it; that is what
lets ``tests.simulation.shrinking`` find those that matter.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, ClassVar, TypeAlias

from anchor.raft import FreeSpace
from tests.simulation.moments import Trigger

if TYPE_CHECKING:
    import random
    from collections.abc import Set as AbstractSet

    from tests.simulation.cluster import Cluster
    from tests.simulation.network import NetworkConditions
    from tests.simulation.node import Node

Links: TypeAlias = "list[tuple[str, str]]"

LEADER, FOLLOWER, ANY, TRIGGERING = "leader", "follower", "any", "it"

_TARGET_NAMES = {LEADER: "the leader", FOLLOWER: "a follower", ANY: "any node"}
_BASE_FIELDS = {"at_ms", "whom", "lasts_ms", "moment"}  # what all faults have


@dataclass(frozen=True, slots=True)
class Fault:
    """Something that goes wrong for a while."""

    at_ms: float
    target: str = ANY
    duration_ms: float = 0.0
    trigger: Trigger = field(default=Trigger.ANY, kw_only=True)

    name: ClassVar[str] = "nothing"
    is_cluster_wide: ClassVar[bool] = False  # then ``whom`` means nothing

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Let it happen, and plan its end."""
        raise NotImplementedError

    def __str__(self) -> str:
        """Say what is planned: ``at 1200 ms: crash of the leader for 300 ms``."""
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

    def find_target(self, cluster: Cluster, chance: random.Random) -> Node:
        """Whom it strikes."""
        if self.target in cluster.nodes:
            return cluster.nodes[self.target]
        leader = cluster.leader()
        if self.target == LEADER and leader is not None:
            return leader
        others = [node for node in cluster.members() if self.target == ANY or node is not leader]
        return chance.choice(others or list(cluster.nodes.values()))


@dataclass(frozen=True, slots=True)
class Crash(Fault):
    """Power is lost. Of the writes that were not synced, the oldest few may be there afterwards."""

    name: ClassVar[str] = "crash"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Lose power; the state may have been flushed a moment ago, or long ago."""
        node = self.find_target(cluster, chance)
        if node.up and chance.random() < 0.3:
            node.disk.flush()
        node.crash(keep=chance.choice((0, 0, 1, 2, 5)))
        cluster.later(self.duration_ms, node.start)


@dataclass(frozen=True, slots=True)
class CrashAll(Fault):
    """The power of the whole site is lost. Nodes come back one after the other."""

    name: ClassVar[str] = "crash of all"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Lose power everywhere."""
        for node in cluster.nodes.values():
            node.crash(keep=chance.choice((0, 1, 3)))
            cluster.later(self.duration_ms * (0.5 + chance.random()), node.start)


@dataclass(frozen=True, slots=True)
class Pause(Fault):
    """A process stops where it is, and does not know it afterwards."""

    name: ClassVar[str] = "pause"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """SIGSTOP, and SIGCONT."""
        node = self.find_target(cluster, chance)
        node.pause()
        cluster.later(self.duration_ms, node.resume)


@dataclass(frozen=True, slots=True)
class LinkFault(Fault):
    """Links that carry nothing. Which ones, the kinds of cuts decide."""

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Cut them, and mend them."""
        description, links = self.choose_links(cluster, chance)
        cluster.trace.fault("", description)
        for link in links:
            cluster.network.cut(*link)
        cluster.later(self.duration_ms, self._restore, cluster, description, links)

    def choose_links(self, cluster: Cluster, chance: random.Random) -> tuple[str, Links]:
        """Choose pairs of a sender and a recipient, and say in words what that means."""
        raise NotImplementedError

    @staticmethod
    def _restore(cluster: Cluster, description: str, links: Links) -> None:
        cluster.trace.fault("", f"no more: {description}")
        for link in links:
            cluster.network.restore(*link)


@dataclass(frozen=True, slots=True)
class Partition(LinkFault):
    """One node and ``companions`` others on one side, all others on the other."""

    companions: int = 0
    name: ClassVar[str] = "partition"

    def choose_links(self, cluster: Cluster, chance: random.Random) -> tuple[str, Links]:
        """All links between the sides."""
        node = self.find_target(cluster, chance)
        others = [i for i in cluster.nodes if i != node.id]
        side = {node.id, *chance.sample(others, min(self.companions, len(others)))}
        return links_between(side, cluster.nodes.keys() - side)


@dataclass(frozen=True, slots=True)
class OneWayPartition(LinkFault):
    """A node that hears everybody and is heard by nobody; or, ``deaf``, the other way round."""

    inbound: bool = False
    name: ClassVar[str] = "one-way cut"

    def choose_links(self, cluster: Cluster, chance: random.Random) -> tuple[str, Links]:
        """All links in one direction."""
        node = self.find_target(cluster, chance)
        others = [i for i in cluster.nodes if i != node.id]
        if self.inbound:
            return f"{node.id} hears nobody", [(i, node.id) for i in others]
        return f"nobody hears {node.id}", [(node.id, i) for i in others]


@dataclass(frozen=True, slots=True)
class BridgePartition(LinkFault):
    """Two sides that only one node is in touch with."""

    name: ClassVar[str] = "bridge"

    def choose_links(self, cluster: Cluster, chance: random.Random) -> tuple[str, Links]:
        """All links between the sides but for those of the bridge."""
        bridge = self.find_target(cluster, chance).id
        others = [i for i in cluster.nodes if i != bridge]
        chance.shuffle(others)
        left = set(others[: len(others) // 2])
        return links_between(left, set(others) - left)


@dataclass(frozen=True, slots=True)
class Flapping(Fault):
    """A node's links that come and go."""

    interval_ms: float = 150.0
    name: ClassVar[str] = "flapping"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Cut them again and again."""
        node = self.find_target(cluster, chance)
        for number in range(int(self.duration_ms / self.interval_ms / 2)):
            cut = Partition(0, node.id, self.interval_ms)
            cluster.later(2 * number * self.interval_ms, cut.inject, cluster, chance)


@dataclass(frozen=True, slots=True)
class SlowDisk(Fault):
    """Syncs take long. Over a second, the disk counts as stalled."""

    sync_ms: float = 300.0
    name: ClassVar[str] = "slow disk"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Slow it down."""
        node = self.find_target(cluster, chance)
        cluster.trace.fault(node.id, f"syncs take {self.sync_ms:.0f} ms")
        cluster.later(self.duration_ms, node.sync_ms.override(self.sync_ms))


@dataclass(frozen=True, slots=True)
class FullDisk(Fault):
    """A node has no room for values, or for no commands at all."""

    name: ClassVar[str] = "full disk"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Fill it."""
        node = self.find_target(cluster, chance)
        space = chance.choice((FreeSpace.LOW, FreeSpace.VOTES_ONLY))
        cluster.trace.fault(node.id, f"its disk has room for {space.name.lower()}")
        node.do(lambda: node.raft.set_free_space(space))
        cluster.later(self.duration_ms, node.do, lambda: node.raft.set_free_space(FreeSpace.PLENTY))


@dataclass(frozen=True, slots=True)
class ClockSkew(Fault):
    """A node's clock runs at another speed, or jumps ahead by ``jump_ms`` as after a sleep."""

    rate: float = 1.0
    jump_ms: float = 0.0
    name: ClassVar[str] = "wrong clock"

    def inject(self, cluster: Cluster, chance: random.Random) -> None:
        """Put it wrong."""
        node = self.find_target(cluster, chance)
        cluster.trace.fault(
            node.id,
            f"its clock jumps by {self.jump_ms:.0f} ms and runs at {self.rate:.2f}",
        )
        node.jump_clock(self.jump_ms)
        cluster.later(self.duration_ms, node.rate.override(self.rate))


@dataclass(frozen=True, slots=True)
class DegradedNetwork(Fault):
    """Bad weather in the network."""

    conditions: NetworkConditions | None = None
    name: ClassVar[str] = "storm"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, chance: random.Random) -> None:  # noqa: ARG002 - has none
        """Let it begin."""
        if self.conditions is not None:
            cluster.trace.fault("", f"bad weather: {self.conditions}")
            cluster.later(self.duration_ms, cluster.network.conditions.override(self.conditions))


def links_between(side: AbstractSet[str], other: AbstractSet[str]) -> tuple[str, Links]:
    """Choose all links from one side to the other, and back."""
    pairs = [(a, b) for a in sorted(side) for b in sorted(other)]
    return (
        f"cut off from each other: {' '.join(sorted(side))} | {' '.join(sorted(other))}",
        [*pairs, *((b, a) for a, b in pairs)],
    )
