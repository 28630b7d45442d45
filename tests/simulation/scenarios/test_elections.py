"""Election scenarios: lost votes, returning members and partial connectivity."""

from __future__ import annotations

import pytest

from anchor.raft import TransferInProgress
from tests.simulation.scenarios.scenario import scripted
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))


@SEEDS
def test_vote_is_not_sent_before_it_is_durable(seed: int) -> None:
    """Paper, Figure 2: otherwise one voter can elect two leaders in the same term."""
    with scripted(seed) as scenario:
        old, voter = scenario.establish_leader("n3"), scenario.node("n2")
        old.crash()
        voter.sync_ms.override(500.0)
        scenario.connect("n1 n2")
        first = scenario.node("n1")
        scenario.campaign(first, until=lambda: voter.raft.voted_for == "n1")
        term = first.raft.term
        voter.crash()
        assert voter.disk.hard_state().term < term  # the vote was lost
        voter.sync_ms.reset()
        voter.start()
        old.start()
        scenario.connect("n2 n3")
        scenario.elect("n3")
        assert old.raft.term == term
        scenario.connect_all()
        scenario.run_for(500.0)
        assert old.is_leader
        assert not first.is_leader


@SEEDS
def test_returning_member_does_not_depose_the_leader(seed: int) -> None:
    """Without pre-vote, its higher term would disrupt the cluster (etcd-io/etcd #8499)."""
    with scripted(seed) as scenario:  # no writes, so its log stays up to date
        leader, partitioned = scenario.establish_leader("n1"), scenario.node("n3")
        term = leader.raft.term
        scenario.connect("n1 n2")
        scenario.until(lambda: scenario.pre_votes_of("n3") > 5)
        scenario.connect_all()
        scenario.until(lambda: partitioned.raft.leader_id == "n1")
        scenario.run_for(1000.0)
        assert leader.is_leader
        assert leader.raft.term == term


@SEEDS
def test_member_that_reaches_only_a_follower_does_not_disrupt(seed: int) -> None:
    """In 2020, such a switch failure left a Cloudflare etcd cluster without a leader."""
    with scripted(seed) as scenario:
        leader = scenario.establish_leader("n3")
        term = leader.raft.term
        scenario.connect("n1 n2", "n2 n3")
        before = scenario.pre_votes_of("n1")
        scenario.run_for(5000.0)
        scenario.add_client().put_all(scenario, "n2", "written")
        assert scenario.pre_votes_of("n1") > before + 2
        assert leader.is_leader
        assert leader.raft.term == term


@SEEDS
def test_leader_that_reaches_one_member_does_not_block_an_election(
    seed: int,
) -> None:
    """In openraft, that member withheld a needed vote forever (openraft #2080)."""
    with scripted(seed, voters=5) as scenario:
        old = scenario.establish_leader("n1")
        scenario.connect("n1 n3", "n2 n3 n4")
        writer = scenario.add_client()
        writer.put("n1", "uncommitted")
        scenario.until(lambda: old.raft.last_log_index > old.raft.commit_index)
        scenario.until(lambda: scenario.established_leader() not in {None, old})
        scenario.add_client().put_all(scenario, "n4", "committed")


@SEEDS
def test_leader_that_receives_nothing_steps_down(seed: int) -> None:
    """Otherwise its heartbeats would prevent an election (thesis §6.2)."""
    with scripted(seed) as scenario:
        old = scenario.establish_leader("n1")
        for other in ("n2", "n3"):
            scenario.cluster.network.cut(other, "n1")
        scenario.run_for(500.0)
        assert old.is_leader
        assert scenario.node("n2").raft.leader_id == "n1"
        scenario.until(lambda: scenario.established_leader() not in {None, old})
        scenario.add_client().put_all(scenario, "n2", "committed")


@SEEDS
def test_reelected_leader_accepts_writes_after_a_failed_transfer(seed: int) -> None:
    """In hashicorp/raft, the transfer stayed pending and blocked writes (#696)."""
    with scripted(seed) as scenario:
        leader = scenario.establish_leader("n1")
        scenario.connect("n1 n2")
        leader.do(lambda: leader.raft.transfer_leadership("n3"))
        with pytest.raises(TransferInProgress):
            leader.raft.propose([b""])
        scenario.connect("n2 n3")
        second = scenario.elect("n2")
        scenario.connect_all()
        scenario.until(
            lambda: scenario.established_leader() is second and scenario.is_caught_up(leader)
        )
        second.crash()
        scenario.elect("n1")
        scenario.add_client().put_all(scenario, "n1", "taken")


@SEEDS
def test_transfer_under_load_catches_the_target_up_first(seed: int) -> None:
    """In Redpanda, a lagging target lost the election and left no leader (#2606)."""
    with scripted(seed, clients=6, think_ms=5.0, read_ratio=0.0) as scenario:
        leader, target = scenario.establish_leader("n1"), scenario.node("n2")
        scenario.connect("n1 n3")
        scenario.run_for(300.0)
        scenario.connect_all()
        behind = leader.raft.last_log_index - leader.raft.progress["n2"].match_index
        assert behind > 10
        term = leader.raft.term
        leader.do(lambda: leader.raft.transfer_leadership("n2"))
        scenario.until(lambda: target.is_leader, within_ms=500.0)
        assert target.raft.term == term + 1
