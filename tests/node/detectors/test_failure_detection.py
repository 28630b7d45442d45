"""When a follower probes its leader, and which results it reports to the core."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from anchor.node.detectors.failure_detection import LeaderProbe
from anchor.raft import Options, RequestVote, Role
from anchor.transport import ProbeResult
from tests.support.raft.harness import followers_of_n1
from tests.support.raft.messages import sent
from tests.support.raft.network import between

HEARTBEAT, TIMEOUT = 5, 25  # ticks, as with the default flags


def new_cluster(timeout_ticks=TIMEOUT):
    options = Options(
        election_timeout_ticks=timeout_ticks, heartbeat_ticks=HEARTBEAT, lease_ticks=10
    )
    cluster = followers_of_n1(options=options, learners=["n4"])
    cluster.run(timeout_ticks)
    return cluster


class Follower:
    """A Raft core and its probe. The leader, n1, has sent a message every ``interval_ticks``."""

    def __init__(self, cluster=None, member_id="n2", interval_ticks=1):
        self.running, self.reports, self.log = [], [], []
        self.cluster = cluster or new_cluster()
        self.raft = self.cluster[member_id].raft
        set_leader_reachable = self.raft.set_leader_reachable

        def report(is_reachable):
            self.reports.append(is_reachable)
            set_leader_reachable(is_reachable)

        self.raft.set_leader_reachable = report
        transport = SimpleNamespace(probe=lambda _id, callback, **_: self.running.append(callback))
        self.probe = LeaderProbe(self.raft, transport, on_unreachable=self.log.append)
        for _ in range(2):
            self.raft.tick(interval_ticks)
            self.receive()

    def receive(self):
        self.cluster["n1"].propose(b"entry")
        self.cluster.settle()
        self.probe.on_contact()

    def poll_at(self, silent_ticks):
        while self.raft.now_ticks < self.raft.leader_contact_ticks + silent_ticks:
            self.raft.tick()
        self.probe.poll()

    def finish_at(self, silent_ticks, result):
        self.poll_at(silent_ticks)
        self.running.pop(0)(result)


@pytest.mark.parametrize(("timeout_ticks", "due_ticks"), [(15, 7), (TIMEOUT, 7), (200, 50)])
def test_one_probe_starts_after_a_quarter_timeout_and_a_missed_heartbeat(timeout_ticks, due_ticks):
    follower = Follower(new_cluster(timeout_ticks))
    for ticks, probes in ((due_ticks - 1, 0), (due_ticks, 1), (due_ticks + 1, 1)):
        follower.poll_at(ticks)
        assert len(follower.running) == probes


def test_the_end_of_the_leaders_stream_starts_a_probe_at_once():
    follower = Follower()
    follower.probe.on_stream_ended("n3")
    assert not follower.running
    follower.probe.on_stream_ended("n1")
    assert not follower.reports
    follower.finish_at(0, ProbeResult.FAILED)
    assert follower.reports == [False]
    assert follower.log == ["connections to the leader, n1, fail"]
    follower.poll_at(7)
    assert not follower.running


def test_a_message_in_the_same_tick_outdates_a_probe():
    follower = Follower()
    follower.probe.on_stream_ended("n1")
    follower.receive()
    follower.finish_at(0, ProbeResult.FAILED)
    assert not follower.reports


def test_a_probe_from_before_the_end_of_the_stream_is_outdated():
    follower = Follower()
    follower.poll_at(7)
    follower.probe.on_stream_ended("n1")
    follower.running.pop()(ProbeResult.FAILED)
    follower.running.pop()(ProbeResult.ACCEPTED)
    assert follower.reports == [False]


def test_timeouts_are_reported_once_and_withdrawn_when_the_network_recovers():
    follower = Follower()
    follower.finish_at(8, ProbeResult.TIMED_OUT)
    assert follower.log == ["connections to the leader, n1, time out"]
    follower.finish_at(11, ProbeResult.TIMED_OUT)
    follower.finish_at(12, ProbeResult.ACCEPTED)
    assert follower.reports == [False, True]


@pytest.mark.parametrize("result", [ProbeResult.TIMED_OUT, ProbeResult.FAILED])
def test_one_accepted_probe_saves_the_leader_after_an_outage_of_the_whole_network(result):
    cluster = new_cluster()
    followers = [Follower(cluster, member_id) for member_id in ("n2", "n3")]
    cluster.network.hold(between())
    for follower in followers:
        follower.finish_at(8, result)
    cluster.settle()
    assert {request.sender for request in sent(cluster, RequestVote)} == {"n2", "n3"}
    followers[0].finish_at(11, ProbeResult.ACCEPTED)
    cluster.network.release()
    cluster.settle()
    for follower in followers:
        assert (follower.raft.role, follower.raft.leader_id) == (Role.FOLLOWER, "n1")


def test_an_idle_leader_must_miss_two_heartbeats():
    follower = Follower(interval_ticks=HEARTBEAT)
    follower.finish_at(2 * HEARTBEAT, ProbeResult.TIMED_OUT)
    assert not follower.reports
    follower.finish_at(2 * HEARTBEAT + 1, ProbeResult.TIMED_OUT)
    assert follower.reports == [False]


def test_a_paused_leader_whose_backlog_fills_gets_a_whole_election_timeout():
    follower = Follower()
    follower.finish_at(7, ProbeResult.ACCEPTED)
    follower.finish_at(TIMEOUT - 1, ProbeResult.TIMED_OUT)
    assert follower.reports == [True]
    follower.finish_at(TIMEOUT, ProbeResult.TIMED_OUT)
    assert follower.reports == [True, False]


@pytest.mark.parametrize("result", [ProbeResult.INCONCLUSIVE, ProbeResult.NO_NETWORK])
def test_a_local_error_is_no_evidence_and_the_next_poll_tries_again(result):
    follower = Follower()
    follower.finish_at(20, result)
    assert follower.reports == follower.running == []
    follower.finish_at(21, ProbeResult.FAILED)
    assert follower.reports == [False]


def test_learners_do_not_fill_the_leaders_backlog():
    follower = Follower(member_id="n4")
    follower.poll_at(TIMEOUT)
    follower.probe.on_stream_ended("n1")
    assert not follower.running
