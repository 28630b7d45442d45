"""Election scenarios: lost votes, returning members and partial connectivity."""

from __future__ import annotations

import pytest

from anchor.raft import TransferInProgress
from tests.simulation.story import scripted

SEEDS = pytest.mark.parametrize("seed", range(3))


@SEEDS
def test_vote_is_not_sent_before_it_is_durable(seed: int) -> None:
    """Paper, Figure 2: otherwise one voter can elect two leaders in the same term."""
    with scripted(seed) as story:
        old, voter = story.establish_leader("n3"), story.node("n2")
        old.crash()
        voter.sync_ms.override(500.0)
        story.connect("n1 n2")
        first = story.node("n1")
        story.campaign(first, until=lambda: voter.raft.voted_for == "n1")
        term = first.raft.term
        voter.crash()
        assert voter.disk.hard_state().term < term  # the vote was lost
        voter.sync_ms.reset()
        voter.start()
        old.start()
        story.connect("n2 n3")
        story.elect("n3")
        assert old.raft.term == term
        story.connect_all()
        story.run_for(500.0)
        assert old.is_leader
        assert not first.is_leader


@SEEDS
def test_returning_member_does_not_depose_the_leader(seed: int) -> None:
    """Without pre-vote, its higher term would disrupt the cluster (etcd-io/etcd #8499)."""
    with scripted(seed) as story:  # no writes, so its log stays up to date
        leader, partitioned = story.establish_leader("n1"), story.node("n3")
        term = leader.raft.term
        story.connect("n1 n2")
        story.until(lambda: story.pre_votes_of("n3") > 5)
        story.connect_all()
        story.until(lambda: partitioned.raft.leader_id == "n1")
        story.run_for(1000.0)
        assert leader.is_leader
        assert leader.raft.term == term


@SEEDS
def test_member_that_reaches_only_a_follower_does_not_disrupt(seed: int) -> None:
    """In 2020, such a switch failure left a Cloudflare etcd cluster without a leader."""
    with scripted(seed) as story:
        leader = story.establish_leader("n3")
        term = leader.raft.term
        story.connect("n1 n2", "n2 n3")
        before = story.pre_votes_of("n1")
        story.run_for(5000.0)
        story.add_client().put_all(story, "n2", "written")
        assert story.pre_votes_of("n1") > before + 2
        assert leader.is_leader
        assert leader.raft.term == term


@SEEDS
def test_leader_that_reaches_one_member_does_not_block_an_election(
    seed: int,
) -> None:
    """In openraft, that member withheld a needed vote forever (openraft #2080)."""
    with scripted(seed, voters=5) as story:
        old = story.establish_leader("n1")
        story.connect("n1 n3", "n2 n3 n4")
        writer = story.add_client()
        writer.put("n1", "unheard")
        story.until(lambda: old.raft.last_log_index > old.raft.commit_index)
        story.until(lambda: story.established_leader() not in {None, old})
        story.add_client().put_all(story, "n4", "heard")


@SEEDS
def test_leader_that_receives_nothing_steps_down(seed: int) -> None:
    """Otherwise its heartbeats would prevent an election (thesis §6.2)."""
    with scripted(seed) as story:
        old = story.establish_leader("n1")
        for other in ("n2", "n3"):
            story.cluster.network.cut(other, "n1")
        story.run_for(500.0)
        assert old.is_leader
        assert story.node("n2").raft.leader_id == "n1"
        story.until(lambda: story.established_leader() not in {None, old})
        story.add_client().put_all(story, "n2", "heard")


@SEEDS
def test_reelected_leader_accepts_writes_after_a_failed_transfer(seed: int) -> None:
    """In hashicorp/raft, the transfer stayed pending and blocked writes (#696)."""
    with scripted(seed) as story:
        leader = story.establish_leader("n1")
        story.connect("n1 n2")
        leader.do(lambda: leader.raft.transfer_leadership("n3"))
        with pytest.raises(TransferInProgress):
            leader.raft.propose([b""])
        story.connect("n2 n3")
        second = story.elect("n2")
        story.connect_all()
        story.until(lambda: story.established_leader() is second and story.is_caught_up(leader))
        second.crash()
        story.elect("n1")
        story.add_client().put_all(story, "n1", "taken")


@SEEDS
def test_transfer_under_load_catches_the_target_up_first(seed: int) -> None:
    """In Redpanda, a lagging target lost the election and left no leader (#2606)."""
    with scripted(seed, clients=6, think_ms=5.0, read_ratio=0.0) as story:
        leader, target = story.establish_leader("n1"), story.node("n2")
        story.connect("n1 n3")
        story.run_for(300.0)
        story.connect_all()
        behind = leader.raft.last_log_index - leader.raft.progress["n2"].match_index
        assert behind > 10
        term = leader.raft.term
        leader.do(lambda: leader.raft.transfer_leadership("n2"))
        story.until(lambda: target.is_leader, within_ms=500.0)
        assert target.raft.term == term + 1
