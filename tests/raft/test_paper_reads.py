"""§8 and thesis chapter 6: linearizable reads by ReadIndex and by lease."""

from __future__ import annotations

import pytest

from anchor.raft import AppendEntries, AppendEntriesResponse, Role
from tests.support.raft.harness import Cluster
from tests.support.raft.network import between
from tests.support.raft.server import Server


def stable_cluster(size: int = 3) -> Cluster:
    """Return an idle, caught-up cluster with n1 as the leader."""
    cluster = Cluster(size)
    cluster.elect("n1")
    cluster.run(2 * cluster.options.heartbeat_ticks)
    return cluster


def request_read(cluster: Cluster, server: Server, context: object) -> None:
    """Request a ReadIndex and register it with the checker."""
    cluster.invariants.reads.on_request(server, context)
    server.read_index(context)


def test_a_read_is_confirmed_by_a_majority_at_the_commit_index_of_its_request() -> None:
    """§8: the leader exchanges messages with a majority before it serves a read."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    request_read(cluster, leader, "read")
    assert leader.reads == []
    cluster.run(cluster.options.heartbeat_ticks)
    assert [(r.context, r.index) for r in leader.reads] == [("read", 2)]


def test_a_read_does_not_wait_for_the_next_heartbeat() -> None:
    """Thesis §6.4: the round is started at once."""
    cluster = stable_cluster()
    request_read(cluster, cluster["n1"], "read")
    cluster.deliver()
    assert len(cluster["n1"].reads) == 1


def test_a_read_without_a_majority_is_never_confirmed() -> None:
    """§8: a leader that was deposed without knowing it must not serve stale data."""
    cluster = stable_cluster(5)
    cluster.isolate("n1", "n2")
    request_read(cluster, cluster["n1"], "read")
    cluster.run(8)
    assert cluster["n1"].reads == []
    cluster.run(40)
    assert cluster["n1"].aborted_reads == ["read"]


def test_responses_to_earlier_rounds_confirm_nothing() -> None:
    """Thesis §6.4: only messages sent after the request prove leadership for it."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    cluster.tick(cluster.options.heartbeat_ticks, only=["n1"])
    cluster.deliver(between("n1", "n2"))  # n2's response is in flight before the read is requested
    cluster.network.hold(lambda m: isinstance(m, AppendEntries))
    request_read(cluster, leader, "read")
    cluster.deliver()
    assert leader.reads == []
    cluster.network.release()
    cluster.deliver()
    assert len(leader.reads) == 1


def test_many_reads_share_a_round() -> None:
    """Thesis §6.4: one round serves all reads that were waiting when it began."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    cluster.network.take_sent()
    for i in range(50):
        request_read(cluster, leader, i)
    cluster.deliver()
    cluster.run(2)
    assert [r.context for r in leader.reads] == list(range(50))
    assert len([m for m in cluster.network.sent if isinstance(m, AppendEntries)]) <= 110


def test_reads_of_a_sole_member_are_confirmed_immediately() -> None:
    """§8: a majority of one needs no messages."""
    cluster = Cluster(1)
    leader = cluster.elect("n1")
    request_read(cluster, leader, "read")
    assert [r.context for r in leader.reads] == ["read"]


def test_a_deposed_leader_aborts_its_reads() -> None:
    """§8: the client retries with another server."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    cluster.isolate("n1")
    request_read(cluster, leader, "a")
    request_read(cluster, leader, "b")
    cluster.run(40)
    assert leader.raft.role is not Role.LEADER
    assert sorted(map(str, leader.aborted_reads)) == ["a", "b"]
    assert leader.reads == []


def test_followers_reject_read_index() -> None:
    """§8: only the leader can confirm a read; the caller forwards it."""
    cluster = stable_cluster()
    assert cluster.rejection_of(lambda: cluster["n2"].read_index("x")) == "NotLeader"


@pytest.mark.parametrize(("size", "is_confirmed"), [(2, True), (3, True), (4, False), (5, False)])
def test_a_request_replaces_the_round_if_its_sender_and_the_leader_are_a_quorum(
    size: int, *, is_confirmed: bool
) -> None:
    cluster = stable_cluster(size)
    leader = cluster["n1"].raft
    assert leader.is_confirmed_by("n2", leader.term) is is_confirmed
    assert not leader.is_confirmed_by("not a voter", leader.term)
    assert not cluster["n2"].raft.is_confirmed_by("n1", leader.term)


def test_a_request_confirms_only_its_own_term() -> None:
    """The sender may have helped to elect another leader, which has committed more since."""
    leader = stable_cluster()["n1"].raft
    assert not leader.is_confirmed_by("n2", leader.term + 1)
    assert not leader.is_confirmed_by("n2", 0)


def test_a_request_confirms_nothing_before_the_leader_has_committed_in_its_term() -> None:
    cluster = stable_cluster()
    cluster.network.hold(lambda m: isinstance(m, AppendEntries))
    cluster["n1"].transfer_leadership("n2")
    cluster.deliver()
    leader = cluster["n2"].raft
    assert leader.role is Role.LEADER
    assert not leader.is_confirmed_by("n3", leader.term)


def test_the_lease_is_valid_while_a_majority_responds() -> None:
    """Thesis §6.4.1: heartbeats acknowledged by a majority extend the lease."""
    cluster = stable_cluster()
    for _ in range(50):
        cluster.run()
        assert cluster.invariants.reads.lease(cluster["n1"])
        assert not cluster["n2"].raft.lease_valid()


def test_the_lease_expires_without_a_majority() -> None:
    """Thesis §6.4.1: it ends lease_ticks after the last acknowledged round was sent."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    assert leader.raft.lease_valid()
    cluster.isolate("n1")
    leader.tick(cluster.options.lease_ticks)
    assert not leader.raft.lease_valid()
    assert leader.is_leader  # still the leader for a while, but without local reads


def test_a_sole_member_always_has_the_lease_once_its_noop_is_committed() -> None:
    """§8: no other leader is possible."""
    cluster = Cluster(1)
    leader = cluster.elect("n1")
    leader.tick(50)
    assert leader.raft.lease_valid()
    leader.tick(elapsed=500)  # a pause expires the lease until the next round
    leader.tick(cluster.options.heartbeat_ticks)
    assert leader.raft.lease_valid()


def test_a_lease_starts_when_its_round_was_sent() -> None:
    """Thesis §6.4.1: a response does not say when the follower received the message."""
    cluster = stable_cluster()
    leader = cluster["n1"]
    cluster.tick(cluster.options.lease_ticks, only=["n1"])
    assert not leader.raft.lease_valid()
    first_round = min(
        m.read_round for m in cluster.network.in_flight if isinstance(m, AppendEntries)
    )
    cluster.deliver(lambda m: isinstance(m, AppendEntries) and m.read_round == first_round, count=1)
    cluster.deliver(lambda m: isinstance(m, AppendEntriesResponse))
    assert leader.raft.lease_valid()
    leader.tick(2)  # the remaining two ticks of that round's lease
    assert not leader.raft.lease_valid()


@pytest.mark.parametrize("size", [2, 3, 5])
def test_writes_wait_for_the_noop_and_so_do_reads(size: int) -> None:
    """§8: until its no-op is committed the leader does not know the commit index of its reads."""
    cluster = Cluster(size)
    leader = cluster["n1"]
    cluster.network.hold(between("n1", kind=AppendEntries))
    cluster.elect("n1")
    request_read(cluster, leader, "early")
    cluster.deliver()
    assert leader.reads == []
    assert not leader.raft.lease_valid()
    cluster.network.release()
    cluster.run(3)
    assert [(r.context, r.index) for r in leader.reads] == [("early", 2)]


def test_a_follower_that_knows_the_commit_index_causes_no_replication() -> None:
    """The leader's caller can then skip the core after a forwarded read."""
    cluster = Cluster()
    leader = cluster.elect("n1").raft
    index = cluster.commit(b"x")
    leader.notify_on_commit("n2", index)
    assert leader.needs_replication == (cluster["n2"].raft.commit_index < index)
    cluster.run(leader.options.heartbeat_ticks)
    leader.notify_on_commit("n2", index)
    assert not leader.needs_replication
    leader.notify_on_commit("n2", leader.propose([b"y"]).last_index)
    assert leader.needs_replication
    assert not cluster["n2"].raft.needs_replication
