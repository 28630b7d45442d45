"""Dangers from disks that have forgotten: older copies that somebody put back.

Each story has to get into its danger, and says whom that has bitten; all invariants are checked on
the way, and at the end every answer that clients got.
"""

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
    """Let n1 lead, and put an older copy of n3's disk back: what n1 and n3 have is committed."""
    story.establish_leader("n1")
    stale = story.node("n3")
    copy = stale.disk.copy()
    story.connect("n1 n3")
    story.add_client().put_all(story, "n1", "on n1 and n3")
    stale.crash()
    stale.restore_disk(copy)
    return stale


def replace_node(story: Scenario, node: Node) -> None:
    """Let it in again, with what it has; done once it has its vote."""
    story.cluster.node_awaiting_disk = node
    replace_disk(story.cluster, node)
    story.until(lambda: story.cluster.node_awaiting_disk is None)


@SEEDS
def test_rolled_back_disk_cannot_elect_a_leader(seed: int) -> None:
    """In etcd it starts and goes on, or panics, as it happens (etcd-io/etcd #13509)."""
    with scripted(seed) as story:
        stale, behind = roll_back_a_write(story), story.node("n2")
        stale.start()
        assert not stale.up  # n1 remembers
        stale.start()
        story.connect("n2 n3")  # a majority by their names, and neither has the write
        story.until(lambda: story.counts["stranger refused"] > 3)
        assert behind.raft.last_log_index < story.cluster.committed.last_index
        assert not behind.is_leader
        story.connect_all()
        story.until(story.established_leader)
        replace_node(story, stale)
        story.until(lambda: story.is_caught_up(stale))


@SEEDS
def test_rollback_is_detected_later_if_no_peer_is_reachable_at_startup(seed: int) -> None:
    """It goes on asking: whoever remembers may have been away."""
    with scripted(seed) as story:
        stale = roll_back_a_write(story)
        story.connect("n1 n2")
        stale.start()
        story.run_for(500.0)
        assert stale.up
        story.cluster.network.heal()
        story.cluster.network.cut("n1", "n3")  # nobody gives it again what it has forgotten
        story.cluster.network.cut("n2", "n3")
        story.run_for(500.0)
        assert stale.up
        story.connect_all()
        story.until(lambda: not stale.up)
        replace_node(story, stale)


@SEEDS
def test_former_leader_detects_a_rollback_when_the_leader_is_down(seed: int) -> None:
    """Else the two that are left could elect a leader without what was acknowledged."""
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
    """Let these two commit a write without the third, and lose the first one's disk at once."""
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
    """Judge as ``--replace-lost`` does, and have the leader propose it if it may."""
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
    """Each was one of two that had the last write, and the next to go is the other one."""
    with scripted(seed) as story:
        nodes = [story.node(i) for i in ("n3", "n1", "n2")]
        for number in range(4):
            lost, witness = nodes[number % 3], nodes[(number + 1) % 3]
            lose_one_of_two(story, lost, witness)
            story.connect_all()
            story.until(lambda lost=lost: try_replace(story, lost))  # type: ignore[misc]
            story.until(lambda lost=lost: has_vote(story, lost))  # type: ignore[misc]


def has_vote(story: Scenario, node: Node) -> bool:
    """Whether it is a voter, on the disk that it has now."""
    leader = story.established_leader()
    committed = leader.raft.committed_configuration if leader is not None else None
    return committed is not None and node.identity.is_in(committed) and node.id in committed.voters


@SEEDS
def test_neither_of_two_simultaneously_lost_disks_is_replaced(seed: int) -> None:
    """The one that is left never had what the two have committed: a person has to know of it."""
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
