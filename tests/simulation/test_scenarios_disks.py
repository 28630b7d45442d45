"""Dangers from disks that have forgotten: older copies that somebody put back.

Each story has to get into its danger, and says whom that has bitten; all invariants are checked on
the way, and at the end every answer that clients got.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.node.membership.auto_replace import needed_of_others, other_voters, who_lacks
from tests.simulation.lost_disks import propose_in_place, replace_disk
from tests.simulation.plan import Plan
from tests.simulation.story import Story, told

if TYPE_CHECKING:
    from tests.simulation.node import Node

SEEDS = pytest.mark.parametrize("seed", range(3))


def forget_a_write(story: Story) -> Node:
    """Let n1 lead, and put an older copy of n3's disk back: what n1 and n3 have is committed."""
    story.lead("n1")
    forgetful = story.node("n3")
    copy = forgetful.disk.copy()
    story.connect("n1 n3")
    story.asker().put_all(story, "n1", "on n1 and n3")
    forgetful.crash()
    forgetful.put_back(copy)
    return forgetful


def be_replaced(story: Story, node: Node) -> None:
    """Let it in again, with what it has; done once it has its vote."""
    story.cluster.without_disk = node
    replace_disk(story.cluster, node)
    story.until(lambda: story.cluster.without_disk is None)


@SEEDS
def test_an_older_copy_of_a_disk_elects_nobody(seed: int) -> None:
    """In etcd it starts and goes on, or panics, as it happens (etcd-io/etcd #13509)."""
    with told(seed) as story:
        forgetful, behind = forget_a_write(story), story.node("n2")
        forgetful.start()
        assert not forgetful.up  # n1 remembers
        forgetful.start()
        story.connect("n2 n3")  # a majority by their names, and neither has the write
        story.until(lambda: story.seen["stranger refused"] > 3)
        assert behind.raft.last_log_index < story.cluster.committed.last_index
        assert not behind.is_leader
        story.connect_all()
        story.until(story.working_leader)
        be_replaced(story, forgetful)
        story.until(lambda: story.knows_all(forgetful))


@SEEDS
def test_who_starts_alone_on_an_older_copy_is_told_later(seed: int) -> None:
    """It goes on asking: whoever remembers may have been away."""
    with told(seed) as story:
        forgetful = forget_a_write(story)
        story.connect("n1 n2")
        forgetful.start()
        story.let_pass(500.0)
        assert forgetful.up
        story.cluster.network.heal()
        story.cluster.network.cut("n1", "n3")  # nobody gives it again what it has forgotten
        story.cluster.network.cut("n2", "n3")
        story.let_pass(500.0)
        assert forgetful.up
        story.connect_all()
        story.until(lambda: not forgetful.up)
        be_replaced(story, forgetful)


@SEEDS
def test_who_led_before_remembers_when_the_leader_is_gone(seed: int) -> None:
    """Else the two that are left could elect a leader without what was acknowledged."""
    with told(seed) as story:
        writer, forgetful = story.asker(), story.node("n3")
        first, second = story.lead("n1"), story.node("n2")
        copy = forgetful.disk.copy()
        writer.put_all(story, "n1", "in term 2")
        first.do(lambda: first.raft.transfer_leadership("n2"))
        story.until(lambda: story.working_leader() is second)
        second.crash()
        forgetful.crash()
        forgetful.put_back(copy)
        forgetful.start()
        assert not forgetful.up
        second.start()
        story.until(story.working_leader)
        be_replaced(story, forgetful)


def lose_one_of_two(story: Story, lost: Node, witness: Node) -> None:
    """Let these two commit a write without the third, and lose the first one's disk at once."""
    leader = story.working_leader()
    if leader is None:
        story.lead(witness.id)
    elif leader is not witness:
        leader.do(lambda: leader.raft.transfer_leadership(witness.id))
        story.until(lambda: story.working_leader() is witness)
    story.connect(f"{witness.id} {lost.id}")
    asker = story.asker()
    asker.put_all(story, witness.id, f"{asker.name}, on {witness.id} and {lost.id}")
    lost.crash()
    lost.lose_disk()
    lost.start()


def is_let_in(story: Story, newcomer: Node) -> bool:
    """Judge as ``--replace-lost`` does, and have the leader propose it if it may."""
    leader = story.working_leader()
    if leader is None:
        return False
    configuration = leader.raft.configuration
    others = other_voters(configuration, newcomer.id) - {leader.id}
    are_there = all(story.node(i).identity.is_in(configuration) for i in others)
    needed_index = needed_of_others(leader.raft, newcomer.id)
    if not are_there or who_lacks(leader.raft, others, needed_index):
        return False
    propose_in_place(leader, newcomer)
    return True


@SEEDS
def test_disks_that_are_lost_one_after_the_other_take_nothing_with_them(seed: int) -> None:
    """Each was one of two that had the last write, and the next to go is the other one."""
    with told(seed) as story:
        nodes = [story.node(i) for i in ("n3", "n1", "n2")]
        for number in range(4):
            lost, witness = nodes[number % 3], nodes[(number + 1) % 3]
            lose_one_of_two(story, lost, witness)
            story.connect_all()
            story.until(lambda lost=lost: is_let_in(story, lost))  # type: ignore[misc]
            story.until(lambda lost=lost: has_vote(story, lost))  # type: ignore[misc]


def has_vote(story: Story, node: Node) -> bool:
    """Whether it is a voter, on the disk that it has now."""
    leader = story.working_leader()
    committed = leader.raft.committed_configuration if leader is not None else None
    return committed is not None and node.identity.is_in(committed) and node.id in committed.voters


@SEEDS
def test_of_two_disks_that_are_lost_at_once_neither_is_replaced(seed: int) -> None:
    """The one that is left never had what the two have committed: a person has to know of it."""
    story = Story(Plan(seed, clients=0, keys=1))
    with story.judged():
        lost, witness, left = (story.node(i) for i in ("n3", "n1", "n2"))
        lose_one_of_two(story, lost, witness)
        witness.crash()
        witness.lose_disk()
        witness.start()
        story.connect_all()
        assert left.raft.last_log_index < story.cluster.committed.last_index
        for _ in range(100):
            story.let_pass(100.0)
            assert not any(is_let_in(story, each) for each in (lost, witness))
            assert not left.is_leader
