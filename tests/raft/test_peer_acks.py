"""Tracking of acknowledged state, and detection of rolled-back data directories."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft.peer_acks import MAX_INCARNATIONS, NO_ACKS, AckedState, PeerAcks
from tests.support.raft.harness import Cluster
from tests.support.raft.messages import acknowledgement, request_vote, vote
from tests.support.raft.network import between

ACKED = AckedState(term=5, match_index=80, committed_index=70)


def stable_cluster(voters: int = 3) -> Cluster:
    """Return a cluster led by n1 whose members have the incarnations 1, 2, 3 and so on."""
    cluster = Cluster(voters)
    for number, server in enumerate(cluster.servers.values(), 1):
        server.incarnation = server.raft.incarnation = number
    leader = cluster.elect("n1")
    cluster.commit(b"first")
    known = leader.raft.configuration
    members = {
        i: replace(known.members[i], incarnation=cluster[i].incarnation) for i in known.members
    }
    leader.propose_configuration(replace(known, members=members))
    cluster.commit(b"second")
    return cluster


def roll_back(cluster: Cluster, member_id: str, keep: int, term: int | None = None) -> None:
    """Restore an older copy of a member's disk, whose log has only ``keep`` entries."""
    disk = cluster[member_id].disk
    disk.durable.entries = disk.durable.entries[:keep]
    if term is not None:
        disk.durable.hard_state = replace(disk.durable.hard_state, term=term, voted_for=None)
    disk.written = disk.durable.copy()


# --------------------------------------------------------------------- detection


@pytest.mark.parametrize(
    ("term", "last_log_index", "reason"),
    [
        (4, 100, "it took part in a later term"),
        (5, 79, "it acknowledged more in this one"),
        (6, 69, "it had an entry that is committed"),
    ],
)
def test_a_disk_without_the_acknowledged_state_is_stale(
    term: int, last_log_index: int, reason: str
) -> None:
    assert ACKED.is_lost_by(term, last_log_index), reason


@pytest.mark.parametrize(
    ("term", "last_log_index", "reason"),
    [
        (5, 80, "it has exactly what it acknowledged"),
        (6, 70, "a later leader truncated what was not committed"),
        (9, 900, "it has more"),
    ],
)
def test_a_disk_with_the_acknowledged_state_is_not_stale(
    term: int, last_log_index: int, reason: str
) -> None:
    assert not ACKED.is_lost_by(term, last_log_index), reason
    assert not NO_ACKS.is_lost_by(0, 0)


def test_an_older_acknowledgement_does_not_lower_the_record() -> None:
    """Responses may be reordered or belong to an earlier term."""
    acks = PeerAcks()
    acks.record(7, term=5, match_index=80, committed_index=70)
    acks.record(7, term=5, match_index=60, committed_index=50)
    acks.record(7, term=4, match_index=95, committed_index=40)
    assert acks.get(7) == ACKED
    acks.record(7, term=6)
    assert acks.get(7) == AckedState(term=6, match_index=0, committed_index=70)


def test_the_least_recently_seen_incarnations_are_evicted() -> None:
    acks = PeerAcks()
    for incarnation in range(1, MAX_INCARNATIONS + 3):
        acks.record(1, term=1)
        acks.record(incarnation, term=3)
    assert acks.get(2) == NO_ACKS
    assert acks.get(1) == acks.get(MAX_INCARNATIONS + 2) == AckedState(term=3)


def test_incarnation_zero_is_not_recorded() -> None:
    """It cannot distinguish two disks with the same member ID."""
    acks = PeerAcks()
    acks.record(0, term=3)
    assert acks.get(0) == NO_ACKS


# --------------------------------------------------------------------- recording


def test_a_former_leader_keeps_the_acknowledged_and_committed_indexes() -> None:
    cluster = stable_cluster()
    leader = cluster["n1"].raft
    last = leader.last_log_index
    acked = AckedState(leader.term, last, last)
    leader.step_down()
    assert leader.acked_state(2) == acked
    cluster.elect("n2")
    cluster.commit(b"more")
    assert leader.acked_state(3) == acked
    assert leader.acked_state(3).is_lost_by(leader.term, last - 1)
    assert not leader.acked_state(3).is_lost_by(leader.term, last)


def test_an_uncommitted_index_is_recorded_only_for_its_term() -> None:
    """The next leader may truncate it."""
    cluster = stable_cluster(5)
    leader = cluster["n1"]
    committed = leader.raft.commit_index
    cluster.isolate("n1", "n2")
    leader.propose(b"on two of five")
    cluster.deliver()
    assert leader.raft.acked_state(2) == AckedState(leader.raft.term, committed + 1, committed)
    assert leader.raft.acked_state(3).match_index == committed


def test_votes_and_vote_requests_are_recorded_but_pre_votes_are_not() -> None:
    cluster = stable_cluster()
    follower, term = cluster["n3"], cluster["n1"].raft.term
    request = replace(request_vote(term + 4, (9, 1), recipient="n3"), incarnation=2)
    follower.step(replace(request, pre_vote=True))
    assert follower.raft.acked_state(2).term < term + 4
    follower.step(request)
    assert follower.raft.acked_state(2).term == term + 4
    response = replace(vote(term + 6, granted=False, recipient="n3"), incarnation=1)
    follower.step(replace(response, pre_vote=True, vote_granted=True))
    assert follower.raft.acked_state(1).term < term + 6
    follower.step(response)
    assert follower.raft.acked_state(1).term == term + 6


def test_voters_and_candidates_record_each_others_incarnation() -> None:
    cluster = stable_cluster()
    candidate = cluster.elect("n2")
    assert cluster["n3"].raft.acked_state(2).term == candidate.raft.term
    assert candidate.raft.acked_state(3).term == candidate.raft.term


# --------------------------------------------------------------------- the leader's side


def test_entries_lost_by_a_rollback_do_not_count_towards_a_quorum() -> None:
    """§5.3: the follower counts again once it has received them again."""
    cluster = stable_cluster(5)
    leader, stale = cluster["n1"], cluster["n2"]
    kept = len(stale.disk.durable.entries)
    cluster.isolate("n1", "n2")
    index = leader.propose(b"on two of five").last_index
    cluster.deliver()
    assert leader.raft.progress["n2"].match_index == index
    cluster.crash("n2")
    leader.disconnected("n2")
    roll_back(cluster, "n2", kept)
    cluster.restart("n2")
    cluster.deliver(between("n1", "n2"), count=1)
    cluster.deliver(between("n2", "n1"), count=1)
    assert leader.raft.take_lost_indexes() == {"n2": index}
    assert leader.raft.take_lost_indexes() == stale.raft.take_lost_indexes() == {}
    assert leader.raft.acked_state(2).match_index == index
    cluster.network.hold(between("n1", "n2"))
    cluster.heal()
    cluster.isolate("n1", "n2", "n3")
    cluster.run(2 * cluster.options.heartbeat_ticks)
    assert leader.raft.progress["n3"].match_index == index
    assert leader.raft.commit_index < index
    cluster.network.release()
    cluster.run(2 * cluster.options.heartbeat_ticks)
    assert leader.raft.commit_index == index


def test_a_reordered_rejection_is_not_taken_for_a_rollback() -> None:
    """The follower rejected the entry before it received and acknowledged it."""
    cluster = stable_cluster()
    leader = cluster["n1"].raft
    progress = leader.progress["n2"]
    index = cluster["n1"].propose(b"late").last_index
    cluster.deliver()
    assert progress.confirmed_index < index
    late = acknowledgement(leader.term, 0, epoch=progress.epoch)
    cluster["n1"].step(replace(late, success=False, rejected_index=index))
    assert progress.match_index == index
    assert leader.take_lost_indexes() == {}


def test_a_reconnected_transfer_target_is_probed_before_timeout_now() -> None:
    """With a rolled-back disk it could win the votes of other lagging members."""
    cluster = stable_cluster()
    leader, stale = cluster["n1"], cluster["n2"]
    kept = len(stale.disk.durable.entries)
    cluster.isolate("n3")
    index = cluster.commit(b"on two of three")
    cluster.crash("n2")
    leader.disconnected("n2")
    roll_back(cluster, "n2", kept)
    cluster.restart("n2")
    cluster.heal()
    cluster.network.hold(between("n1", "n3"))
    leader.transfer_leadership("n2")
    cluster.deliver()
    assert stale.is_leader
    assert stale.disk.durable.last_index > index


def test_only_the_leader_knows_which_incarnations_have_an_entry() -> None:
    cluster = stable_cluster()
    cluster.isolate("n3")
    index = cluster["n1"].propose(b"on two of three").last_index
    cluster.deliver()
    assert cluster["n1"].raft.incarnations_with(index) == [2]
    assert cluster["n1"].raft.incarnations_with(index - 1) == [2, 3]
    assert cluster["n2"].raft.incarnations_with(1) == []
