"""Membership scenarios: disjoint majorities and members with outdated configurations."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from anchor.node.bootstrap.single_node import LISTEN_SECONDS
from anchor.raft import Configuration, Member, NotReady
from tests.simulation.lost_disks import propose_replacement
from tests.simulation.operators import ChangeMembers, Join, with_learners
from tests.simulation.story import scripted

if TYPE_CHECKING:
    from tests.simulation.story import Scenario

SEEDS = pytest.mark.parametrize("seed", range(3))


def with_voter(configuration: Configuration, node_id: str) -> Configuration:
    """Return the configuration with one more voter."""
    members = {**configuration.members, node_id: Member(node_id, f"{node_id}:1")}
    return replace(configuration, members=members, voters=frozenset(members))


def change_voters(story: Scenario, *voters: str) -> None:
    """Start a membership change to these voters."""
    story.inject(ChangeMembers(0.0, duration_ms=20_000.0, voters=voters))


@SEEDS
def test_new_leader_changes_no_members_before_committing_in_its_term(seed: int) -> None:
    """Ongaro's 2015 erratum: the thesis as published allows two disjoint majorities."""
    with scripted(seed, voters=4, spares=1) as story:
        first = story.establish_leader("n1")
        # n1 adds n5, and no other node learns of it.
        story.connect("n1 n5")
        story.propose_members(first, with_voter(first.raft.configuration, "n5"))
        added_at = first.raft.configuration_index
        story.until(lambda: story.node("n5").disk.durable.last_index == added_at)
        # n2 wants to remove n1: three voters, of which n2 and n3 would be a majority.
        story.connect("n2 n3 n4")
        second = story.elect("n2")
        story.connect("n2 n3")
        others = {i: m for i, m in second.raft.configuration.members.items() if i != "n1"}
        with pytest.raises(NotReady):
            second.raft.propose_configuration(Configuration(others, frozenset(others)))
        # n1 has a majority of five without n2 and n3.
        story.connect("n1 n4 n5")
        story.elect("n1")
        story.until(lambda: first.raft.commit_index >= added_at)
        assert first.raft.committed_configuration.voters == {"n1", "n2", "n3", "n4", "n5"}


@SEEDS
def test_leader_that_removes_itself_leads_until_the_change_commits(seed: int) -> None:
    """Thesis §4.2.2. In RedisRaft, removing the leader left the cluster leaderless (#3)."""
    with scripted(seed, clients=2) as story:
        leader = story.establish_leader("n1")
        change_voters(story, "n2", "n3")
        story.until(lambda: "n1" not in leader.raft.configuration.members)
        assert leader.raft.configuration_index > leader.raft.commit_index
        assert story.established_leader() is leader
        story.until(lambda: leader.raft.is_removed)
        before = story.pre_votes_of("n1")
        story.until(lambda: story.established_leader() not in {None, leader})
        story.run_for(3000.0)
        assert story.pre_votes_of("n1") == before


@SEEDS
def test_member_unaware_of_its_removal_does_not_disrupt(seed: int) -> None:
    """Thesis §4.2.3. In Consul, it deposed one leader after another (hashicorp/raft #524)."""
    with scripted(seed, clients=2) as story:
        leader, removed = story.establish_leader("n1"), story.node("n3")
        story.connect("n1 n2")
        change_voters(story, "n1", "n2")
        story.until(lambda: leader.raft.committed_configuration.voters == {"n1", "n2"})
        story.run_for(2500.0)  # the leader stops trying to notify it
        term = leader.raft.term
        story.connect_all()
        before = story.pre_votes_of("n3")
        assert removed.raft.configuration.has_vote("n3")
        story.until(lambda: story.pre_votes_of("n3") > before + 2)
        assert leader.is_leader
        assert leader.raft.term == term


@SEEDS
def test_promoted_learner_votes_before_it_learns_of_its_promotion(seed: int) -> None:
    """Otherwise the cluster cannot elect a new leader (etcd-io/etcd #10998)."""
    with scripted(seed, voters=2, spares=1) as story:
        leader, learner = story.establish_leader("n1"), story.node("n3")
        joiner = learner.identity.member()
        story.propose_members(leader, with_learners(leader.raft.configuration, [joiner]))
        story.until(lambda: learner.raft.is_learner and story.is_caught_up(learner))
        story.connect("n1 n2")
        change_voters(story, "n1", "n2", "n3")
        story.until(lambda: "n3" in story.node("n2").raft.committed_configuration.voters)
        leader.crash()
        story.connect("n2 n3")
        assert learner.raft.is_learner
        story.elect("n2")


@SEEDS
def test_snapshot_contains_no_uncommitted_configuration(seed: int) -> None:
    """In dqlite's Raft, it did, and could not be rolled back (canonical/raft #250)."""
    with scripted(seed, spares=1) as story:
        leader = story.establish_leader("n1")
        story.connect("n2 n3")
        story.propose_members(leader, with_voter(leader.raft.configuration, "n4"))
        story.until(lambda: not leader.disk.queue)
        leader.compact(tail=0)
        assert "n4" in leader.raft.configuration.members
        leader.crash()
        leader.start()
        assert "n4" in leader.raft.configuration.members  # still in the log
        story.elect("n2")
        story.connect_all()
        story.until(lambda: "n4" not in leader.raft.configuration.members)
        assert story.counts["configuration undone"] == 1


@SEEDS
def test_joint_configuration_needs_both_majorities(seed: int) -> None:
    """Thesis §4.3. RethinkDB lost writes when members changed during partitions (Jepsen, 2016)."""
    with scripted(seed, spares=2, clients=3) as story:
        leader = story.establish_leader("n1")
        new = [story.node(i) for i in ("n3", "n4", "n5")]
        joiners = [node.identity.member() for node in new[1:]]
        story.propose_members(leader, with_learners(leader.raft.configuration, joiners))
        story.run_for(500.0)
        for node in new:
            story.cluster.network.cut(node.id, "n1")  # n1 gets no acknowledgements from them
        change_voters(story, "n3", "n4", "n5")
        story.until(lambda: all(node.raft.configuration.is_joint for node in new))
        committed = story.cluster.committed.last_index
        story.connect("n1 n2", "n3 n4 n5")  # an old majority and a new majority
        story.run_for(5000.0)
        assert story.cluster.leader() is None
        assert story.cluster.committed.last_index == committed
        story.connect_all()
        target = {node.id for node in new}
        story.until(lambda: new[0].raft.committed_configuration.voters == target)


@SEEDS
def test_promotion_survives_snapshots_and_restarts(seed: int) -> None:
    """In etcd 3.5, the member reverted to a learner after an upgrade (etcd-io/etcd #19557)."""
    with scripted(seed, spares=1) as story:
        story.establish_leader("n1")
        story.inject(Join(0.0, duration_ms=5000.0))
        story.until(lambda: story.counts["promoted"])
        story.until(lambda: all(story.is_caught_up(node) for node in story.cluster.nodes.values()))
        for node in story.cluster.nodes.values():
            node.compact(tail=0)
            node.crash()
            node.start()
        for node in story.cluster.nodes.values():
            assert node.disk.configuration_entries() == []
            assert "n4" in node.raft.configuration.voters


@SEEDS
def test_node_with_an_empty_disk_is_not_accepted_as_its_old_incarnation(seed: int) -> None:
    """It could elect a leader that lacks committed entries. etcd panics (etcd-io/etcd #13509)."""
    with scripted(seed) as story:
        story.establish_leader("n1")
        behind, wiped = story.node("n2"), story.node("n3")
        story.connect("n1 n3")
        story.add_client().put_all(story, "n1", "on n1 and n3")
        wiped.crash()
        wiped.lose_disk()
        wiped.start()
        story.connect("n2 n3")  # a majority by ID
        story.until(lambda: story.counts["wrong incarnation rejected"] > 3)
        assert behind.raft.last_log_index < story.cluster.committed.last_index
        assert not behind.is_leader
        story.connect_all()
        story.until(story.established_leader)
        leader = story.cluster.leader()
        assert leader is not None
        propose_replacement(leader, wiped)
        story.until(lambda: wiped.identity.is_in(behind.raft.committed_configuration))
        story.until(lambda: "n3" in leader.raft.committed_configuration.voters)


@SEEDS
def test_bootstrap_node_with_an_empty_disk_does_not_bootstrap_again(seed: int) -> None:
    """It has no peers configured. In a second cluster, its clients would see no earlier writes."""
    with scripted(seed) as story:
        writer = story.add_client()
        story.establish_leader("n1")
        writer.put_all(story, "n1", "acknowledged")
        first_node = story.node("n1")
        first_node.crash()
        first_node.lose_disk(has_peers=False)
        first_node.start()
        story.run_for(1000 * LISTEN_SECONDS + 1000)
        writer.get("n1")
        story.run_for(3000)
        assert writer.response() is None
        leader = story.cluster.leader()
        assert leader is not None
        propose_replacement(leader, first_node)
        story.until(lambda: "n1" in leader.raft.committed_configuration.voters)
        writer.get("n1")
        story.until(writer.response)
