"""Messages that no correct member sends are rejected and change nothing, not even the term."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft import (
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    InvalidMessage,
    Message,
    RequestVoteResponse,
    SnapshotMetadata,
    TimeoutNow,
)
from tests.support.raft.harness import Cluster
from tests.support.raft.messages import append_entries, request_vote, timeout_now, vote

MAX = 2**63
MAX_JUMP = 2**32  # the largest accepted term jump in the upper half of the range


def entry_at(
    index: int, term: int, kind: EntryKind = EntryKind.COMMAND, payload: bytes = b""
) -> Entry:
    """Make an entry."""
    return Entry(index, term, kind, payload)


def append_of(*entries: Entry, term: int = 5, previous: tuple[int, int] = (1, 1)) -> Message:
    """Make an AppendEntries with just these entries."""
    return replace(append_entries(term, previous), entries=entries)


def snapshot(
    index: int, term: int, *, configuration_index: int = 0, message_term: int = 5
) -> Message:
    """Make an InstallSnapshot."""
    metadata = SnapshotMetadata(index, term, Configuration(), configuration_index)
    return InstallSnapshot(message_term, "n2", "n1", metadata, epoch=1)


INVALID_MESSAGES = {
    "term 0": append_entries(0, (1, 1)),
    "a negative term": append_entries(-1, (1, 1)),
    "term 2^63": append_entries(MAX, (1, 1)),
    "term 2^64-1": request_vote(2**64 - 1, (1, 1)),
    "a vote of term 2^64-1": vote(2**64 - 1),
    "timeout now of term 2^63": timeout_now(MAX),
    "the last term": append_entries(MAX - 1, (1, 1)),
    "a term that no election leads to": request_vote(MAX // 2 + MAX_JUMP + 1, (1, 1)),
    "a first entry that leaves a gap": append_of(entry_at(3, 5)),
    "a first entry that goes back": append_of(entry_at(1, 5)),
    "a gap inside": append_of(entry_at(2, 5), entry_at(4, 5)),
    "one index twice": append_of(entry_at(2, 5), entry_at(2, 5)),
    "falling terms": append_of(entry_at(2, 5), entry_at(3, 4)),
    "a first term below the one before it": append_of(entry_at(3, 1), previous=(2, 3)),
    "an entry of a later term than the message": append_of(entry_at(2, 6)),
    "a previous entry of a later term than the message": append_entries(5, (1, 6)),
    "an entry of term 0": append_of(entry_at(1, 0), previous=(0, 0)),
    "an index without a term": append_entries(5, (3, 0)),
    "a term without an index": append_entries(5, (0, 3)),
    "a negative index": append_entries(5, (-1, 1)),
    "a negative commit index": append_entries(5, (1, 1), commit=-1),
    "an absurd commit index": append_entries(5, (1, 1), commit=MAX),
    "an absurd previous index": append_entries(5, (MAX, 1)),
    "an empty configuration": append_of(entry_at(2, 5, EntryKind.CONFIGURATION, b"{}")),
    "a configuration of garbage": append_of(entry_at(2, 5, EntryKind.CONFIGURATION, b"\xff\x00")),
    "a configuration nested too deep": append_of(
        entry_at(2, 5, EntryKind.CONFIGURATION, b"[" * 100_000)
    ),
    "a candidate whose log is ahead of its term": request_vote(5, (3, 6)),
    "a candidate with a negative log": request_vote(5, (-3, 1)),
    "a candidate with an absurd log": request_vote(5, (MAX, 1)),
    "a snapshot of nothing": snapshot(0, 0),
    "a snapshot of a later term than the message": snapshot(9, 6),
    "a snapshot at an absurd index": snapshot(MAX, 1),
    "a snapshot without members": snapshot(9, 3),
    "a snapshot older than its configuration": snapshot(9, 3, configuration_index=10),
}


@pytest.mark.parametrize("message", INVALID_MESSAGES.values(), ids=INVALID_MESSAGES.keys())
def test_an_invalid_message_is_rejected_and_changes_nothing(message: Message) -> None:
    cluster = Cluster(3)
    n1 = cluster["n1"]
    before = n1.status(), n1.disk.written.copy(), n1.raft.voted_for
    with pytest.raises(InvalidMessage):
        n1.step(message)
    assert (n1.status(), n1.disk.written, n1.raft.voted_for) == before
    assert cluster.network.take_sent() == []


def test_a_cluster_survives_a_term_that_is_far_too_high() -> None:
    """All members adopt it and elect a leader, and a new member accepts it too."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster["n3"].step(vote(MAX // 2, granted=False, sender="n1", recipient="n3"))
    cluster.run(60)
    assert cluster.leader().raft.term >= MAX // 2
    assert {server.raft.term for server in cluster.up()} == {cluster.leader().raft.term}
    new = cluster.add("n4")
    new.step(append_entries(cluster.leader().raft.term, (0, 0), recipient="n4"))
    assert new.raft.term == cluster.leader().raft.term


def test_term_jumps_are_limited_in_the_upper_half_of_the_range() -> None:
    n1 = Cluster(3, terms={"n1": MAX // 2 + 5})["n1"]
    with pytest.raises(InvalidMessage, match="too far"):
        n1.step(append_entries(MAX // 2 + 5 + MAX_JUMP + 1, (1, 1)))
    n1.step(append_entries(MAX // 2 + 5 + MAX_JUMP, (1, 1)))
    assert n1.raft.term == MAX // 2 + 5 + MAX_JUMP


def test_an_unknown_message_type_is_rejected() -> None:
    n1 = Cluster(3)["n1"]
    with pytest.raises(InvalidMessage):
        n1.step(Message(5, "n2", "n1"))
    assert n1.raft.term == 1


def test_a_second_leader_in_the_same_term_is_rejected() -> None:
    """§5.2: a term has at most one leader."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    with pytest.raises(InvalidMessage):
        leader.step(append_entries(leader.raft.term, (1, 1)))
    assert leader.is_leader


@pytest.mark.parametrize(
    "response",
    [
        AppendEntriesResponse(2, "n2", "n1", True, 99, 0, 0, 0, 0, 0),
        AppendEntriesResponse(2, "n2", "n1", True, -1, 0, 0, 0, 0, 0),
        AppendEntriesResponse(2, "n2", "n1", True, 2, 0, 0, 0, 99, 0),
        AppendEntriesResponse(2, "n2", "n1", False, 0, -5, 0, 0, 0, 0),
        AppendEntriesResponse(2, "n2", "n1", False, 0, 2, -1, 0, 0, 0),
        InstallSnapshotResponse(2, "n2", "n1", True, 99, 0),
        InstallSnapshotResponse(2, "n2", "n1", True, -1, 0),
    ],
    ids=[
        "an acknowledgement beyond the log",
        "a negative acknowledgement",
        "a future read round",
        "a negative rejected index",
        "a negative conflict",
        "a snapshot beyond the log",
        "a negative snapshot",
    ],
)
def test_impossible_responses_do_not_advance_progress(response: Message) -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.run(4)
    epoch = leader.raft.progress["n2"].epoch
    leader.propose(b"x")
    cluster.network.drop()
    with pytest.raises(InvalidMessage):
        leader.step(replace(response, epoch=epoch))  # type: ignore[call-arg]
    assert leader.raft.commit_index == 2
    assert leader.raft.progress["n2"].match_index == 2


def test_unsolicited_responses_are_ignored() -> None:
    """These include responses sent to a follower and responses from non-members."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.run(4)
    before = cluster.statuses()
    for message in (
        RequestVoteResponse(2, "n1", "n2", True),
        AppendEntriesResponse(2, "n3", "n2", True, 2, 0, 0, 0, 0, 1),
        InstallSnapshotResponse(2, "n3", "n2", True, 2, 1),
        AppendEntriesResponse(2, "outsider", "n1", True, 2, 0, 0, 0, 0, 1),
        InstallSnapshotResponse(2, "outsider", "n1", True, 2, 1),
        RequestVoteResponse(2, "outsider", "n1", True),
        TimeoutNow(2, "n2", "n1"),
    ):
        cluster[message.recipient].step(message)
    cluster.deliver()
    assert cluster.statuses() == before


def test_a_non_member_cannot_raise_the_term_of_a_working_cluster() -> None:
    """§6: leader stickiness ignores its vote request."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.run(4)
    cluster["n2"].step(request_vote(900, (99, 899), sender="outsider", recipient="n2"))
    assert cluster["n2"].raft.term == 2
