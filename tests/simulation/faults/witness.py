"""Faults of the witness storage, and the operator's changes to a cluster that has a witness."""

from __future__ import annotations

import random
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from typing import ClassVar

from anchor.raft import RejectedError, Witness, WitnessRecord
from tests.simulation.faults.admin import RETRY_INTERVAL_MS, ChangeMembers
from tests.simulation.faults.basic import Fault
from tests.simulation.faults.lost_disk import replace_disk
from tests.simulation.world.cluster import Cluster
from tests.simulation.world.identity import OTHER_CLUSTER_ID
from tests.simulation.world.network import RESET_MS
from tests.simulation.world.node import Node
from tests.simulation.world.witness import (
    FIRST_LOCATION,
    HEALTHY_WITNESS,
    Stored,
    WitnessConditions,
    can_detect,
)

OTHER_LOCATION = "/other"


@dataclass(frozen=True, slots=True)
class WitnessCut(Fault):
    """One node cannot reach the witness, or its requests take effect but get no response."""

    only_responses: bool = False
    name: ClassVar[str] = "witness cut"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node, storage = self.find_target(cluster, rng), cluster.witness
        blocked = storage.blocked_responses if self.only_responses else storage.blocked_requests
        direction = "from" if self.only_responses else "to"
        cluster.trace.fault(node.id, f"traffic {direction} the witness is dropped")
        block(cluster, blocked, [node.id], self.duration_ms)


@dataclass(frozen=True, slots=True)
class WitnessOutage(Fault):
    """No node can reach the witness."""

    name: ClassVar[str] = "witness outage"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:  # noqa: ARG002 - uses no randomness
        cluster.trace.fault("", "the witness is unreachable")
        block(cluster, cluster.witness.blocked_requests, list(cluster.nodes), self.duration_ms)


def block(cluster: Cluster, blocked: Counter[str], node_ids: list[str], for_ms: float) -> None:
    """Cut the paths of these nodes for some time."""
    blocked.update(node_ids)
    cluster.later(for_ms, blocked.subtract, node_ids)


@dataclass(frozen=True, slots=True)
class UnreliableWitness(Fault):
    """The storage is slow, or loses requests and responses."""

    conditions: WitnessConditions = HEALTHY_WITNESS
    name: ClassVar[str] = "unreliable witness"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:  # noqa: ARG002 - uses no randomness
        cluster.trace.fault("", str(self.conditions))
        cluster.later(self.duration_ms, cluster.witness.conditions.override(self.conditions))


@dataclass(frozen=True, slots=True)
class Kill(Fault):
    """A process ends and its port refuses connections, so the leader does not wait for it."""

    name: ClassVar[str] = "kill"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        node.crash(keep=rng.choice((0, 5)))
        cluster.later(self.duration_ms, node.start)
        for other in cluster.nodes.values():
            if other is not node:
                other.after(RESET_MS, partial(other.raft.expect_response, node.id))


class Loss(Enum):
    """The ways in which a record is lost. The values are the states that members report."""

    DELETED = "missing"
    DAMAGED = "damaged"
    FOREIGN = "foreign"
    ROLLED_BACK = "rolled_back"


@dataclass(frozen=True, slots=True)
class LostRecord(Fault):
    """The record is lost. Later the operator resets the witness, or the record ``returns``.

    A record returns when, for example, the right file system is mounted again. A rollback goes only
    to a version that every member can detect.
    """

    loss: Loss = Loss.DELETED
    returns: bool = False
    name: ClassVar[str] = "lost record"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        witness, storage = current_witness(cluster), cluster.witness
        # A cluster cannot survive the loss of both a disk and the record.
        if witness is None or not storage.is_intact(witness) or cluster.node_awaiting_disk:
            return
        original = storage.locations[witness.location]
        if not self._overwrite(cluster, witness, rng):
            cluster.later(RETRY_INTERVAL_MS, self.inject, cluster, rng)
            return
        cluster.trace.fault("", f"the witness record is {self.loss.value}")
        if self.returns:
            lost = storage.locations[witness.location]
            cluster.later(self.duration_ms, self._put_back, cluster, witness, lost, original)
        else:
            cluster.later(self.duration_ms, ChangeWitness(0, duration_ms=3000).inject, cluster, rng)

    def _overwrite(self, cluster: Cluster, witness: Witness, rng: random.Random) -> bool:
        storage, old = cluster.witness, None
        data: bytes | None = None
        if self.loss is Loss.DAMAGED:
            intact = storage.newest(witness).encode()
            truncated = intact[: rng.randrange(len(intact) - 1)]
            data = rng.choice((truncated, intact.replace(b"1", b"7", 1)))
        elif self.loss is Loss.FOREIGN:
            data = WitnessRecord("foreign", OTHER_CLUSTER_ID, version=1000).encode()
        elif self.loss is Loss.ROLLED_BACK:
            members = cluster.members()
            detectable = [
                record
                for record in storage.records[witness.id]
                if members and all(can_detect(node, record) for node in members)
            ]
            if not detectable:
                return False
            old = rng.choice(detectable)
            data = old.encode()
        storage.overwrite(witness.location, data, old)
        return True

    @staticmethod
    def _put_back(cluster: Cluster, witness: Witness, lost: Stored, original: Stored) -> None:
        if cluster.witness.locations[witness.location] is lost:
            cluster.trace.fault("", "the witness record is back")
            cluster.witness.locations[witness.location] = original


def current_witness(cluster: Cluster) -> Witness | None:
    """Return the witness of the newest configuration that any node knows to be committed."""
    newest = max(cluster.nodes.values(), key=lambda node: node.raft.commit_index)
    return newest.raft.committed_configuration.witness


@dataclass(frozen=True, slots=True)
class ChangeWitness(Fault):
    """The operator removes the witness if there is one, and adds one at ``location`` if given.

    With the old location this is a reset. At another one, the old record is left in place, where a
    node with an old configuration can still use it.
    """

    location: str | None = FIRST_LOCATION
    name: ClassVar[str] = "witness change"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:  # noqa: ARG002 - uses no randomness
        """Retry the change on the current leader until it is committed or the time is up."""
        cluster.trace.fault("", f"change of the witness to {self.location or 'none'}")
        self._attempt(cluster, current_witness(cluster), cluster.agenda.now_ms)

    def _attempt(self, cluster: Cluster, old: Witness | None, began_ms: float) -> None:
        leader = cluster.leader()
        if leader is not None and not leader.is_paused:
            witness = leader.raft.committed_configuration.witness
            if witness != old and (witness is None) == (self.location is None):
                change = "added" if old is None else "replaced" if witness else "removed"
                cluster.trace.count(f"witness: {change}")
                return
            if cluster.node_awaiting_disk is None:
                leader.do(propose_witness_step, cluster, leader, self.location)
        if cluster.agenda.now_ms - began_ms < self.duration_ms:
            cluster.later(RETRY_INTERVAL_MS, self._attempt, cluster, old, began_ms)


def propose_witness_step(cluster: Cluster, leader: Node, location: str | None) -> None:
    """Propose to remove the current witness, or else to add one, as the product does."""
    raft = leader.raft
    configuration = raft.configuration
    if configuration != raft.committed_configuration or configuration.is_joint:
        return
    witness = None
    if configuration.witness is not None:
        if raft.sole_holders:
            return  # the removal takes effect at once, and needs a majority of the nodes
    elif location is None:
        return
    else:
        witness = cluster.witness.create(location)
    with suppress(RejectedError):  # the caller retries
        raft.propose_configuration(replace(configuration, witness=witness))


@dataclass(frozen=True, slots=True)
class ChangeWhileDegraded(Fault):
    """The operator of a degraded cluster adds spare nodes, removes the failed ones, or both."""

    adds: int = 1
    removes_failed: bool = True
    name: ClassVar[str] = "change while degraded"
    is_cluster_wide: ClassVar[bool] = True

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        leader = cluster.leader()
        if leader is None or not leader.raft.sole_holders:
            return
        voters = leader.raft.configuration.voters
        kept = leader.raft.sole_holders if self.removes_failed else voters
        spares = [node_id for node_id in cluster.nodes if node_id not in voters]
        target = (*sorted(kept), *spares[: self.adds])
        ChangeMembers(0, duration_ms=self.duration_ms, voters=target).inject(cluster, rng)


@dataclass(frozen=True, slots=True)
class LostHost(Fault):
    """A machine fails. If the others degrade within ``duration_ms``, it returns without its disk.

    Unlike ``LostDisk``, this applies to one of two voters, whose replacement needs the witness.
    """

    name: ClassVar[str] = "lost host"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        node = self.find_target(cluster, rng)
        if cluster.node_awaiting_disk is None and node.up:
            cluster.node_awaiting_disk = node
            node.crash()
            # Its last acknowledgements must arrive while the disk that they describe exists.
            deadline_ms = cluster.agenda.now_ms + self.duration_ms
            cluster.agenda.after(RETRY_INTERVAL_MS, self._lose, cluster, node, deadline_ms)

    def _lose(self, cluster: Cluster, node: Node, deadline_ms: float) -> None:
        if node.up or cluster.agenda.now_ms > deadline_ms:
            cluster.node_awaiting_disk = None
            node.start()
        elif is_degraded_without(cluster, node):
            node.lose_disk()
            cluster.trace.fault(node.id, "disk lost")
            cluster.trace.count("witness: disk lost while degraded")
            replace_disk(cluster, node)
        else:
            cluster.agenda.after(RETRY_INTERVAL_MS, self._lose, cluster, node, deadline_ms)


def is_degraded_without(cluster: Cluster, node: Node) -> bool:
    """Return whether a leader and the witness can do without this node, even after a restart."""
    leader = cluster.leader()
    if leader is None or leader.is_paused:
        return False
    raft = leader.raft
    witness, holders = raft.configuration.witness, raft.sole_holders
    return (
        witness is not None
        and bool(holders)
        and node.id not in holders
        and node.id in raft.configuration.voters
        and not raft.configuration.is_joint
        and raft.configuration_index <= raft.commit_index
        and cluster.witness.is_intact(witness)
        and cluster.witness.newest(witness).term == raft.term
        and not any(each.disk.witness_memory[1] for each in cluster.nodes.values())
    )
