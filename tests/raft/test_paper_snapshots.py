"""§7: log compaction and InstallSnapshot, as the core sees them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    SnapshotMetadata,
)
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.messages import append_entries, append_response_to, sent
from tests.support.raft.network import between
from tests.support.raft.server import OPTIONS, AppliedState


def cluster_with_lagging_follower(*, eager: bool = True, tail: int = 0) -> Cluster:
    """Return a cluster whose n3 lacks entries 3 to 7, which n1 and n2 have compacted.

    The log cache is disabled, so they are not in memory either.
    """
    cluster = Cluster(3, eager=eager, options=replace(OPTIONS, max_log_cache_bytes=0))
    cluster.elect("n1")
    cluster.run(4)
    cluster.crash("n3")
    cluster.commit(*[b"%d" % i for i in range(5)])
    for member_id in ("n1", "n2"):
        cluster[member_id].compact(tail=tail)
    cluster.restart("n3")
    return cluster


@pytest.mark.parametrize("eager", [True, False])
def test_a_follower_too_far_behind_gets_a_snapshot(*, eager: bool) -> None:
    """§7: InstallSnapshot is sent when the leader has discarded what a follower needs next."""
    cluster = cluster_with_lagging_follower(eager=eager)
    cluster.run(8)
    n3 = cluster["n3"]
    assert any(isinstance(m, InstallSnapshot) for m in cluster.network.sent)
    assert n3.state == cluster["n1"].state
    assert n3.disk.durable.snapshot == cluster["n1"].disk.durable.snapshot
    assert n3.raft.commit_index == 7
    cluster.commit(b"after")
    assert n3.commands == [b"after"]


def test_a_follower_within_the_retained_tail_gets_entries() -> None:
    """§7: entries that are still in the log are sent even if a snapshot covers them."""
    cluster = cluster_with_lagging_follower(tail=6)
    cluster.run(8)
    assert not any(isinstance(m, InstallSnapshot) for m in cluster.network.sent)
    assert cluster["n3"].state == cluster["n1"].state


@pytest.mark.parametrize("missed", [0, 3])
def test_a_member_that_was_down_during_the_election_gets_a_snapshot_only_if_it_needs_one(
    missed: int,
) -> None:
    """It needs one if it has missed entries that the new leader has compacted."""
    cluster = Cluster(3, options=replace(OPTIONS, max_log_cache_bytes=0))
    cluster.elect("n1")
    cluster.commit(*[b"%d" % i for i in range(5)])
    cluster.crash("n3")
    for _ in range(missed):
        cluster.commit(b"missed")
    cluster.run(4)
    cluster["n2"].compact(tail=1)
    cluster["n1"].transfer_leadership("n2")
    cluster.deliver()
    cluster["n2"].disconnected("n3")
    cluster.restart("n3")
    cluster.run(8)
    assert cluster["n2"].is_leader
    assert cluster["n3"].state == cluster["n2"].state
    assert len(sent(cluster, InstallSnapshot)) == (1 if missed else 0)


def test_a_disconnect_after_a_snapshot_transfer_does_not_repeat_it() -> None:
    """The leader has not received the acknowledgement yet, so it probes behind the snapshot."""
    cluster = cluster_with_lagging_follower()
    cluster["n3"].auto_persist = False
    cluster.run(6)
    cluster.report_transfer("n1", "n3", success=True)
    cluster.network.take_sent()
    cluster["n1"].disconnected("n3")
    cluster["n3"].persist()
    cluster.run(8)
    assert cluster["n1"].raft.progress["n3"].match_index == 7
    assert not sent(cluster, InstallSnapshot)


def test_appends_are_paused_during_a_snapshot_transfer() -> None:
    """§7: only heartbeats are sent, which prevent an election."""
    cluster = cluster_with_lagging_follower()
    cluster.network.hold(between("n1", "n3", InstallSnapshot))
    cluster.run(6)
    leader = cluster["n1"]
    assert leader.raft.progress["n3"].state.value == "snapshot"
    cluster.network.take_sent()
    leader.propose(b"x")
    cluster.run(cluster.options.election_timeout_ticks * 3)
    to_n3 = sent(cluster, AppendEntries, recipient="n3")
    assert to_n3
    assert all(not message.entries for message in to_n3)
    assert not sent(cluster, InstallSnapshot)
    assert cluster.leaders() == ["n1"]


def test_a_failed_snapshot_transfer_is_retried() -> None:
    """The follower returns to probing, which triggers the next attempt."""
    cluster = cluster_with_lagging_follower()
    cluster.network.hold(between("n1", "n3", InstallSnapshot))
    cluster.run(6)
    cluster.network.held.clear()
    cluster["n1"].snapshot_sent("n3", success=False)
    assert cluster["n1"].raft.progress["n3"].state.value == "probe"
    cluster.network.release()
    cluster.run(8)
    assert cluster["n3"].state == cluster["n1"].state


def test_a_lost_snapshot_response_is_recovered() -> None:
    """§5.5: the next heartbeat shows that the snapshot was installed."""
    cluster = cluster_with_lagging_follower()
    cluster.network.hold(between("n3", "n1", InstallSnapshotResponse))
    cluster.run(6)
    assert cluster["n3"].state.index == 7
    cluster.network.held.clear()
    cluster.network.release()
    cluster.commit(b"after")
    assert cluster["n3"].commands == [b"after"]


def test_a_member_that_crashed_before_its_snapshot_was_durable_gets_it_again() -> None:
    """§7: a completed transfer does not count; only the follower's acknowledgement does."""
    cluster = cluster_with_lagging_follower()
    n3 = cluster["n3"]
    n3.auto_persist = False
    cluster.run(6)
    assert n3.state.index == 7
    cluster.report_transfer("n1", "n3", success=True)
    n3.crash()
    n3.auto_persist = True
    n3.start()
    assert n3.state.index == 0
    cluster.run(10)
    assert n3.state == cluster["n1"].state


def test_a_member_whose_snapshot_is_not_durable_yet_is_not_sent_it_twice() -> None:
    """§7: its core continues from the snapshot; only the acknowledgement waits for the disk."""
    cluster = cluster_with_lagging_follower()
    n3 = cluster["n3"]
    n3.auto_persist = False
    cluster.run(6)
    assert n3.state.index == 7
    cluster.report_transfer("n1", "n3", success=True)
    cluster.run(6)
    assert len([m for m in cluster.network.sent if isinstance(m, InstallSnapshot)]) == 1
    n3.auto_persist = True
    n3.persist()
    cluster.commit(b"after")
    assert n3.commands == [b"after"]


def install(
    index: int, term: int, *, message_term: int = 3, voters: tuple[str, ...] = ("n1", "n2", "n3")
) -> InstallSnapshot:
    """Make an InstallSnapshot from n2 to n1."""
    metadata = SnapshotMetadata(index, term, configuration(voters), 1)
    return InstallSnapshot(message_term, "n2", "n1", metadata, epoch=5)


def test_an_installed_snapshot_replaces_the_whole_log() -> None:
    """§7, InstallSnapshot 7: discard the entire log, reset state, load the configuration."""
    cluster = Cluster(3, logs={"n1": (1, 1, 1)})
    n1 = cluster["n1"]
    cluster.states[9] = AppliedState(9, 2, 99, cluster.initial, 1)
    n1.step(install(9, 2))
    assert (n1.disk.durable.first_index, n1.disk.durable.last_index) == (10, 9)
    assert (n1.raft.commit_index, n1.raft.last_applied, n1.state.digest) == (9, 9, 99)
    reply = sent(cluster, InstallSnapshotResponse)[-1]
    assert (reply.success, reply.match_index, reply.epoch, reply.term) == (True, 9, 5, 3)
    assert append_response_to(n1, append_entries(3, (9, 2), [3])).match_index == 10


def test_the_response_waits_until_the_snapshot_is_durable() -> None:
    """Figure 2's rule holds for §7 as well: first durable, then acknowledged."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.auto_persist = False
    cluster.states[9] = AppliedState(9, 2, 99, cluster.initial, 1)
    n1.step(install(9, 2))
    assert sent(cluster, InstallSnapshotResponse) == []
    n1.persist()
    assert len(sent(cluster, InstallSnapshotResponse)) == 1


def test_a_snapshot_of_an_older_term_is_rejected() -> None:
    """§7, InstallSnapshot 1: reply immediately if term < currentTerm."""
    cluster = Cluster(3, terms={"n1": 8})
    n1 = cluster["n1"]
    n1.step(install(9, 2))
    assert n1.disk.durable.snapshot is None
    assert n1.raft.term == 8
    assert all(m.term == 8 for m in sent(cluster, InstallSnapshotResponse))


def test_a_snapshot_that_matches_the_log_does_not_replace_it() -> None:
    """§7, InstallSnapshot 6: an entry of the same index and term: retain what follows it."""
    cluster = Cluster(3, logs={"n1": (1, 1, 1, 2, 2)})
    n1 = cluster["n1"]
    n1.step(install(4, 2))
    assert n1.log_terms() == [1, 1, 1, 2, 2]
    assert n1.raft.commit_index == 4  # what a snapshot covers is committed
    assert n1.commands == [b"2@1", b"3@1", b"4@2"]
    assert sent(cluster, InstallSnapshotResponse)[-1].match_index >= 4


def test_a_snapshot_below_the_commit_index_is_not_installed() -> None:
    """§7: a late snapshot never rolls back the state; the response has the commit index."""
    cluster = Cluster(3, logs={"n1": (1, 1, 1, 2, 2)})
    n1 = cluster["n1"]
    append_response_to(n1, append_entries(3, (5, 2), commit=5))
    n1.step(install(3, 1))
    assert n1.disk.durable.snapshot is None
    assert n1.raft.commit_index == 5
    assert n1.log_terms() == [1, 1, 1, 2, 2]
    reply = sent(cluster, InstallSnapshotResponse)[-1]
    assert reply.success
    assert reply.match_index == 5


def test_a_snapshot_brings_the_configuration() -> None:
    """§7: the snapshot includes the latest configuration as of its last included index."""
    cluster = Cluster(3, learners=["n4"])
    n1 = cluster["n1"]
    wider = ("n1", "n2", "n3", "n5")
    cluster.states[9] = AppliedState(9, 2, 99, configuration(wider), 1)
    n1.step(install(9, 2, voters=wider))
    assert n1.raft.configuration.voters == frozenset(wider)
    n1.crash()
    n1.start()
    assert n1.raft.configuration.voters == frozenset(wider)
    assert n1.raft.commit_index >= 9


@pytest.mark.parametrize("eager", [True, False])
def test_entries_superseded_by_a_snapshot_are_not_consulted(*, eager: bool) -> None:
    """§7: the disk still has the old log until the snapshot is durable.

    A late append for entries that the snapshot covers must not be taken for a contradiction.
    """
    cluster = Cluster(3, eager=eager, logs={"n1": (1, 1, 2, 2, 2)})
    n1 = cluster["n1"]
    n1.auto_persist = False
    cluster.states[9] = AppliedState(9, 4, 99, cluster.initial, 1)
    n1.step(install(9, 4, message_term=5))
    n1.step(append_entries(5, (4, 3), commit=4))
    n1.step(append_entries(5, (4, 3), [3], commit=4))
    n1.persist()
    matches = [m.match_index for m in sent(cluster, AppendEntriesResponse) if m.success]
    assert matches
    assert n1.raft.commit_index == 9


def test_a_restart_begins_at_the_snapshot() -> None:
    """§7: after a restart what the snapshot covers is committed and applied."""
    cluster = cluster_with_lagging_follower()
    n2 = cluster["n2"]
    n2.crash()
    n2.start()
    assert (n2.raft.commit_index, n2.raft.last_applied, n2.raft.last_log_index) == (7, 7, 7)
    assert n2.raft.configuration == cluster.initial


def test_a_compacted_leader_wins_elections_by_its_snapshots_last_term() -> None:
    """§7 with §5.4.1: an empty log after a snapshot is as up to date as the snapshot says."""
    cluster = cluster_with_lagging_follower()
    cluster.crash("n1")
    cluster.run_until(cluster.leaders, max_ticks=60)
    assert cluster.leaders() == ["n2"]
    cluster.run(8)
    assert cluster["n3"].state.digest == cluster["n2"].state.digest


def test_a_new_empty_server_is_caught_up_by_snapshot() -> None:
    """§6 with §7: a joiner far behind gets the snapshot, and with it the configuration."""
    cluster = cluster_with_lagging_follower()
    cluster.run(8)
    cluster.add("n4")
    cluster["n1"].propose_configuration(configuration(["n1", "n2", "n3"], learners=["n4"]))
    cluster.run(10)
    assert cluster["n4"].state == cluster["n1"].state
    assert cluster["n4"].raft.is_learner
