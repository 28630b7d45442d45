"""Rounds overlap only when the round trip to a majority is long."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest
from gevent.event import Event

from anchor.node.requests.forwarding import MAX_REQUEST_BYTES, MAX_TRACKED_PROPOSALS
from anchor.node.requests.group_commit import RoundPolicy
from anchor.node.requests.wan_pipelining import (
    BUSY_INTERVAL_SECONDS,
    MAX_ROUNDS,
    SPARE_INTERVAL_SECONDS,
    WanPipelining,
)
from anchor.raft import Configuration, Member
from anchor.replica.batch_policy import ImmediatePolicy
from anchor.replica.replica import Replica
from anchor.replica.writes import MAX_ROUND_BYTES
from anchor.transport import Transport


class Site:
    """The node ``n1`` with given round-trip times to its peers."""

    def __init__(self, leader_id: str | None, **distances_ms: float) -> None:
        voters = frozenset({"n1", *distances_ms})
        members = {i: Member(i, "here:1", "here:2") for i in voters} if distances_ms else {}
        configuration = Configuration(members, voters if distances_ms else frozenset())
        self.raft = SimpleNamespace(id="n1", leader_id=leader_id, configuration=configuration)
        self.raft.sole_holders = frozenset()
        self.max_rounds = 0
        self.policy = RoundPolicy(ImmediatePolicy(), lambda: None)
        transport = SimpleNamespace(min_rtt_seconds=lambda i: distances_ms[i] / 1000)
        replica = cast("Replica", self)
        self.now = self.cpu_seconds = 0.0
        clocks = lambda: self.now, lambda: self.cpu_seconds
        self.pipelining = WanPipelining(
            replica, cast("Transport", transport), [self.policy], *clocks
        )
        self.run(cpu_share=0.1)

    def run(self, cpu_share: float) -> None:
        self.now, self.cpu_seconds = self.now + 1, self.cpu_seconds + cpu_share
        self.pipelining.update()

    def set_max_rounds(self, max_rounds: int) -> None:
        self.max_rounds = max_rounds

    @property
    def overlaps(self) -> bool:
        """Whether a round starts while others are in flight."""
        assert (self.max_rounds > 1) is (self.policy.interval_seconds > 0)
        return self.max_rounds > 1


@pytest.mark.parametrize(
    ("leader_id", "distances_ms", "overlaps"),
    [
        ("n1", {"n2": 0.3, "n3": 0.4}, False),
        ("n1", {"n2": 0.3, "n3": 200}, False),  # the near members form a majority
        ("n2", {"n2": 0.3, "n3": 200}, False),
        ("n3", {"n2": 0.3, "n3": 200}, True),  # every round goes through the leader
        ("n1", {"n2": 80, "n3": 200}, True),
        ("n1", {"n2": 0.3, "n3": 80, "n4": 80, "n5": 80}, True),
        ("n2", {"n2": 0.3, "n3": 80, "n4": 80, "n5": 80}, True),  # the leader needs the far members
        (None, {"n2": 80, "n3": 80}, True),
    ],
)
def test_rounds_overlap_when_the_round_trip_is_long(
    leader_id: str | None,
    distances_ms: dict[str, float],
    overlaps: bool,  # noqa: FBT001 - a column
) -> None:
    """A round goes to the leader, and from there to a majority."""
    assert Site(leader_id, **distances_ms).overlaps is overlaps


@pytest.mark.parametrize(("distance_ms", "when_busy"), [(2.5, 0), (60, BUSY_INTERVAL_SECONDS)])
def test_only_a_busy_node_makes_a_request_wait(distance_ms, when_busy):
    site = Site("n1", n2=distance_ms, n3=distance_ms)
    site.run(cpu_share=0.6)
    assert site.policy.interval_seconds == when_busy
    site.run(cpu_share=0.1)
    assert site.policy.interval_seconds == SPARE_INTERVAL_SECONDS
    assert site.overlaps


def test_an_unknown_round_trip_does_not_enable_overlap() -> None:
    assert not Site("n1", n2=0, n3=0).overlaps
    assert not Site("n1", n2=0, n3=0.3).overlaps
    assert Site("n1", n2=0, n3=80).overlaps
    assert not Site("n2", n2=0, n3=80).overlaps
    assert not Site(None).overlaps  # in no cluster yet


@pytest.mark.parametrize(("distance_ms", "cpu_share"), [(80, 0.9), (10, 0.1)])
def test_a_node_with_late_timers_distrusts_its_pings(distance_ms, cpu_share) -> None:
    """Pings are slow on an overloaded machine, where more rounds would only add work."""
    site = Site("n1", n2=distance_ms, n3=distance_ms)
    for late_seconds, overlaps in ((0.001, True), (0.02, False), (0.001, True)):
        for _ in range(100):
            site.pipelining.record_timer_lag(late_seconds)
        site.run(cpu_share)
        assert site.overlaps is overlaps


def test_forwarding_tracks_all_rounds_in_flight() -> None:
    """Otherwise a rejection could not be matched. A round may take several requests."""
    assert MAX_ROUNDS + MAX_ROUND_BYTES // MAX_REQUEST_BYTES < MAX_TRACKED_PROPOSALS
    seconds = 2.0
    assert seconds / Site("n1", n2=1000 * seconds).policy.interval_seconds < MAX_ROUNDS


def test_the_wrapped_policy_decides_unless_there_is_an_interval() -> None:
    ended: list[tuple[int, int]] = []

    class Never(ImmediatePolicy):
        def may_begin(self, waiting: int) -> bool:  # noqa: ARG002 - required by the interface
            return False

        def round_ended(self, completed: int, waiting: int) -> None:
            ended.append((completed, waiting))

    now = 10.0
    rechecked = Event()
    policy = RoundPolicy(Never(), rechecked.set, lambda: now)
    assert not policy.may_begin(5)
    policy.interval_seconds = BUSY_INTERVAL_SECONDS
    assert policy.may_begin(1)
    assert not policy.may_begin(1)
    assert rechecked.wait(60)
    now += BUSY_INTERVAL_SECONDS
    assert policy.may_begin(1)
    policy.round_ended(2, 3)
    assert ended == [(2, 3)]


def test_a_degraded_leader_ignores_the_distance_to_the_failed_site():
    site = Site("n1", n2=0.1, n3=100, n4=100)
    assert site.policy.interval_seconds
    site.raft.sole_holders = frozenset({"n1", "n2"})
    site.pipelining.update()
    assert not site.policy.interval_seconds
