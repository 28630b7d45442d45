"""Readiness checks, and metrics that rarely change."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from anchor.conventions.protocols import BASE_PROTOCOL
from anchor.node.consistency import Consistency
from anchor.node.monitoring.stats import MAX_ROUND_SECONDS, ApplyLag, NodeStats
from anchor.raft import Configuration, Member, Role
from anchor.settings import VERSION
from tests.node.monitoring.fake_node import FakeNode
from tests.support.clock import Clock
from tests.support.etcd.nodes import TIMEOUT_SECONDS, running_node


@pytest.fixture
def node() -> FakeNode:
    """A healthy node."""
    return FakeNode()


def members(**roles: str) -> Configuration:
    """Return a configuration with these roles by member id."""
    return Configuration(
        {i: Member(i, f"{i}:1") for i in roles},
        frozenset(i for i, role in roles.items() if role == "voter"),
        learners=frozenset(i for i, role in roles.items() if role == "learner"),
        protocol_version=BASE_PROTOCOL,
    )


def test_voter_with_a_leader_and_a_working_disk_is_ready(node: FakeNode) -> None:
    assert node.failed() == []


def test_learner_joining_or_removed_node_is_not_ready(node: FakeNode) -> None:
    node.become(members(n1="learner", n2="voter"))
    assert node.failed() == [("membership", "not_ready")]
    assert node.metric("server_is_learner") == {"": True}
    node.become(members(n2="voter"))
    assert node.failed() == [("membership", "not_ready")]
    # the configuration has another incarnation
    node.become(members(n1="voter", n2="voter"), is_member_of=lambda _: False)
    assert node.failed() == [("membership", "not_ready")]
    node.membership.joiner.reason = "n2 waits for n3"
    assert node.health()[0].reason == "this node is not in a cluster yet: n2 waits for n3"
    node.become(members(n2="voter"), is_removed=True)
    assert node.failed() == [("membership", "removed")]


def test_node_in_conflict_with_another_cluster_is_not_ready(node: FakeNode) -> None:
    node.membership.single_node.reason = "n2 expects n1 here"
    assert node.failed() == [("membership", "wrong_cluster")]


def test_node_in_a_cluster_below_the_base_protocol_is_not_ready(node: FakeNode) -> None:
    node.become(replace(members(n1="voter", n2="voter"), protocol_version=BASE_PROTOCOL - 1))
    assert node.failed() == [("protocol", "upgrade_in_progress")]
    (check,) = [check for check in node.health() if not check.passed]
    assert "return this node to its release" in check.public_reason


def test_node_without_a_configuration_claims_no_protocol(node: FakeNode) -> None:
    node.become(Configuration())
    assert node.failed() == [("membership", "not_ready")]


def test_node_without_a_leader_is_not_ready(node: FakeNode) -> None:
    node.become(members(n1="voter", n2="voter"), leader_id=None)
    assert node.failed() == [("leader", "no_leader")]


def test_follower_that_cannot_reach_its_leader_is_not_ready(node: FakeNode) -> None:
    node.become(members(n1="voter", n2="voter"), leader_id="n2")
    assert not node.failed()
    node.world.cut.add("n2")
    assert node.failed() == [("leader", "no_leader")]


def test_flapping_leadership_only_warns(node: FakeNode) -> None:
    node.stats.elections = SimpleNamespace(is_flapping=True)  # type: ignore[assignment]
    node.timeouts.advice = "set it to 3s"
    assert not node.failed()
    (check,) = [check for check in node.health() if check.is_warning]
    assert check.reason == "leadership is unstable: n1 leads term 3 for now; set it to 3s"


def test_moved_node_reports_why_it_has_no_leader(node: FakeNode) -> None:
    node.become(members(n1="voter", n2="voter"), leader_id=None)
    node.membership.addresses.reason = "no node responds at n2:1"
    reasons = [check.reason for check in node.health() if not check.passed]
    assert reasons == ["no node responds at n2:1"]


def test_node_without_a_leaders_commit_index_is_not_caught_up(node: FakeNode) -> None:
    stats: Any = node.stats
    stats.apply_lag, stats._raft = ApplyLag(), SimpleNamespace(role=Role.FOLLOWER)
    reasons = [check.reason for check in node.health() if not check.passed]
    assert reasons == ["no leader has reported its commit index yet"]


def test_full_disk_that_accepts_deletions_is_ready(node: FakeNode) -> None:
    """All disks fill up together, and clients must still be able to read and delete."""
    node.space.is_full = True
    assert node.failed() == []
    assert "the disk is full: only reads and deletions are accepted" in [
        c.reason for c in node.health()
    ]
    assert node.metric("disk_full") == {"": True}


def test_critically_full_or_hung_disk_is_not_ready(node: FakeNode) -> None:
    node.space.is_full, node.space.accepts_deletions = True, False
    assert node.failed() == [("disk", "not_ready")]
    node.space.is_full, node.space.accepts_deletions = False, True
    node.world.slow_disks.add("n1")
    node.replica._written += 1
    assert node.replica.begin_sync()
    node.replica.tick(1000)
    assert node.failed() == [("disk", "not_ready")]


def test_metrics_report_disk_snapshot_and_identity_values(node: FakeNode) -> None:
    node.space.free_bytes, node.space.reserve_bytes, node.space.quota_bytes = 70, 7, 50
    assert node.metric("server_quota_exceeded") == {"": False}
    node.space.is_over_quota = True
    node.snapshots.failed["n2"] = 3
    assert node.metric("disk_free_bytes") == {"": 70}
    assert node.metric("disk_reserve_bytes") == {"": 7}
    assert node.metric("server_quota_backend_bytes") == {"": 50}
    assert node.metric("server_quota_exceeded") == {"": True}
    assert node.metric("network_snapshot_send_failures_total") == {"n2": 3}
    assert node.metric("server_id") == {"n1": 1}
    assert node.metric("server_version") == {VERSION: 1}


def test_quorum_margin_is_the_smaller_of_both_majorities_and_leader_only(node: FakeNode) -> None:
    assert node.metric("server_quorum_margin") == {"": 1}
    node.world.cut.add("n3")
    assert node.metric("server_quorum_margin") == {"": 0}
    five = members(n1="voter", n2="voter", n3="learner", n4="voter", n5="voter", n6="voter")
    node.become(five)
    assert node.metric("server_quorum_margin") == {"": 2}
    node.become(replace(five, voters_outgoing=frozenset({"n1", "n2", "n3"})))
    assert node.metric("server_quorum_margin") == {"": 0}
    node.become(five, role=Role.FOLLOWER)
    assert node.metric("server_quorum_margin") == {}


def test_disconnected_member_has_no_round_trip_time(node: FakeNode) -> None:
    """An old value would suggest that it is healthy."""
    node.transport.round_trip_seconds = lambda _: 0.08
    assert node.stats.round_trip_seconds("n3") == 0.08
    node.world.cut.add("n3")
    assert node.stats.round_trip_seconds("n3") is None


# --------------------------------------------------------------------- apply lag


@pytest.fixture
def clock() -> Clock:
    return Clock()


def test_starting_node_must_reach_the_first_reported_commit_index(clock: Clock) -> None:
    lag = ApplyLag(clock)
    lag.update(0, 10)  # no leader has reported yet
    assert not lag.keeps_up
    lag.update(1000, 10)
    lag.update(2000, 999)
    assert not lag.keeps_up
    lag.update(3000, 1000)
    assert lag.keeps_up


def test_up_to_date_node_keeps_up_at_once(clock: Clock) -> None:
    lag = ApplyLag(clock)
    lag.update(10, 10)
    assert lag.keeps_up


def test_node_with_a_constant_small_lag_keeps_up(clock: Clock) -> None:
    lag = ApplyLag(clock)
    for step in range(1, 100):
        clock.now += 1.0
        lag.update(1000 * step, 1000 * (step - 1))
        assert lag.keeps_up == (step > 1)


def test_slow_round_fails_the_check_until_it_finishes(clock: Clock) -> None:
    lag = ApplyLag(clock)
    for applied_index in (1, 1):
        lag.update(1, applied_index)
    lag.update(500, 1)
    clock.now += MAX_ROUND_SECONDS
    lag.update(900, 400)
    assert not lag.keeps_up
    lag.update(900, 500)
    assert lag.keeps_up


@pytest.mark.system
def test_a_node_that_has_served_a_request_is_ready_before_the_next_sweep(tmp_path, monkeypatch):
    monkeypatch.setattr(NodeStats, "sweep", lambda _: False)
    with running_node(tmp_path) as node:
        node.store.read(b"k", Consistency.LINEARIZABLE, TIMEOUT_SECONDS)
        assert [check.name for check in node.health() if not check.passed] == []
