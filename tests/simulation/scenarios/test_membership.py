"""Membership scenarios: disjoint majorities and members with outdated configurations."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.node.membership.single_node import LISTEN_SECONDS
from anchor.raft import Configuration, Member, NotReady
from tests.simulation.faults.admin import ChangeMembers, Join, with_learners
from tests.simulation.faults.lost_disk import propose_replacement
from tests.simulation.scenarios.scenario import Scenario, scripted
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))


def with_voter(configuration: Configuration, node_id: str) -> Configuration:
    """Return the configuration with one more voter."""
    members = {**configuration.members, node_id: Member(node_id, f"{node_id}:1")}
    return replace(configuration, members=members, voters=frozenset(members))


def change_voters(scenario: Scenario, *voters: str) -> None:
    """Start a membership change to these voters."""
    scenario.inject(ChangeMembers(0.0, duration_ms=20_000.0, voters=voters))


@SEEDS
def test_new_leader_changes_no_members_before_committing_in_its_term(seed: int) -> None:
    """Ongaro's 2015 erratum: the thesis as published allows two disjoint majorities."""
    with scripted(seed, voters=4, spares=1) as scenario:
        first = scenario.establish_leader("n1")
        # n1 adds n5, and no other node learns of it.
        scenario.connect("n1 n5")
        scenario.propose_members(first, with_voter(first.raft.configuration, "n5"))
        added_at = first.raft.configuration_index
        scenario.until(lambda: scenario.node("n5").disk.durable.last_index == added_at)
        # n2 wants to remove n1: three voters, of which n2 and n3 would be a majority.
        scenario.connect("n2 n3 n4")
        second = scenario.elect("n2")
        scenario.connect("n2 n3")
        others = {i: m for i, m in second.raft.configuration.members.items() if i != "n1"}
        with pytest.raises(NotReady):
            second.raft.propose_configuration(Configuration(others, frozenset(others)))
        # n1 has a majority of five without n2 and n3.
        scenario.connect("n1 n4 n5")
        scenario.elect("n1")
        scenario.until(lambda: first.raft.commit_index >= added_at)
        assert first.raft.committed_configuration.voters == {"n1", "n2", "n3", "n4", "n5"}


@SEEDS
def test_leader_that_removes_itself_leads_until_the_change_commits(seed: int) -> None:
    """Thesis §4.2.2. In RedisRaft, removing the leader left the cluster leaderless (#3)."""
    with scripted(seed, clients=2) as scenario:
        leader = scenario.establish_leader("n1")
        change_voters(scenario, "n2", "n3")
        scenario.until(lambda: "n1" not in leader.raft.configuration.members)
        assert leader.raft.configuration_index > leader.raft.commit_index
        assert scenario.established_leader() is leader
        scenario.until(lambda: leader.raft.is_removed)
        before = scenario.pre_votes_of("n1")
        scenario.until(lambda: scenario.established_leader() not in {None, leader})
        scenario.run_for(3000.0)
        assert scenario.pre_votes_of("n1") == before


@pytest.mark.system
@SEEDS
def test_member_unaware_of_its_removal_does_not_disrupt(seed: int) -> None:
    """Thesis §4.2.3. In Consul, it deposed one leader after another (hashicorp/raft #524)."""
    with scripted(seed, clients=2) as scenario:
        leader, removed = scenario.establish_leader("n1"), scenario.node("n3")
        scenario.connect("n1 n2")
        change_voters(scenario, "n1", "n2")
        scenario.until(lambda: leader.raft.committed_configuration.voters == {"n1", "n2"})
        scenario.run_for(2500.0)  # the leader stops trying to notify it
        term = leader.raft.term
        scenario.connect_all()
        before = scenario.pre_votes_of("n3")
        assert removed.raft.configuration.has_vote("n3")
        scenario.until(lambda: scenario.pre_votes_of("n3") > before + 2)
        assert leader.is_leader
        assert leader.raft.term == term


@SEEDS
def test_promoted_learner_votes_before_it_learns_of_its_promotion(seed: int) -> None:
    """Otherwise the cluster cannot elect a new leader (etcd-io/etcd #10998)."""
    with scripted(seed, voters=2, spares=1) as scenario:
        leader, learner = scenario.establish_leader("n1"), scenario.node("n3")
        joiner = learner.identity.member()
        scenario.propose_members(leader, with_learners(leader.raft.configuration, [joiner]))
        scenario.until(lambda: learner.raft.is_learner and scenario.is_caught_up(learner))
        scenario.connect("n1 n2")
        change_voters(scenario, "n1", "n2", "n3")
        scenario.until(lambda: "n3" in scenario.node("n2").raft.committed_configuration.voters)
        leader.crash()
        scenario.connect("n2 n3")
        assert learner.raft.is_learner
        scenario.elect("n2")


@SEEDS
def test_snapshot_contains_no_uncommitted_configuration(seed: int) -> None:
    """In dqlite's Raft, it did, and could not be rolled back (canonical/raft #250)."""
    with scripted(seed, spares=1) as scenario:
        leader = scenario.establish_leader("n1")
        scenario.connect("n2 n3")
        scenario.propose_members(leader, with_voter(leader.raft.configuration, "n4"))
        scenario.until(lambda: not leader.disk.queue)
        leader.compact(tail=0)
        assert "n4" in leader.raft.configuration.members
        leader.crash()
        leader.start()
        assert "n4" in leader.raft.configuration.members  # still in the log
        scenario.elect("n2")
        scenario.connect_all()
        scenario.until(lambda: "n4" not in leader.raft.configuration.members)
        assert scenario.counts["configuration undone"] == 1


@SEEDS
def test_joint_configuration_needs_both_majorities(seed: int) -> None:
    """Thesis §4.3. RethinkDB lost writes when members changed during partitions (Jepsen, 2016)."""
    with scripted(seed, spares=2, clients=3) as scenario:
        leader = scenario.establish_leader("n1")
        new = [scenario.node(i) for i in ("n3", "n4", "n5")]
        joiners = [node.identity.member() for node in new[1:]]
        scenario.propose_members(leader, with_learners(leader.raft.configuration, joiners))
        scenario.run_for(500.0)
        for node in new:
            scenario.cluster.network.cut(node.id, "n1")  # n1 gets no acknowledgements from them
        change_voters(scenario, "n3", "n4", "n5")
        scenario.until(lambda: all(node.raft.configuration.is_joint for node in new))
        committed = scenario.cluster.committed.last_index
        scenario.connect("n1 n2", "n3 n4 n5")  # an old majority and a new majority
        scenario.run_for(5000.0)
        assert scenario.cluster.leader() is None
        assert scenario.cluster.committed.last_index == committed
        scenario.connect_all()
        target = {node.id for node in new}
        scenario.until(lambda: new[0].raft.committed_configuration.voters == target)


@SEEDS
def test_promotion_survives_snapshots_and_restarts(seed: int) -> None:
    """In etcd 3.5, the member reverted to a learner after an upgrade (etcd-io/etcd #19557)."""
    with scripted(seed, spares=1) as scenario:
        scenario.establish_leader("n1")
        scenario.inject(Join(0.0, duration_ms=5000.0))
        scenario.until(lambda: scenario.counts["promoted"])
        scenario.until(
            lambda: all(scenario.is_caught_up(node) for node in scenario.cluster.nodes.values())
        )
        for node in scenario.cluster.nodes.values():
            node.compact(tail=0)
            node.crash()
            node.start()
        for node in scenario.cluster.nodes.values():
            assert node.disk.configuration_entries() == []
            assert "n4" in node.raft.configuration.voters


@SEEDS
def test_node_with_an_empty_disk_is_not_accepted_as_its_old_incarnation(seed: int) -> None:
    """It could elect a leader that lacks committed entries. etcd panics (etcd-io/etcd #13509)."""
    with scripted(seed) as scenario:
        scenario.establish_leader("n1")
        behind, wiped = scenario.node("n2"), scenario.node("n3")
        scenario.connect("n1 n3")
        scenario.add_client().put_all(scenario, "n1", "on n1 and n3")
        wiped.crash()
        wiped.lose_disk()
        wiped.start()
        scenario.connect("n2 n3")  # a majority by ID
        scenario.until(lambda: scenario.counts["wrong incarnation rejected"] > 3)
        assert behind.raft.last_log_index < scenario.cluster.committed.last_index
        assert not behind.is_leader
        scenario.connect_all()
        scenario.until(scenario.established_leader)
        leader = scenario.cluster.leader()
        assert leader is not None
        propose_replacement(leader, wiped)
        scenario.until(lambda: wiped.identity.is_in(behind.raft.committed_configuration))
        scenario.until(lambda: "n3" in leader.raft.committed_configuration.voters)


@SEEDS
def test_bootstrap_node_with_an_empty_disk_does_not_bootstrap_again(seed: int) -> None:
    """It has no peers configured. In a second cluster, its clients would see no earlier writes."""
    with scripted(seed) as scenario:
        writer = scenario.add_client()
        scenario.establish_leader("n1")
        writer.put_all(scenario, "n1", "acknowledged")
        first_node = scenario.node("n1")
        first_node.crash()
        first_node.lose_disk(has_peers=False)
        first_node.start()
        scenario.run_for(1000 * LISTEN_SECONDS + 1000)
        writer.get("n1")
        scenario.run_for(3000)
        assert writer.response() is None
        leader = scenario.cluster.leader()
        assert leader is not None
        propose_replacement(leader, first_node)
        scenario.until(lambda: "n1" in leader.raft.committed_configuration.voters)
        writer.get("n1")
        scenario.until(writer.response)
