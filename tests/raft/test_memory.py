"""Tracking of acknowledged state, and detection of rolled-back data directories."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft.peer_acks import MAX_INCARNATIONS, NO_ACKS, AckedState, PeerAcks
from tests.raft.harness import Cluster
from tests.raft.messages import acknowledgement, request_vote, vote
from tests.raft.network import between

HAD = AckedState(term=5, match_index=80, committed_index=70)


def led(voters: int = 3) -> Cluster:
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


def put_back(cluster: Cluster, member_id: str, keep: int, term: int | None = None) -> None:
    """Restore an older copy of a member's disk, whose log has only ``keep`` entries."""
    disk = cluster[member_id].disk
    disk.durable.entries = disk.durable.entries[:keep]
    if term is not None:
        disk.durable.hard_state = replace(disk.durable.hard_state, term=term, voted_for=None)
    disk.written = disk.durable.copy()


# --------------------------------------------------------------------- detection


@pytest.mark.parametrize(
    ("term", "last_log_index", "why"),
    [
        (4, 100, "it took part in a later term"),
        (5, 79, "it acknowledged more in this one"),
        (6, 69, "it had an entry that is committed"),
    ],
)
def test_a_disk_that_lacks_what_it_promised_has_forgotten(
    term: int, last_log_index: int, why: str
) -> None:
    assert HAD.is_lost_by(term, last_log_index), why


@pytest.mark.parametrize(
    ("term", "last_log_index", "why"),
    [
        (5, 80, "it has exactly what it acknowledged"),
        (6, 70, "a later leader truncated what was not committed"),
        (9, 900, "it has more"),
    ],
)
def test_a_disk_that_kept_its_word_has_not(term: int, last_log_index: int, why: str) -> None:
    assert not HAD.is_lost_by(term, last_log_index), why
    assert not NO_ACKS.is_lost_by(0, 0)


def test_an_older_promise_takes_nothing_back() -> None:
    """Responses may be reordered or belong to an earlier term."""
    memory = PeerAcks()
    memory.record(7, term=5, match_index=80, committed_index=70)
    memory.record(7, term=5, match_index=60, committed_index=50)
    memory.record(7, term=4, match_index=95, committed_index=40)
    assert memory.get(7) == HAD
    memory.record(7, term=6)
    assert memory.get(7) == AckedState(term=6, match_index=0, committed_index=70)


def test_strangers_do_not_fill_the_memory() -> None:
    memory = PeerAcks()
    for incarnation in range(1, MAX_INCARNATIONS + 3):
        memory.record(1, term=1)
        memory.record(incarnation, term=3)
    assert memory.get(2) == NO_ACKS
    assert memory.get(1) == memory.get(MAX_INCARNATIONS + 2) == AckedState(term=3)


def test_without_incarnations_nothing_is_remembered() -> None:
    """It cannot distinguish two disks with the same member ID."""
    memory = PeerAcks()
    memory.record(0, term=3)
    assert memory.get(0) == NO_ACKS


# --------------------------------------------------------------------- recording


def test_who_led_remembers_what_was_acknowledged() -> None:
    cluster = led()
    leader = cluster["n1"].raft
    last = leader.last_log_index
    had = AckedState(leader.term, last, last)
    leader.step_down()
    assert leader.acked_state(2) == had
    cluster.elect("n2")
    cluster.commit(b"more")
    assert leader.acked_state(3) == had
    assert leader.acked_state(3).is_lost_by(leader.term, last - 1)
    assert not leader.acked_state(3).is_lost_by(leader.term, last)


def test_what_is_not_committed_is_remembered_for_its_term_only() -> None:
    """The next leader may truncate it."""
    cluster = led(5)
    leader = cluster["n1"]
    committed = leader.raft.commit_index
    cluster.isolate("n1", "n2")
    leader.propose(b"on two of five")
    cluster.deliver()
    assert leader.raft.acked_state(2) == AckedState(leader.raft.term, committed + 1, committed)
    assert leader.raft.acked_state(3).match_index == committed


def test_a_vote_and_a_candidacy_are_remembered() -> None:
    cluster = led()
    follower, term = cluster["n3"], cluster["n1"].raft.term
    asked = replace(request_vote(term + 4, (9, 1), recipient="n3"), incarnation=2)
    follower.step(replace(asked, pre_vote=True))
    assert follower.raft.acked_state(2).term < term + 4
    follower.step(asked)
    assert follower.raft.acked_state(2).term == term + 4
    answer = replace(vote(term + 6, granted=False, recipient="n3"), incarnation=1)
    follower.step(replace(answer, pre_vote=True, vote_granted=True))
    assert follower.raft.acked_state(1).term < term + 6
    follower.step(answer)
    assert follower.raft.acked_state(1).term == term + 6


def test_votes_and_candidacies_name_the_disk_they_are_of() -> None:
    cluster = led()
    candidate = cluster.elect("n2")
    assert cluster["n3"].raft.acked_state(2).term == candidate.raft.term
    assert candidate.raft.acked_state(3).term == candidate.raft.term


# --------------------------------------------------------------------- the leader's side


def test_what_an_older_copy_has_lost_is_not_committed_by_counting_it() -> None:
    """§5.3: the follower counts again once it has received them again."""
    cluster = led(5)
    leader, forgetful = cluster["n1"], cluster["n2"]
    kept = len(forgetful.disk.durable.entries)
    cluster.isolate("n1", "n2")
    index = leader.propose(b"on two of five").last_index
    cluster.deliver()
    assert leader.raft.progress["n2"].match_index == index
    cluster.crash("n2")
    leader.disconnected("n2")
    put_back(cluster, "n2", kept)
    cluster.restart("n2")
    cluster.deliver(between("n1", "n2"), count=1)
    cluster.deliver(between("n2", "n1"), count=1)
    assert leader.raft.take_lost_indexes() == {"n2": index}
    assert leader.raft.take_lost_indexes() == forgetful.raft.take_lost_indexes() == {}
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


def test_a_refusal_that_was_overtaken_denies_nothing() -> None:
    """The follower rejected the entry before it received and acknowledged it."""
    cluster = led()
    leader = cluster["n1"].raft
    progress = leader.progress["n2"]
    index = cluster["n1"].propose(b"late").last_index
    cluster.deliver()
    assert progress.confirmed_index < index
    late = acknowledgement(leader.term, 0, epoch=progress.epoch)
    cluster["n1"].step(replace(late, success=False, rejected_index=index))
    assert progress.match_index == index
    assert leader.take_lost_indexes() == {}


def test_nobody_is_asked_to_take_over_who_was_out_of_touch_since_it_had_everything() -> None:
    """With a rolled-back disk it could win the votes of other lagging members."""
    cluster = led()
    leader, forgetful = cluster["n1"], cluster["n2"]
    kept = len(forgetful.disk.durable.entries)
    cluster.isolate("n3")
    index = cluster.commit(b"on two of three")
    cluster.crash("n2")
    leader.disconnected("n2")
    put_back(cluster, "n2", kept)
    cluster.restart("n2")
    cluster.heal()
    cluster.network.hold(between("n1", "n3"))
    leader.transfer_leadership("n2")
    cluster.deliver()
    assert forgetful.is_leader
    assert forgetful.disk.durable.last_index > index


def test_a_leader_knows_whose_disks_have_an_entry() -> None:
    cluster = led()
    cluster.isolate("n3")
    index = cluster["n1"].propose(b"on two of three").last_index
    cluster.deliver()
    assert cluster["n1"].raft.incarnations_with(index) == [2]
    assert cluster["n1"].raft.incarnations_with(index - 1) == [2, 3]
    assert cluster["n2"].raft.incarnations_with(1) == []
