"""Scenarios with rolled-back and lost disks."""

from __future__ import annotations

import pytest

from anchor.node.membership.auto_replace import other_voters, required_index, voters_behind
from tests.simulation.faults.lost_disk import propose_replacement, replace_disk
from tests.simulation.plan import Plan
from tests.simulation.scenarios.scenario import Scenario, scripted
from tests.simulation.world.node import Node
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))


def roll_back_a_write(scenario: Scenario) -> Node:
    """Commit a write on n1 and n3 only, then roll back n3's disk and return n3."""
    scenario.establish_leader("n1")
    stale = scenario.node("n3")
    copy = stale.disk.copy()
    scenario.connect("n1 n3")
    scenario.add_client().put_all(scenario, "n1", "on n1 and n3")
    stale.crash()
    stale.restore_disk(copy)
    return stale


def replace_node(scenario: Scenario, node: Node) -> None:
    """Re-add the node as a replacement and wait until it is a voter."""
    scenario.cluster.node_awaiting_disk = node
    replace_disk(scenario.cluster, node)
    scenario.until(lambda: scenario.cluster.node_awaiting_disk is None)


@SEEDS
def test_rolled_back_disk_cannot_elect_a_leader(seed: int) -> None:
    """In etcd, such a member either continues or panics (etcd-io/etcd #13509)."""
    with scripted(seed) as scenario:
        stale, behind = roll_back_a_write(scenario), scenario.node("n2")
        stale.start()
        assert not stale.up  # n1 knows that the disk is stale
        stale.start()
        scenario.connect("n2 n3")  # a majority by ID, but neither has the write
        scenario.until(lambda: scenario.counts["wrong incarnation rejected"] > 3)
        assert behind.raft.last_log_index < scenario.cluster.committed.last_index
        assert not behind.is_leader
        scenario.connect_all()
        scenario.until(scenario.established_leader)
        replace_node(scenario, stale)
        scenario.until(lambda: scenario.is_caught_up(stale))


@SEEDS
def test_rollback_is_detected_later_if_no_peer_is_reachable_at_startup(seed: int) -> None:
    with scripted(seed) as scenario:
        stale = roll_back_a_write(scenario)
        scenario.connect("n1 n2")
        stale.start()
        scenario.run_for(500.0)
        assert stale.up
        scenario.cluster.network.heal()
        scenario.cluster.network.cut("n1", "n3")  # prevent replication from repairing its log
        scenario.cluster.network.cut("n2", "n3")
        scenario.run_for(500.0)
        assert stale.up
        scenario.connect_all()
        scenario.until(lambda: not stale.up)
        replace_node(scenario, stale)


@SEEDS
def test_former_leader_detects_a_rollback_when_the_leader_is_down(seed: int) -> None:
    """Otherwise the two remaining nodes could elect a leader that lacks a committed write."""
    with scripted(seed) as scenario:
        writer, stale = scenario.add_client(), scenario.node("n3")
        first, second = scenario.establish_leader("n1"), scenario.node("n2")
        copy = stale.disk.copy()
        writer.put_all(scenario, "n1", "in term 2")
        first.do(lambda: first.raft.transfer_leadership("n2"))
        scenario.until(lambda: scenario.established_leader() is second)
        second.crash()
        stale.crash()
        stale.restore_disk(copy)
        stale.start()
        assert not stale.up
        second.start()
        scenario.until(scenario.established_leader)
        replace_node(scenario, stale)


def lose_one_of_two(scenario: Scenario, lost: Node, witness: Node) -> None:
    """Commit a write on these two nodes only, then immediately lose the first one's disk."""
    leader = scenario.established_leader()
    if leader is None:
        scenario.establish_leader(witness.id)
    elif leader is not witness:
        leader.do(lambda: leader.raft.transfer_leadership(witness.id))
        scenario.until(lambda: scenario.established_leader() is witness)
    scenario.connect(f"{witness.id} {lost.id}")
    client = scenario.add_client()
    client.put_all(scenario, witness.id, f"{client.name}, on {witness.id} and {lost.id}")
    lost.crash()
    lost.lose_disk()
    lost.start()


def try_replace(scenario: Scenario, replacement: Node) -> bool:
    """Propose the replacement if ``--replace-lost`` would allow it, and return whether it did."""
    leader = scenario.established_leader()
    if leader is None:
        return False
    configuration = leader.raft.configuration
    others = other_voters(configuration, replacement.id) - {leader.id}
    others_present = all(scenario.node(i).identity.is_in(configuration) for i in others)
    needed_index = required_index(leader.raft, replacement.id)
    if not others_present or voters_behind(leader.raft, others, needed_index):
        return False
    propose_replacement(leader, replacement)
    return True


@SEEDS
def test_successive_disk_losses_lose_no_write(seed: int) -> None:
    """Each lost disk is one of the two that have the last write; the other is lost next."""
    with scripted(seed) as scenario:
        nodes = [scenario.node(i) for i in ("n3", "n1", "n2")]
        for number in range(4):
            lost, witness = nodes[number % 3], nodes[(number + 1) % 3]
            lose_one_of_two(scenario, lost, witness)
            scenario.connect_all()
            scenario.until(lambda lost=lost: try_replace(scenario, lost))  # type: ignore[misc]
            scenario.until(lambda lost=lost: has_vote(scenario, lost))  # type: ignore[misc]


def has_vote(scenario: Scenario, node: Node) -> bool:
    """Return whether the node's current incarnation is a voter."""
    leader = scenario.established_leader()
    committed = leader.raft.committed_configuration if leader is not None else None
    return committed is not None and node.identity.is_in(committed) and node.id in committed.voters


@SEEDS
def test_neither_of_two_simultaneously_lost_disks_is_replaced(seed: int) -> None:
    """The survivor lacks a committed write, so an operator has to decide."""
    scenario = Scenario(Plan(seed, clients=0, keys=1))
    with scenario.reporting_failures():
        lost, witness, survivor = (scenario.node(i) for i in ("n3", "n1", "n2"))
        lose_one_of_two(scenario, lost, witness)
        witness.crash()
        witness.lose_disk()
        witness.start()
        scenario.connect_all()
        assert survivor.raft.last_log_index < scenario.cluster.committed.last_index
        for _ in range(100):
            scenario.run_for(100.0)
            assert not any(try_replace(scenario, each) for each in (lost, witness))
            assert not survivor.is_leader
