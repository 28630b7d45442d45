"""A follower whose leader is unreachable campaigns after the minimum election timeout."""

from __future__ import annotations

import pytest

from anchor.raft import FreeSpace, RequestVote, Role
from tests.support.raft.harness import followers_of_n1, report_unreachable
from tests.support.raft.messages import sent


@pytest.mark.parametrize("size", [3, 5])
def test_simultaneous_campaigns_elect_a_leader_in_one_term(size: int) -> None:
    cluster = followers_of_n1(size)
    term, timeout = cluster["n1"].raft.term, cluster.options.election_timeout_ticks
    cluster.crash("n1")
    report_unreachable(cluster, *(server.id for server in cluster.up()))
    assert cluster["n2"].raft.ticks_until_election == timeout
    cluster.tick(timeout - 1)
    assert not sent(cluster, RequestVote)
    cluster.run(1)
    assert cluster.leaders() == ["n2"]
    assert cluster["n2"].raft.term == term + 1


def test_the_longer_log_wins_the_tie_break() -> None:
    cluster = followers_of_n1()
    cluster.network.cut("n1", "n2")
    cluster["n1"].propose(b"only for n3")
    cluster.settle()
    cluster.crash("n1")
    report_unreachable(cluster, "n2", "n3")
    cluster.run(cluster.options.election_timeout_ticks)
    assert cluster.leaders() == ["n3"]


def test_the_pre_vote_is_repeated_until_the_other_voter_stops_withholding() -> None:
    cluster = followers_of_n1()
    cluster.crash("n1")
    report_unreachable(cluster, "n3")  # n2 behaves like a release without early campaigns
    cluster.tick(2, only=["n3"])
    assert cluster.run_until(cluster.leaders) == cluster.options.election_timeout_ticks
    assert cluster.leaders() == ["n3"]


def test_a_wrong_report_does_not_depose_a_leader_that_has_a_quorum() -> None:
    cluster = followers_of_n1()
    leader, term = cluster["n1"], cluster["n1"].raft.term
    cluster.network.cut("n1", "n3")
    report_unreachable(cluster, "n1", "n2", "n3")
    cluster.run(5 * cluster.options.election_timeout_ticks)
    assert cluster["n3"].raft.role is Role.PRE_CANDIDATE
    assert leader.is_leader
    assert {server.raft.term for server in cluster.up()} == {term}


def test_the_lease_has_expired_before_an_early_campaign_succeeds() -> None:
    cluster = followers_of_n1()
    cluster.run(cluster.options.heartbeat_ticks)
    old = cluster["n1"]
    assert old.raft.lease_valid()
    cluster.isolate("n1")
    report_unreachable(cluster, "n2", "n3")
    cluster.run_until(lambda: cluster["n2"].is_leader)
    assert not old.raft.lease_valid()


@pytest.mark.parametrize("reason", ["message", "reachable", "disk full"])
def test_the_random_timeout_applies_again(reason: str) -> None:
    cluster = followers_of_n1()
    follower = cluster["n2"].raft
    random_timeout = follower.ticks_until_election
    assert random_timeout > cluster.options.election_timeout_ticks
    report_unreachable(cluster, "n2")
    if reason == "message":
        cluster["n1"].propose(b"alive")
        cluster.settle()
    elif reason == "reachable":
        follower.set_leader_reachable(True)
    else:
        follower.set_free_space(FreeSpace.VOTES_ONLY)
        report_unreachable(cluster, "n2")
    assert follower.ticks_until_election == random_timeout


def test_a_learner_does_not_campaign_early() -> None:
    cluster = followers_of_n1(learners=["n4"])
    cluster.crash("n1")
    report_unreachable(cluster, "n4")
    cluster.tick(3 * cluster.options.election_timeout_ticks, only=["n4"])
    assert not sent(cluster, RequestVote)
    assert cluster["n4"].raft.leader_id is None


def test_only_a_message_from_the_leader_counts_as_contact() -> None:
    cluster = followers_of_n1()
    raft = cluster["n2"].raft
    contact = raft.leader_contact_ticks
    cluster.tick(2, only=["n2"])
    assert raft.leader_contact_ticks == contact
    cluster["n1"].propose(b"contact")
    cluster.settle()
    assert raft.leader_contact_ticks == contact + 2


@pytest.mark.parametrize("member_id", ["n4", "n2"], ids=["learner", "unreachable voter"])
def test_repeated_reports_do_not_postpone_the_timeout_of_an_ineligible_member(member_id) -> None:
    cluster = followers_of_n1(learners=["n4"])
    cluster.crash("n1")
    cluster["n2"].raft.set_reachable(False)
    for _ in range(2 * cluster.options.election_timeout_ticks):
        report_unreachable(cluster, member_id)  # as after each probe that times out
        cluster.tick(1, only=[member_id])
    assert cluster[member_id].raft.leader_id is None
