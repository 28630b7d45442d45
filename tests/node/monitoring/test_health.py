"""Readiness checks, and metrics that rarely change."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from anchor.node.monitoring.apply_lag import MAX_ROUND_SECONDS, ApplyLag
from anchor.raft import Configuration, Member, Role
from anchor.settings import VERSION
from tests.node.fake_node import FakeNode


class Clock:
    """A clock that the test advances."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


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
    )


def test_a_voter_with_a_leader_and_a_disk_is_fit(node: FakeNode) -> None:
    assert node.failed() == []


def test_who_has_no_vote_or_no_cluster_is_not_fit(node: FakeNode) -> None:
    node.become(members(n1="learner", n2="voter"))
    assert node.failed() == [("membership", "not_ready")]
    assert node.figure("server_is_learner") == {"": True}
    node.become(members(n2="voter"))
    assert node.failed() == [("membership", "not_ready")]
    # the configuration has another incarnation
    node.become(members(n1="voter", n2="voter"), is_in=lambda _: False)
    assert node.failed() == [("membership", "not_ready")]
    node.membership.joiner.reason = "n2 waits for n3"
    assert node.health()[0].reason == "this node is not in a cluster yet: n2 waits for n3"
    node.become(members(n2="voter"), is_removed=True)
    assert node.failed() == [("membership", "removed")]


def test_who_seems_to_belong_to_another_cluster_is_not_fit(node: FakeNode) -> None:
    node.membership.alone.reason = "n2 expects n1 here"
    assert node.failed() == [("membership", "wrong_cluster")]


def test_without_a_leader_it_is_not_fit(node: FakeNode) -> None:
    node.become(members(n1="voter", n2="voter"), leader_id=None)
    assert node.failed() == [("leader", "no_leader")]


def test_leaders_that_come_and_go_make_it_unfit(node: FakeNode) -> None:
    node.vitals.elections = SimpleNamespace(is_flapping=True)  # type: ignore[assignment]
    node.timeouts.advice = "set it to 3s"
    assert node.failed() == [("leader", "not_ready")]
    (check,) = [check for check in node.health() if not check.passed]
    assert check.reason == "leadership is unstable: n1 leads term 3 for now; set it to 3s"


def test_who_cannot_be_found_says_why_it_has_no_leader(node: FakeNode) -> None:
    node.become(members(n1="voter", n2="voter"), leader_id=None)
    node.membership.addresses.reason = "no node responds at n2:1"
    reasons = [check.reason for check in node.health() if not check.passed]
    assert reasons == ["no node responds at n2:1"]


def test_who_has_heard_of_no_leader_says_so(node: FakeNode) -> None:
    vitals: Any = node.vitals
    vitals.apply_lag, vitals._raft = ApplyLag(), SimpleNamespace(role=Role.FOLLOWER)
    reasons = [check.reason for check in node.health() if not check.passed]
    assert reasons == ["no leader has reported its commit index yet"]


def test_a_full_disk_that_takes_deletions_is_fit(node: FakeNode) -> None:
    """All disks fill up together, and clients must still be able to read and delete."""
    node.space.is_full = True
    assert node.failed() == []
    assert "the disk is full: only reads and deletions are accepted" in [
        c.reason for c in node.health()
    ]
    assert node.figure("disk_full") == {"": True}


def test_a_disk_that_takes_no_writes_makes_it_unfit(node: FakeNode) -> None:
    node.space.is_full, node.space.accepts_deletions = True, False
    assert node.failed() == [("disk", "not_ready")]
    node.space.is_full, node.space.accepts_deletions = False, True
    node.world.slow_disks.add("n1")
    node.replica._written += 1
    assert node.replica.begin_sync()
    node.replica.tick(1000)
    assert node.failed() == [("disk", "not_ready")]


def test_what_a_disk_has_is_what_the_metrics_say(node: FakeNode) -> None:
    node.space.free_bytes, node.space.reserve_bytes, node.space.quota_bytes = 70, 7, 50
    assert node.figure("server_quota_exceeded") == {"": False}
    node.space.is_over_quota = True
    node.snapshots.failed["n2"] = 3
    assert node.figure("disk_free_bytes") == {"": 70}
    assert node.figure("disk_reserve_bytes") == {"": 7}
    assert node.figure("server_quota_backend_bytes") == {"": 50}
    assert node.figure("server_quota_exceeded") == {"": True}
    assert node.figure("network_snapshot_send_failures_total") == {"n2": 3}
    assert node.figure("server_id") == {"n1": 1}
    assert node.figure("server_version") == {VERSION: 1}


def test_the_leader_says_how_many_more_failures_it_stands(node: FakeNode) -> None:
    assert node.figure("server_quorum_margin") == {"": 1}
    node.world.cut.add("n3")
    assert node.figure("server_quorum_margin") == {"": 0}
    five = members(n1="voter", n2="voter", n3="learner", n4="voter", n5="voter", n6="voter")
    node.become(five)
    assert node.figure("server_quorum_margin") == {"": 2}
    node.become(replace(five, voters_outgoing=frozenset({"n1", "n2", "n3"})))
    assert node.figure("server_quorum_margin") == {"": 0}
    node.become(five, role=Role.FOLLOWER)
    assert node.figure("server_quorum_margin") == {}


def test_who_does_not_answer_has_no_round_trip(node: FakeNode) -> None:
    """An old value would suggest that it is healthy."""
    node.transport.round_trip_seconds = lambda _: 0.08
    assert node.vitals.round_trip_seconds("n3") == 0.08
    node.world.cut.add("n3")
    assert node.vitals.round_trip_seconds("n3") is None


# --------------------------------------------------------------------- apply lag


@pytest.fixture
def clock() -> Clock:
    return Clock()


def test_a_node_that_starts_has_to_arrive_first(clock: Clock) -> None:
    pursuit = ApplyLag(clock)
    pursuit.update(0, 10)  # no leader has reported yet
    assert not pursuit.keeps_up
    pursuit.update(1000, 10)
    pursuit.update(2000, 999)
    assert not pursuit.keeps_up
    pursuit.update(3000, 1000)
    assert pursuit.keeps_up


def test_who_lacks_nothing_is_there_at_once(clock: Clock) -> None:
    pursuit = ApplyLag(clock)
    pursuit.update(10, 10)
    assert pursuit.keeps_up


def test_who_is_always_a_little_behind_keeps_up(clock: Clock) -> None:
    pursuit = ApplyLag(clock)
    for step in range(1, 100):
        clock.now += 1.0
        pursuit.update(1000 * step, 1000 * (step - 1))
        assert pursuit.keeps_up == (step > 1)


def test_who_falls_behind_is_seen_to(clock: Clock) -> None:
    pursuit = ApplyLag(clock)
    for applied_index in (1, 1):
        pursuit.update(1, applied_index)
    pursuit.update(500, 1)
    clock.now += MAX_ROUND_SECONDS
    pursuit.update(900, 400)
    assert not pursuit.keeps_up
    pursuit.update(900, 500)
    assert pursuit.keeps_up
