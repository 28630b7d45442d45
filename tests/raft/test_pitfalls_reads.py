"""Pitfalls 11 and 12: reads before the first commit of a term, and unsafe leases."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft import AppendEntries, AppendEntriesResponse, RequestVote, Role, TimeoutNow
from tests.support.raft.harness import Cluster
from tests.support.raft.messages import (
    append_entries,
    append_response_to,
    grants,
    request_vote,
    timeout_now,
    vote,
)
from tests.support.raft.network import between
from tests.support.raft.server import OPTIONS, Server


def stable_cluster(size: int = 3) -> Cluster:
    """Return an idle, caught-up cluster whose leader n1 has a valid lease."""
    cluster = Cluster(size)
    cluster.elect("n1")
    cluster.run(2 * cluster.options.heartbeat_ticks)
    assert cluster["n1"].raft.lease_valid()
    return cluster


def request_read(cluster: Cluster, server: Server, context: object) -> None:
    """Request a ReadIndex and register it with the checker."""
    cluster.invariants.reads.on_request(server, context)
    server.read_index(context)


# 11. ReadIndex before the first commit of the term, and reused read contexts ---------------------


def test_pitfall_11_a_new_leader_does_not_know_the_commit_index_yet() -> None:
    """§8: entry 3 is committed, but n2 does not know that until its no-op commits."""
    cluster = stable_cluster(3)
    n1, n2 = cluster["n1"], cluster["n2"]
    n1.propose(b"x")
    cluster.deliver()
    assert (n1.raft.commit_index, n2.raft.commit_index) == (3, 2)
    cluster.crash("n1")
    cluster.network.hold(lambda m: isinstance(m, AppendEntries) and bool(m.entries))
    cluster.elect("n2")
    assert n2.raft.commit_index == 2
    request_read(cluster, n2, "read")
    cluster.run(3)
    assert n2.reads == []
    cluster.network.release()
    cluster.run(4)
    assert [(r.context, r.index >= 4) for r in n2.reads] == [("read", True)]


def test_pitfall_11_a_lease_is_not_valid_before_the_first_commit_of_the_term() -> None:
    """§8: leadership alone does not make the state machine current."""
    cluster = Cluster(3)
    cluster.network.hold(lambda m: isinstance(m, AppendEntries) and bool(m.entries))
    leader = cluster.elect("n1")
    cluster.run(4)
    assert leader.is_leader
    assert not leader.raft.lease_valid()


def test_pitfall_11_deferred_reads_are_aborted_when_the_leader_steps_down() -> None:
    cluster = Cluster(3)
    cluster.network.hold(lambda m: isinstance(m, AppendEntries) and bool(m.entries))
    leader = cluster.elect("n1")
    request_read(cluster, leader, "held")
    leader.step(request_vote(99, (99, 98), sender="n2", transfer=True))
    assert leader.raft.role is Role.FOLLOWER
    assert leader.aborted_reads == ["held"]


def test_pitfall_11_a_reused_context_is_a_new_request() -> None:
    """Responses for an earlier read with the same context do not confirm the later one."""
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    request_read(cluster, leader, "same")
    late = [m for m in cluster.network.in_flight if isinstance(m, AppendEntries)]
    cluster.deliver()
    assert len(leader.reads) == 1
    index = cluster.commit(b"x")
    cluster.network.hold(lambda m: isinstance(m, AppendEntries))
    request_read(cluster, leader, "same")
    for message in late:  # the first read's appends are delivered and acknowledged again
        cluster.deliver_message(message)
    cluster.deliver()
    assert len(leader.reads) == 1
    cluster.network.release()
    cluster.run(3)
    assert [r.index for r in leader.reads] == [2, index]


def test_pitfall_11_responses_from_an_earlier_term_confirm_nothing() -> None:
    cluster = stable_cluster(3)
    n1 = cluster["n1"]
    for i in range(5):
        request_read(cluster, n1, i)
    cluster.deliver(between("n1", "n2"))
    cluster.deliver(between("n1", "n3"))
    late = cluster.network.drop(between(recipient="n1", kind=AppendEntriesResponse))
    cluster.run(3)
    n1.transfer_leadership("n2")
    cluster.run(3)
    cluster["n2"].transfer_leadership("n1")
    cluster.run(3)
    assert n1.is_leader
    cluster.network.hold(lambda m: isinstance(m, AppendEntries))
    before = len(n1.reads)
    request_read(cluster, n1, "again")
    for message in late:
        n1.step(message)
    assert len(n1.reads) == before


# 12. A lease under clock drift, after a pause, during a transfer ---------------------------------


def test_pitfall_12_the_lease_ends_before_a_fast_follower_could_elect_another() -> None:
    """The election timeout minus Options.lease_ticks is the allowance for drift.

    n1's clock advances 7 ticks and the others' 9: the lease is over, but they still withhold votes.
    """
    cluster = stable_cluster(3)
    cluster.isolate("n1")
    cluster["n1"].tick(7)
    assert not cluster["n1"].raft.lease_valid()
    cluster.tick(9, only=["n2", "n3"])
    assert not cluster.network.in_flight
    assert not grants(cluster["n2"], request_vote(3, (9, 2), sender="n3", recipient="n2"))


@pytest.mark.parametrize("pause_ticks", [8, 50, 10_000])
def test_pitfall_12_no_lease_after_a_pause(pause_ticks: int) -> None:
    """A resumed process reports the whole pause in one tick, which expires the lease."""
    cluster = stable_cluster(3)
    cluster["n1"].tick(elapsed=pause_ticks)
    assert not cluster["n1"].raft.lease_valid()


def test_pitfall_12_a_response_from_before_a_pause_gives_no_lease() -> None:
    """It acknowledges a round that started before the pause."""
    cluster = stable_cluster(3)
    leader = cluster["n1"]
    cluster.tick(cluster.options.heartbeat_ticks, only=["n1"])
    cluster.deliver(between("n1"))
    responses = cluster.network.drop(between(recipient="n1"))
    leader.tick(elapsed=100)
    for response in responses:
        leader.step(response)
    assert not leader.raft.lease_valid()


def test_pitfall_12_a_pause_does_not_trigger_an_election() -> None:
    """A paused server could not have received heartbeats."""
    cluster = stable_cluster(3)
    cluster["n2"].tick(elapsed=10_000)
    assert cluster["n2"].raft.role is Role.FOLLOWER
    assert not cluster.network.next(between("n2", kind=RequestVote))
    cluster["n1"].tick(elapsed=10_000)
    assert cluster["n1"].is_leader


def test_pitfall_12_no_lease_during_a_transfer() -> None:
    """Thesis §6.4.1: the target may be elected without waiting for any timeout."""
    cluster = stable_cluster(3)
    cluster.isolate("n3")
    cluster["n1"].transfer_leadership("n3")
    assert not cluster["n1"].raft.lease_valid()
    cluster.run(3)
    assert not cluster["n1"].raft.lease_valid()


def test_pitfall_12_no_lease_after_a_transfer_aborted_after_timeout_now() -> None:
    """TimeoutNow may arrive at any time in this term and depose the leader immediately."""
    cluster = stable_cluster(3)
    n1, n2 = cluster["n1"], cluster["n2"]
    cluster.network.hold(between("n1", "n2", TimeoutNow))
    n1.transfer_leadership("n2")
    cluster.run(2 * cluster.options.election_timeout_ticks)
    assert cluster.network.held
    assert n1.raft.transferring_to is None
    cluster.network.hold(between(recipient="n1"))  # n1 must not learn of the election yet
    cluster.network.in_flight.extend(m for m in cluster.network.held if isinstance(m, TimeoutNow))
    cluster.deliver()
    assert n2.is_leader
    n2.propose(b"newer than n1 knows")
    cluster.deliver()
    assert n2.raft.commit_index > n1.raft.commit_index
    assert n1.is_leader
    assert not cluster.invariants.reads.lease(n1)


def test_pitfall_12_a_transfer_aborted_before_timeout_now_restores_the_lease() -> None:
    """The target never caught up, so it never received TimeoutNow."""
    cluster = stable_cluster(3)
    cluster.isolate("n3")
    cluster["n1"].propose(b"x")
    cluster["n1"].transfer_leadership("n3")
    cluster.run(2 * cluster.options.election_timeout_ticks)
    assert cluster["n1"].raft.transferring_to is None
    assert cluster["n1"].raft.lease_valid()


def test_pitfall_12_a_restarted_voter_withholds_its_vote_for_one_timeout() -> None:
    """It may have supported a lease just before the crash."""
    cluster = stable_cluster(3)
    n2 = cluster["n2"]
    term = n2.raft.term
    n2.crash()
    n2.start()
    for pre_vote in (True, False):
        request = request_vote(term + 1, (9, term), sender="n3", recipient="n2", pre_vote=pre_vote)
        assert not grants(n2, request)
    assert n2.raft.term == term
    n2.tick(cluster.options.election_timeout_ticks)
    assert grants(n2, request_vote(term + 1, (9, term), sender="n3", recipient="n2"))


def test_pitfall_12_a_restarted_voter_still_votes_in_a_transfer() -> None:
    """Thesis §4.2.3: the leader has given up its lease, so there is no need to wait."""
    cluster = stable_cluster(3)
    n2 = cluster["n2"]
    n2.crash()
    n2.start()
    message = request_vote(3, (9, 2), sender="n3", recipient="n2", transfer=True)
    assert grants(n2, message)


def test_pitfall_12_a_follower_does_not_campaign_against_the_lease_it_supports() -> None:
    """The lease also depends on the follower not voting for itself.

    n3 was partitioned long ago and would vote for n2, which has just received a heartbeat from n1.
    """
    cluster = stable_cluster(3)
    cluster.isolate("n3")
    cluster.run(15)
    cluster.heal()
    cluster.isolate("n1")
    assert cluster["n1"].raft.lease_valid()
    cluster["n2"].campaign()
    cluster.deliver()
    assert not cluster["n2"].is_leader


def test_pitfall_12_learners_do_not_extend_the_lease() -> None:
    """§6."""
    cluster = Cluster(3, learners=["n4"])
    leader = cluster.elect("n1")
    cluster.run(4)
    cluster.crash("n2", "n3")
    cluster.run(cluster.options.lease_ticks)
    assert leader.is_leader
    assert not leader.raft.lease_valid()


def test_pitfall_12_a_lease_as_long_as_the_election_timeout_is_rejected() -> None:
    """Options: lease_ticks must leave an allowance for drift."""
    with pytest.raises(ValueError, match="lease"):
        Cluster(1, options=replace(OPTIONS, lease_ticks=OPTIONS.election_timeout_ticks))


def test_pitfall_12_a_late_timeout_now_of_this_term_is_still_obeyed() -> None:
    """Thesis §3.10: the target cannot know that the transfer was aborted, and this is safe."""
    cluster = stable_cluster(3)
    cluster["n2"].step(timeout_now(cluster["n1"].raft.term, sender="n1", recipient="n2"))
    cluster.deliver()
    cluster.run(5)
    assert len(cluster.leaders()) == 1


def test_pitfall_12_a_higher_term_does_not_end_leader_stickiness() -> None:
    """A delayed response with a higher term clears n2's leader but not its stickiness.

    A candidate of that term must not get n2's vote while n1's lease depends on n2's last
    acknowledgement.
    """
    cluster = stable_cluster(3)
    n1, n2 = cluster["n1"], cluster["n2"]
    cluster.isolate("n1")
    assert n1.raft.lease_valid()
    n2.step(vote(3, granted=False, pre=True, sender="n3", recipient="n2"))
    assert not grants(n2, request_vote(3, (9, 2), sender="n3", recipient="n2"))
    n2.tick(cluster.options.election_timeout_ticks)
    assert grants(n2, request_vote(4, (9, 2), sender="n3", recipient="n2"))


def test_pitfall_11_a_rejection_of_an_old_term_echoes_no_round_or_epoch() -> None:
    """Epochs and rounds restart in each term.

    An old number echoed under the new term would confirm a round that the follower never received.
    """
    cluster = stable_cluster(3)
    cluster.elect("n1")
    n2 = cluster["n2"]
    n2.step(append_entries(5, (2, 2), sender="n1", recipient="n2", epoch=3, read_round=2))
    late = append_entries(2, (2, 2), sender="n1", recipient="n2", epoch=3, read_round=9)
    rejection = append_response_to(n2, late)
    assert not rejection.success
    assert (rejection.term, rejection.epoch, rejection.read_round) == (5, 0, 0)
