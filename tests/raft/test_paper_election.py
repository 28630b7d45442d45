"""§5.2: terms, elections, randomized timeouts; pre-vote and check-quorum (thesis §9.6, §6.2)."""

from __future__ import annotations

import random

import pytest

from anchor.raft import AppendEntries, RequestVote, Role
from tests.support.raft.harness import Cluster
from tests.support.raft.messages import append_entries, append_response_to, request_vote, sent, vote
from tests.support.raft.network import between
from tests.support.raft.server import Server
from tests.support.scale import scaled


def test_servers_start_as_followers() -> None:
    """§5.2: when servers start up, they begin as followers, with the term from their disk."""
    cluster = Cluster(3, terms={"n1": 4})
    assert all(server.raft.role is Role.FOLLOWER for server in cluster.up())
    assert cluster["n1"].raft.term == 4
    assert cluster["n1"].raft.leader_id is None


def test_a_follower_stays_a_follower_while_it_receives_heartbeats() -> None:
    """§5.2: a server remains in follower state as long as it receives valid RPCs from a leader."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    term = leader.raft.term
    cluster.run(10 * cluster.options.election_timeout_ticks)
    assert cluster.leaders() == ["n1"]
    assert {server.raft.term for server in cluster.up()} == {term}


def test_silence_for_an_election_timeout_starts_an_election() -> None:
    """§5.2: no communication for the election timeout: begin an election. Not before."""
    cluster = Cluster(3)
    cluster.tick(cluster.options.election_timeout_ticks - 1)
    assert not cluster.network.in_flight
    cluster.tick(cluster.options.election_timeout_ticks + 1)
    assert all(server.raft.role is Role.PRE_CANDIDATE for server in cluster.up())


def test_a_candidate_increments_its_term_votes_for_itself_and_requests_votes() -> None:
    """§5.2: increment currentTerm, vote for self, send RequestVote to all other servers."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.tick(2 * cluster.options.election_timeout_ticks)
    assert n1.raft.role is Role.PRE_CANDIDATE
    sent(cluster, RequestVote)
    n1.step(vote(2, pre=True))
    assert (n1.raft.role, n1.raft.term, n1.raft.voted_for) == (Role.CANDIDATE, 2, "n1")
    requests = sent(cluster, RequestVote)
    assert {(m.recipient, m.term, m.pre_vote) for m in requests} == {
        ("n2", 2, False),
        ("n3", 2, False),
    }
    assert {(m.last_log_index, m.last_log_term) for m in requests} == {(1, 1)}


@pytest.mark.parametrize(
    ("size", "peer_votes", "wins"),
    [
        (1, 0, True),
        (2, 0, False),
        (2, 1, True),
        (3, 0, False),
        (3, 1, True),
        (4, 1, False),
        (4, 2, True),
        (5, 1, False),
        (5, 2, True),
        (7, 2, False),
        (7, 3, True),
    ],
)
def test_a_candidate_wins_with_the_votes_of_a_majority(
    size: int,
    peer_votes: int,
    *,
    wins: bool,
) -> None:
    """§5.2: a candidate wins with the votes of a majority of the servers, its own included."""
    cluster = Cluster(size)
    n1 = cluster["n1"]
    while n1.raft.role is Role.FOLLOWER:
        n1.tick()
    for i in range(size // 2):
        n1.step(vote(n1.raft.term + 1, sender=f"n{i + 2}", pre=True))
    assert n1.raft.role is (Role.LEADER if size == 1 else Role.CANDIDATE)
    for i in range(peer_votes):
        n1.step(vote(n1.raft.term, sender=f"n{i + 2}"))
    assert n1.is_leader is wins


def test_a_vote_counts_once_however_often_it_arrives() -> None:
    """§5.2: the votes of servers are counted, not messages."""
    cluster = Cluster(5)
    n1 = campaigning(cluster)
    for _ in range(5):
        n1.step(vote(n1.raft.term, sender="n2"))
    assert not n1.is_leader


def test_votes_of_other_terms_and_other_rounds_do_not_count() -> None:
    """§5.2: only votes of the current term count, and a pre-vote is not a vote."""
    cluster = Cluster(5)
    n1 = campaigning(cluster)
    term = n1.raft.term
    n1.step(vote(term - 1, sender="n2"))
    n1.step(vote(term, sender="n3", pre=True))
    n1.step(vote(term, sender="n4"))
    assert not n1.is_leader
    n1.step(vote(term, sender="n5"))
    assert n1.is_leader


def test_votes_of_non_members_and_learners_do_not_count() -> None:
    """§6: only voters of the configuration elect."""
    cluster = Cluster(3, learners=["n4"])
    n1 = campaigning(cluster)
    n1.step(vote(n1.raft.term, sender="n4"))
    n1.step(vote(n1.raft.term, sender="outsider"))
    assert not n1.is_leader


def campaigning(cluster: Cluster) -> Server:
    """Return n1 as a candidate that has won the pre-vote and has only its own vote."""
    n1 = cluster["n1"]
    while n1.raft.role is Role.FOLLOWER:
        n1.tick()
    for member_id in cluster.initial.voters - {"n1"}:
        n1.step(
            vote(n1.raft.term + (n1.raft.role is Role.PRE_CANDIDATE), sender=member_id, pre=True)
        )
    assert n1.raft.role is Role.CANDIDATE
    return n1


def test_a_rejected_vote_does_not_count() -> None:
    """§5.2: a higher term in the rejection also ends the candidacy."""
    cluster = Cluster(3)
    n1 = campaigning(cluster)
    term = n1.raft.term
    n1.step(vote(term, granted=False, sender="n2"))
    assert n1.raft.role is not Role.LEADER
    n1.step(vote(term + 3, granted=False, sender="n3"))
    assert (n1.raft.role, n1.raft.term) == (Role.FOLLOWER, term + 3)


def test_a_new_leader_sends_heartbeats_immediately_and_periodically() -> None:
    """§5.2: it sends heartbeats to all to establish its authority, in idle periods too."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.run(5)
    sent(cluster, AppendEntries)
    cluster.tick(cluster.options.heartbeat_ticks)
    assert {m.recipient for m in sent(cluster, AppendEntries)} == {"n2", "n3"}


def test_a_split_vote_ends_in_a_new_election() -> None:
    """§5.2: if many candidates split the vote, each times out and starts a new election."""
    cluster = Cluster(4)
    for one, other in (("n1", "n3"), ("n1", "n4"), ("n2", "n3"), ("n2", "n4")):
        assert one != other
    cluster.tick(2 * cluster.options.election_timeout_ticks)
    cluster.deliver(lambda m: getattr(m, "pre_vote", False))
    candidates = [s.id for s in cluster.up() if s.raft.role is Role.CANDIDATE]
    assert len(candidates) > 1
    cluster.run_until(cluster.leaders)
    assert len(cluster.leaders()) == 1


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_a_rejected_candidate_retries_within_one_timeout(seed: int) -> None:
    """§5.2: after a split vote with the third member down, both retry at random times."""
    cluster = Cluster(3)
    cluster["n1"].rng = random.Random(seed)
    cluster["n1"].crash()
    cluster["n1"].start()
    n1 = campaigning(cluster)
    n1.step(vote(n1.raft.term, granted=False, sender="n2"))
    assert n1.raft.role is Role.CANDIDATE
    n1.tick(cluster.options.election_timeout_ticks - 1)
    assert n1.status()["role"] == "pre_candidate"


def test_election_timeouts_are_spread_over_the_whole_interval() -> None:
    """§5.2: each timeout is chosen randomly from [n, 2n) ticks."""
    timeouts = []
    cluster = Cluster(3)
    for seed in range(300):
        server = cluster["n1"]
        server.rng = random.Random(seed)
        server.crash()
        server.start()
        ticks = 0
        while server.raft.role is Role.FOLLOWER:
            server.tick()
            ticks += 1
        timeouts.append(ticks)
    timeout = cluster.options.election_timeout_ticks
    assert set(timeouts) == set(range(timeout, 2 * timeout))


def test_successive_timeouts_of_one_server_differ() -> None:
    """§5.2: the timeout is drawn again at the start of each election."""
    cluster = Cluster(3)
    server = cluster["n1"]
    server.rng = random.Random(3)
    server.crash()
    server.start()
    gaps, last = [], 0
    cluster.network.take_sent()
    for tick in range(1, 400):
        server.tick()
        if sent(cluster, RequestVote):
            gaps.append(tick - last)
            last = tick
    assert len(set(gaps)) > 3
    timeout = cluster.options.election_timeout_ticks
    assert all(timeout <= gap < 2 * timeout for gap in gaps)


def test_a_vote_or_a_leader_restarts_the_timeout() -> None:
    """Figure 2, followers: AppendEntries from the leader or granting a vote resets the timer."""
    cluster = Cluster(3)
    n1, timeout = cluster["n1"], cluster.options.election_timeout_ticks
    n1.tick(timeout)
    n1.step(request_vote(5, (1, 1)))
    n1.tick(timeout - 1)
    assert n1.status()["role"] == "follower"
    append_response_to(n1, append_entries(5, (1, 1)))
    n1.tick(timeout - 1)
    assert n1.status()["role"] == "follower"
    n1.tick(timeout)
    assert n1.status()["role"] == "pre_candidate"


def test_a_rejected_vote_request_does_not_restart_the_timeout() -> None:
    """Figure 2: only granting a vote resets the timer."""
    cluster = Cluster(3, logs={"n1": (1, 1, 1)})
    n1 = cluster["n1"]
    for tick in range(2 * cluster.options.election_timeout_ticks):
        n1.step(request_vote(3 + tick, (1, 1)))
        n1.tick()
    assert sent(cluster, RequestVote)  # it started its own pre-vote meanwhile


def test_repeated_partitions_never_give_two_leaders_in_a_term() -> None:
    """§5.2: Election Safety, enforced by the checker in invariants.py."""
    cluster = Cluster(5)
    cluster.elect("n1")
    for round_ in range(10):
        cut = [f"n{(round_ + i) % 5 + 1}" for i in range(2)]
        cluster.isolate(*cut)
        cluster.run(25)
        assert len([s for s in cluster.leaders() if s not in cut]) == 1
        cluster.heal()
        cluster.run(10)
        assert len(cluster.leaders()) == 1
    terms = cluster.invariants.elections.leaders
    assert len(terms) >= 3


def test_a_leader_without_a_quorum_steps_down() -> None:
    """Thesis §6.2: it steps down after an election timeout without a majority's responses."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.run(5)
    cluster.isolate("n1")
    cluster.tick(2 * cluster.options.election_timeout_ticks, only=["n1"])
    assert not leader.is_leader
    assert leader.raft.leader_id is None


def test_one_responding_follower_of_two_is_enough_to_lead() -> None:
    """Thesis §6.2: a majority, the leader included, is enough."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.isolate("n3")
    cluster.run(5 * cluster.options.election_timeout_ticks)
    assert "n1" in cluster.leaders()


def test_a_follower_with_a_live_leader_ignores_vote_requests() -> None:
    """§6, thesis §4.2.3: leader stickiness lasts for the minimum election timeout."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.run(5)
    term = leader.raft.term
    for pre_vote in (True, False):
        cluster["n2"].step(
            request_vote(term + 9, (99, term), sender="n3", recipient="n2", pre_vote=pre_vote)
        )
        assert cluster["n2"].raft.term == term
        assert cluster["n2"].raft.voted_for == "n1"


def test_a_leader_with_a_quorum_ignores_vote_requests() -> None:
    """Thesis §4.2.3."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.run(5)
    term = leader.raft.term
    leader.step(request_vote(term + 9, (99, term), sender="n3"))
    assert leader.is_leader
    assert leader.raft.term == term


def test_a_pre_vote_fails_while_a_majority_has_a_leader() -> None:
    """Thesis §9.6."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.run(5)
    cluster.network.cut("n1", "n3")
    term = leader.raft.term
    cluster.run(10 * cluster.options.election_timeout_ticks)
    assert cluster.leaders() == ["n1"]
    assert leader.raft.term == term
    assert not cluster.network.next(between(kind=RequestVote, sender="n2"))


def test_role_changes_are_reported() -> None:
    """Ready.role_changed: the role, term or leader differs from the previous Ready."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.run(5)
    counts = {server.id: server.role_changes for server in cluster.up()}
    assert counts["n1"] >= 2
    assert counts["n2"] >= 1
    cluster.run(50)
    assert counts == {server.id: server.role_changes for server in cluster.up()}


def test_ticks_until_election_counts_down_to_the_campaign() -> None:
    """The caller may sleep that long, because the core has no work before then."""
    cluster = Cluster(3)
    raft = cluster["n1"].raft
    while (remaining := raft.ticks_until_election) > 1:
        raft.tick()
        assert not raft.has_ready()
        assert raft.ticks_until_election == remaining - 1
    raft.tick()
    assert raft.role is Role.PRE_CANDIDATE
    cluster.elect("n2")
    assert cluster["n2"].raft.ticks_until_election > 10**9
