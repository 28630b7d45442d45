"""Warnings about an election timeout that does not suit the cluster."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from anchor.node.events import Events
from anchor.node.monitoring.timeout_advice import TimeoutAdvisor
from anchor.raft import Configuration, Member, Raft
from anchor.transport import Transport


class Cluster:
    """n1 has an election timeout of one second, two other voters and a learner."""

    def __init__(self) -> None:
        self.seconds = dict.fromkeys(("n2", "n3", "n4"), 0.02)
        self.timeouts_ms = dict.fromkeys(("n2", "n3", "n4"), 1000)
        members = {i: Member(i, f"{i}:1") for i in ("n1", *self.seconds)}
        configuration = Configuration(
            members, frozenset({"n1", "n2", "n3"}), learners=frozenset({"n4"})
        )
        raft = SimpleNamespace(id="n1", configuration=configuration)
        transport = SimpleNamespace(
            min_rtt_seconds=self.seconds.__getitem__,
            election_timeout_ms=self.timeouts_ms.__getitem__,
        )
        self.events = Events()
        self.now = 100.0
        self.lacks_leader = True
        self.advisor = TimeoutAdvisor(
            cast("Raft", raft),
            cast("Transport", transport),
            self.events,
            1000,
            lambda: self.now,
        )

    def poll(self) -> str:
        """Poll, and return the current advice."""
        self.advisor.poll(lacks_leader=self.lacks_leader)
        return self.advisor.advice

    def leases_are_safe(self) -> bool:
        """Return whether no other leader can be elected during this node's lease."""
        return self.advisor.leases_are_safe

    def messages(self) -> list[str]:
        """Return the messages of all events."""
        return [event.message for event in self.events.after(0)]


@pytest.fixture
def cluster() -> Cluster:
    """A healthy cluster."""
    return Cluster()


def test_healthy_cluster_gets_no_advice(cluster: Cluster) -> None:
    """Older versions do not report their timeout, which is no reason for advice."""
    cluster.timeouts_ms["n2"] = 0
    assert cluster.poll() == ""
    assert cluster.messages() == []
    assert cluster.leases_are_safe()


def test_slow_voter_is_logged_once_with_a_suitable_timeout(cluster: Cluster) -> None:
    cluster.seconds["n3"] = 0.5
    advice = (
        "n3 takes 500ms to respond, too long for an --election-timeout of 1s: "
        "set it to 3s on all members"
    )
    assert cluster.poll() == advice
    cluster.seconds["n3"] = 0.51
    assert "510ms" in cluster.poll()
    assert cluster.messages() == [advice]
    cluster.seconds["n3"] = 0.2
    assert cluster.poll() == ""
    cluster.seconds["n3"] = 100.0
    assert cluster.poll().endswith("set it to 60s on all members")


def test_with_a_leader_slow_round_trips_must_last_ten_minutes(cluster: Cluster) -> None:
    """A congested link must not be mistaken for a long one."""
    cluster.lacks_leader = False
    for _ in range(3):
        cluster.seconds["n3"] = 0.5
        for _ in range(9):
            assert cluster.poll() == ""
            cluster.now += 60
        cluster.seconds["n3"] = 0.2
        assert cluster.poll() == ""
    cluster.seconds["n3"] = 0.5
    cluster.now += 601
    assert "n3 takes 500ms" in cluster.poll()


def test_learners_are_ignored(cluster: Cluster) -> None:
    cluster.seconds["n4"], cluster.timeouts_ms["n4"] = 10.0, 50
    assert cluster.poll() == ""
    assert cluster.leases_are_safe()


def test_differing_timeouts_are_reported_and_a_shorter_one_disables_leases(
    cluster: Cluster,
) -> None:
    cluster.timeouts_ms["n2"] = 5000
    advice = "the --election-timeout is 5s on n2 and 1s here: set the same value on all members"
    assert cluster.poll() == advice
    assert cluster.leases_are_safe()
    cluster.timeouts_ms["n3"] = 300
    assert "5s on n2, 300ms on n3 and 1s here" in cluster.poll()
    assert not cluster.leases_are_safe()
    assert len(cluster.messages()) == 2
