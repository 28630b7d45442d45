"""Scenarios with rolled-back and lost disks."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.node.membership.auto_replace import other_voters, required_index, voters_behind
from tests.simulation.lost_disks import propose_replacement, replace_disk
from tests.simulation.plan import Plan
from tests.simulation.story import Scenario, scripted

if TYPE_CHECKING:
    from tests.simulation.node import Node

SEEDS = pytest.mark.parametrize("seed", range(3))


def roll_back_a_write(story: Scenario) -> Node:
    """Commit a write on n1 and n3 only, then roll back n3's disk and return n3."""
    story.establish_leader("n1")
    stale = story.node("n3")
    copy = stale.disk.copy()
    story.connect("n1 n3")
    story.add_client().put_all(story, "n1", "on n1 and n3")
    stale.crash()
    stale.restore_disk(copy)
    return stale


def replace_node(story: Scenario, node: Node) -> None:
    """Re-add the node as a replacement and wait until it is a voter."""
    story.cluster.node_awaiting_disk = node
    replace_disk(story.cluster, node)
    story.until(lambda: story.cluster.node_awaiting_disk is None)


@SEEDS
def test_rolled_back_disk_cannot_elect_a_leader(seed: int) -> None:
    """In etcd, such a member either continues or panics (etcd-io/etcd #13509)."""
    with scripted(seed) as story:
        stale, behind = roll_back_a_write(story), story.node("n2")
        stale.start()
        assert not stale.up  # n1 knows that the disk is stale
        stale.start()
        story.connect("n2 n3")  # a majority by ID, but neither has the write
        story.until(lambda: story.counts["wrong incarnation rejected"] > 3)
        assert behind.raft.last_log_index < story.cluster.committed.last_index
        assert not behind.is_leader
        story.connect_all()
        story.until(story.established_leader)
        replace_node(story, stale)
        story.until(lambda: story.is_caught_up(stale))


@SEEDS
def test_rollback_is_detected_later_if_no_peer_is_reachable_at_startup(seed: int) -> None:
    with scripted(seed) as story:
        stale = roll_back_a_write(story)
        story.connect("n1 n2")
        stale.start()
        story.run_for(500.0)
        assert stale.up
        story.cluster.network.heal()
        story.cluster.network.cut("n1", "n3")  # prevent replication from repairing its log
        story.cluster.network.cut("n2", "n3")
        story.run_for(500.0)
        assert stale.up
        story.connect_all()
        story.until(lambda: not stale.up)
        replace_node(story, stale)


@SEEDS
def test_former_leader_detects_a_rollback_when_the_leader_is_down(seed: int) -> None:
    """Otherwise the two remaining nodes could elect a leader that lacks a committed write."""
    with scripted(seed) as story:
        writer, stale = story.add_client(), story.node("n3")
        first, second = story.establish_leader("n1"), story.node("n2")
        copy = stale.disk.copy()
        writer.put_all(story, "n1", "in term 2")
        first.do(lambda: first.raft.transfer_leadership("n2"))
        story.until(lambda: story.established_leader() is second)
        second.crash()
        stale.crash()
        stale.restore_disk(copy)
        stale.start()
        assert not stale.up
        second.start()
        story.until(story.established_leader)
        replace_node(story, stale)


def lose_one_of_two(story: Scenario, lost: Node, witness: Node) -> None:
    """Commit a write on these two nodes only, then immediately lose the first one's disk."""
    leader = story.established_leader()
    if leader is None:
        story.establish_leader(witness.id)
    elif leader is not witness:
        leader.do(lambda: leader.raft.transfer_leadership(witness.id))
        story.until(lambda: story.established_leader() is witness)
    story.connect(f"{witness.id} {lost.id}")
    client = story.add_client()
    client.put_all(story, witness.id, f"{client.name}, on {witness.id} and {lost.id}")
    lost.crash()
    lost.lose_disk()
    lost.start()


def try_replace(story: Scenario, replacement: Node) -> bool:
    """Propose the replacement if ``--replace-lost`` would allow it, and return whether it did."""
    leader = story.established_leader()
    if leader is None:
        return False
    configuration = leader.raft.configuration
    others = other_voters(configuration, replacement.id) - {leader.id}
    others_present = all(story.node(i).identity.is_in(configuration) for i in others)
    needed_index = required_index(leader.raft, replacement.id)
    if not others_present or voters_behind(leader.raft, others, needed_index):
        return False
    propose_replacement(leader, replacement)
    return True


@SEEDS
def test_successive_disk_losses_lose_no_write(seed: int) -> None:
    """Each lost disk is one of the two that have the last write; the other is lost next."""
    with scripted(seed) as story:
        nodes = [story.node(i) for i in ("n3", "n1", "n2")]
        for number in range(4):
            lost, witness = nodes[number % 3], nodes[(number + 1) % 3]
            lose_one_of_two(story, lost, witness)
            story.connect_all()
            story.until(lambda lost=lost: try_replace(story, lost))  # type: ignore[misc]
            story.until(lambda lost=lost: has_vote(story, lost))  # type: ignore[misc]


def has_vote(story: Scenario, node: Node) -> bool:
    """Return whether the node's current incarnation is a voter."""
    leader = story.established_leader()
    committed = leader.raft.committed_configuration if leader is not None else None
    return committed is not None and node.identity.is_in(committed) and node.id in committed.voters


@SEEDS
def test_neither_of_two_simultaneously_lost_disks_is_replaced(seed: int) -> None:
    """The survivor lacks a committed write, so an operator has to decide."""
    story = Scenario(Plan(seed, clients=0, keys=1))
    with story.reporting_failures():
        lost, witness, survivor = (story.node(i) for i in ("n3", "n1", "n2"))
        lose_one_of_two(story, lost, witness)
        witness.crash()
        witness.lose_disk()
        witness.start()
        story.connect_all()
        assert survivor.raft.last_log_index < story.cluster.committed.last_index
        for _ in range(100):
            story.run_for(100.0)
            assert not any(try_replace(story, each) for each in (lost, witness))
            assert not survivor.is_leader
