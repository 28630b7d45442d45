"""Edge cases of the core: ignored inputs, rejected requests and encodings."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    InvalidConfiguration,
    InvalidMessage,
    Member,
    Message,
    Options,
    RequestVoteResponse,
    Role,
)
from anchor.raft.log import Log
from tests.support.raft.disk import SimulatedDisk
from tests.support.raft.harness import Cluster, configuration, log_of
from tests.support.raft.messages import request_vote, sent, timeout_now
from tests.support.raft.network import between
from tests.support.raft.server import Server


def stable_cluster() -> Cluster:
    """Return an idle, caught-up cluster with n1 as the leader."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.run(2 * cluster.options.heartbeat_ticks)
    return cluster


# Conflict search --------------------------------------------------------------------------


@pytest.mark.system
@given(
    st.lists(st.integers(1, 9), min_size=1, max_size=40).map(sorted),
    st.integers(0, 40),
    st.integers(0, 40),
    st.integers(0, 10),
)
def test_conflict_search_matches_a_linear_scan(
    terms: list[int], compacted: int, index: int, term: int
) -> None:
    entries = log_of(terms, configuration(["n1"]))
    compacted, index = min(compacted, len(terms) - 1), min(index, len(terms))
    disk = SimulatedDisk()
    disk.written.append(entries)
    disk.written.drop_prefix(compacted)
    expected = index
    while expected > compacted and terms[expected - 1] > term:
        expected -= 1
    assert Log(disk, 0, 0).find_conflict_by_term(index, term) == expected


class CountingDisk(SimulatedDisk):
    """Counts term lookups."""

    lookups = 0

    def term(self, index: int) -> int:
        """Count the lookup and return the term."""
        self.lookups += 1
        return super().term(index)


def test_conflict_search_reads_few_entries() -> None:
    """Otherwise a follower's false hint could stall the leader."""
    disk = CountingDisk()
    disk.written.append(log_of([2] * 5000, configuration(["n1"])))
    assert Log(disk, 0, 0).find_conflict_by_term(5000, 1) == 0
    assert disk.lookups < 40


# Leader-only calls -----------------------------------------------------------------------


@pytest.mark.parametrize(
    "report",
    [
        lambda server: server.notify_on_commit("n1", 2),
        lambda server: server.disconnected("n1"),
        lambda server: server.snapshot_sent("n1", success=True),
        lambda server: server.raft.step_down(),
    ],
    ids=["want_commit", "disconnected", "snapshot_sent", "step_down"],
)
def test_leader_only_reports_are_ignored_by_a_follower(report: Callable[[Server], None]) -> None:
    """The caller need not check the current role."""
    cluster = stable_cluster()
    before = cluster.statuses()
    report(cluster["n2"])
    cluster.deliver()
    assert cluster.statuses() == before


@pytest.mark.parametrize("member_id", ["n9", "n1"])
def test_reports_about_non_followers_are_ignored(member_id: str) -> None:
    """The member may have been removed, and the leader is not its own follower."""
    cluster = stable_cluster()
    before = cluster.statuses()
    leader = cluster["n1"]
    leader.notify_on_commit(member_id, 2)
    leader.disconnected(member_id)
    leader.snapshot_sent(member_id, success=False)
    leader.snapshot_sent("n2", success=False)  # none was sent
    assert cluster.statuses() == before
    assert leader.raft.progress["n2"].state.value == "replicate"


def test_step_down_makes_the_leader_a_follower() -> None:
    cluster = stable_cluster()
    cluster["n1"].raft.step_down()
    assert cluster["n1"].raft.role is Role.FOLLOWER
    assert not cluster["n1"].raft.lease_valid()
    assert dict(cluster["n1"].raft.progress) == {}


def test_campaign_on_the_leader_changes_nothing() -> None:
    cluster = stable_cluster()
    cluster["n1"].campaign()
    assert cluster.leaders() == ["n1"]
    assert cluster["n1"].raft.term == 2


# Unusual messages ------------------------------------------------------------------------


def test_an_empty_server_grants_pre_votes() -> None:
    newcomer = Cluster(1).add("n2")
    newcomer.step(request_vote(1, (0, 0), sender="n1", recipient="n2", pre_vote=True))
    assert sent_by(newcomer) == [
        RequestVoteResponse(1, "n2", "n1", vote_granted=True, pre_vote=True)
    ]
    assert newcomer.raft.term == 0


def sent_by(server: Server) -> list[Message]:
    """Return the messages that a server has sent."""
    return [m for m in server.network.take_sent() if m.sender == server.id]


def test_timeout_now_with_a_higher_term_starts_an_election_after_that_term() -> None:
    """§5.1: the term is adopted first, then incremented."""
    cluster = stable_cluster()
    cluster["n2"].step(timeout_now(7, sender="n3", recipient="n2"))
    assert (cluster["n2"].raft.role, cluster["n2"].raft.term) == (Role.CANDIDATE, 8)


def test_a_snapshot_from_a_second_leader_of_the_term_is_rejected() -> None:
    """§5.2: a term has at most one leader."""
    cluster = stable_cluster()
    state = cluster["n1"].state
    with pytest.raises(InvalidMessage):
        cluster["n1"].step(InstallSnapshot(2, "n2", "n1", state.metadata(), epoch=1))
    assert cluster["n1"].is_leader


def test_a_snapshot_of_a_later_term_deposes_a_leader() -> None:
    """§5.1 holds for InstallSnapshot as well."""
    cluster = stable_cluster()
    state = cluster["n1"].state
    cluster["n1"].step(InstallSnapshot(3, "n2", "n1", state.metadata(), epoch=1))
    assert (cluster["n1"].raft.role, cluster["n1"].raft.leader_id) == (Role.FOLLOWER, "n2")


def test_a_probing_leader_ignores_rejections_of_other_appends() -> None:
    cluster = stable_cluster()
    leader = cluster["n1"]
    leader.disconnected("n2")
    progress = leader.raft.progress["n2"]
    before = progress.next_index
    rejection = AppendEntriesResponse(
        term=2,
        sender="n2",
        recipient="n1",
        success=False,
        match_index=0,
        rejected_index=before + 3,
        conflict_index=0,
        conflict_term=0,
        read_round=0,
        epoch=progress.epoch,
    )
    leader.step(rejection)
    assert (progress.state.value, progress.next_index) == ("probe", before)


def test_a_stale_conflict_below_a_compaction_ends_in_a_snapshot() -> None:
    """§5.3 with §7: backing off stops where the log was compacted: all before is committed."""
    cluster = Cluster(
        3,
        logs={"n1": (1, 2, 3, 4, 4), "n2": (1, 2, 3, 4, 4), "n3": (1, 1)},
        options=replace(Cluster(1).options, max_log_cache_bytes=0),
    )
    cluster.crash("n3")
    cluster.elect("n1")
    cluster.run(4)
    cluster["n1"].compact(tail=1)
    cluster["n2"].compact()
    cluster["n1"].propose(b"x")
    cluster.restart("n3")
    cluster.run(10)
    assert cluster["n3"].state == cluster["n1"].state


def test_a_read_confirmed_by_the_response_that_removes_the_leader_completes_once() -> None:
    """One response both confirms the read's round and commits the leader's removal."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    leader.is_busy = True  # so that the read and the change go in one message
    cluster.invariants.reads.on_request(leader, "read")
    leader.read_index("read")
    leader.propose_configuration(configuration(["n2", "n3"]))
    leader.is_busy = False
    leader.settle()
    cluster.deliver()
    assert leader.raft.role is Role.FOLLOWER
    assert [read.context for read in leader.reads] == ["read"]
    assert leader.aborted_reads == []


def test_a_membership_change_is_rejected_during_a_transfer() -> None:
    """Thesis §3.10: no entries are appended during a transfer."""
    cluster = stable_cluster()
    cluster["n1"].transfer_leadership("n2")
    target = configuration(["n1", "n2"])
    rejection = cluster.rejection_of(lambda: cluster["n1"].propose_configuration(target))
    assert rejection == "TransferInProgress"


def test_commits_before_a_pending_change_do_not_complete_it() -> None:
    """§6: the leader appends C_new, or steps down, only when the change itself commits."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    leader.propose(b"x")
    cluster.deliver(between("n1", "n2"))
    leader.propose_configuration(configuration(["n2", "n3"], learners=["n1"]))
    cluster.network.hold(between("n1"))
    cluster.deliver()
    assert leader.raft.commit_index == 2  # n2 alone is no majority of n2 and n3
    cluster.network.release()
    cluster.deliver(between("n1", "n3"), count=1)
    cluster.deliver(between("n3", "n1"))
    assert leader.raft.commit_index == 3
    assert cluster.leaders() == ["n1"]
    assert leader.raft.committed_configuration == cluster.initial
    cluster.deliver()
    assert cluster.leaders() == []
    assert leader.raft.is_learner


def test_a_rejected_snapshot_returns_the_follower_to_probing() -> None:
    """No current follower rejects one; the leader would probe from the match index."""
    cluster = Cluster(3, options=replace(Cluster(1).options, max_log_cache_bytes=0))
    cluster.elect("n1")
    cluster.run(4)
    cluster.crash("n3")
    cluster.commit(b"x", b"y")
    cluster["n1"].compact()
    cluster.restart("n3")
    cluster.network.hold(between("n1", "n3", InstallSnapshot))
    cluster.run(4)
    progress = cluster["n1"].raft.progress["n3"]
    assert progress.state.value == "snapshot"
    rejection = InstallSnapshotResponse(2, "n3", "n1", False, 0, epoch=progress.epoch)
    cluster["n1"].raft.step(rejection)
    assert (progress.state.value, progress.next_index) == ("probe", progress.match_index + 1)


def test_reads_requested_before_a_ready_share_a_round() -> None:
    """Thesis §6.4."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    cluster.network.take_sent()
    for context in ("a", "b"):
        cluster.invariants.reads.on_request(leader, context)
        leader.raft.read_index(context)
    leader.settle()
    assert len({m.read_round for m in sent(cluster, AppendEntries) if m.read_round}) == 1
    cluster.deliver()
    assert [read.context for read in leader.reads] == ["a", "b"]


# Formats ---------------------------------------------------------------------------------


def test_entry_encoding_round_trips() -> None:
    entry = Entry(7, 3, EntryKind.COMMAND, b"payload")
    encoded = entry.encode()
    assert encoded == b"\x01" + (3).to_bytes(8, "big") + b"payload"
    assert entry.size_bytes == len(encoded)
    assert Entry.decode(7, encoded) == entry
    assert entry.encode_header() + entry.payload == encoded


@pytest.mark.parametrize("encoded", [b"", b"\x01\x00", b"\x09" + bytes(8)])
def test_an_invalid_entry_encoding_is_rejected(encoded: bytes) -> None:
    with pytest.raises(ValueError, match=r"entry|EntryKind"):
        Entry.decode(7, encoded)


def test_configuration_encoding_round_trips_and_is_deterministic() -> None:
    members = {
        "n1": Member("n1", "host:1", "host:2", incarnation=2**63 + 5),
        "n2": Member("n2", promote=True, next_address="host:3"),
    }
    agreed = Configuration(members, frozenset({"n1"}), frozenset({"n1"}), frozenset({"n2"}))
    assert Configuration.decode(agreed.encode()) == agreed
    again = Configuration(dict(reversed(members.items())))
    assert replace(agreed, members=again.members).encode() == agreed.encode()
    assert agreed.encode().count(b"next_address") == 1  # an empty one would change the digest


VALID = json.loads(configuration(["n1"], learners=["n2"]).encode())


@pytest.mark.parametrize(
    "changes",
    [
        {"format_version": 2},
        {"format_version": None},
        {"members": None},
        {"members": [{"id": 5}]},
        {"members": [{"id": "n1", "next_address": 5}, {"id": "n2"}]},
        {"members": [{"id": "n1", "incarnation": "x"}]},
        {"members": [{"id": "n1", "incarnation": -1}]},
        {"members": [{"id": "n1", "incarnation": 2**64}]},
        {"members": [{"id": "n1", "unknown": 1}]},
        {"voters": "n1"},
        {"voters": [1]},
        {"voters": ["n1", "n3"]},
        {"voters": []},
    ],
)
def test_an_invalid_configuration_encoding_is_rejected(changes: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=r"configuration"):
        Configuration.decode(json.dumps({**VALID, **changes}).encode())


def test_a_lone_surrogate_in_a_member_id_is_rejected() -> None:
    """JSON can represent one, but a message cannot."""
    with pytest.raises(ValueError, match="surrogates"):
        Configuration.decode(configuration(["\ud800"]).encode())


def test_a_member_listed_under_another_id_is_rejected() -> None:
    wrong = Configuration({"n1": Member("n2")}, frozenset({"n1"}))
    with pytest.raises(InvalidConfiguration):
        wrong.validate()


@pytest.mark.parametrize(
    "changes",
    [
        {"heartbeat_ticks": 0},
        {"heartbeat_ticks": 50},
        {"lease_ticks": 50},
        {"lease_ticks": -1},
    ],
)
def test_inconsistent_options_are_rejected(changes: dict[str, int]) -> None:
    with pytest.raises(ValueError, match=r"heartbeats|lease"):
        Options(**changes)


def test_an_eager_follower_learns_of_each_commit_immediately() -> None:
    """Other followers learn of it with the next entries or heartbeat."""
    cluster = stable_cluster()
    cluster["n2"].raft.set_eager(True)
    for payload in (b"x", b"y"):  # the response to the first one sets the flag
        cluster["n1"].propose(payload)
        cluster.deliver()
    commits = [cluster[name].raft.commit_index for name in ("n1", "n2", "n3")]
    assert commits[0] == commits[1] > commits[2]


def test_an_eager_follower_gets_one_message_for_overlapping_commits() -> None:
    cluster = stable_cluster()
    cluster["n2"].raft.set_eager(True)
    cluster.commit(b"sets the flag")
    cluster.network.take_sent()
    for payload in (b"x", b"y", b"z"):
        cluster["n1"].propose(payload)
    cluster.deliver()
    to_n2 = [m for m in sent(cluster, AppendEntries) if m.recipient == "n2"]
    assert [len(m.entries) for m in to_n2] == [1, 1, 1, 0]
    assert cluster["n2"].raft.commit_index == cluster["n1"].raft.last_log_index
