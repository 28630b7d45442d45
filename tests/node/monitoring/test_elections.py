"""Election events: the leader, term and cause, and the time without a leader."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from anchor.node.events import Events
from anchor.node.monitoring.elections import ElectionTracker
from anchor.raft import Role
from anchor.replica.replica import Replica


class Member:
    """n1, with a Raft core that the test controls."""

    def __init__(self) -> None:
        self.now = 100.0
        self.events = Events()
        self.raft = SimpleNamespace(
            term=4, leader_id=None, role=Role.FOLLOWER, is_transfer_election=False
        )
        self.replica = SimpleNamespace(raft=self.raft, disk_stalls=False)
        self.elections = ElectionTracker(
            cast("Replica", self.replica), self.events, {"n2": 1.5}.get, 1.0, lambda: self.now
        )

    def is_flapping(self) -> bool:
        return self.elections.is_flapping

    def become(self, role: Role, term: int, leader_id: str | None) -> str:
        """Set the core's state; return the messages that this logs."""
        last = self.events.last_number
        self.raft.role, self.raft.term, self.raft.leader_id = role, term, leader_id
        self.elections.update()
        return "; ".join(event.message for event in self.events.after(last))


@pytest.fixture
def member() -> Member:
    """A member that has just started."""
    return Member()


def test_election_is_logged_with_its_cause_and_duration(member: Member) -> None:
    """The old leader's silence counts as time without a leader."""
    member.now += 0.5
    assert member.become(Role.FOLLOWER, 4, "n2") == "following n2 in term 4"
    member.now += 60
    message = member.become(Role.PRE_CANDIDATE, 4, None)
    assert message == "no contact with a leader; requesting pre-votes for term 5"
    message = member.become(Role.CANDIDATE, 5, None)
    assert message == "requesting votes in term 5: won the pre-vote"
    member.now += 0.25
    message = member.become(Role.LEADER, 5, "n1")
    assert message == "became leader of term 5, after 1.75 s without a leader"
    assert member.events.after(0)[-1].fields == {
        "term": 5,
        "role": "leader",
        "leader_id": "n1",
        "leaderless_seconds": 1.75,
    }
    assert member.elections.leader_changes == 2
    assert member.elections.leaderless_seconds == 0.5 + 1.75


def test_an_immediate_election_is_not_logged_as_a_transfer(member: Member) -> None:
    member.become(Role.FOLLOWER, 4, "n2")
    assert member.become(Role.CANDIDATE, 5, None) == "requesting votes in term 5: won the pre-vote"


def test_leadership_transfer_is_logged_as_the_cause(member: Member) -> None:
    member.raft.is_transfer_election = True
    member.become(Role.FOLLOWER, 4, "n2")
    assert (
        member.become(Role.CANDIDATE, 5, None)
        == "requesting votes in term 5: n2 is transferring leadership"
    )


@pytest.mark.parametrize(
    ("term", "leader_id", "disk_stalls", "cause"),
    [
        (5, "n2", False, "n2 leads term 5"),
        (5, None, False, "there is a newer term, 5"),
        (4, None, True, "its disk does not respond"),
        (4, None, False, "no majority has responded within an election timeout"),
    ],
)
def test_stepping_down_is_logged_with_its_cause(
    member: Member, term: int, leader_id: str | None, *, disk_stalls: bool, cause: str
) -> None:
    member.become(Role.LEADER, 4, "n1")
    member.replica.disk_stalls = disk_stalls
    assert member.become(Role.FOLLOWER, term, leader_id) == f"no longer the leader: {cause}"


def test_unchanged_state_logs_nothing_and_leaderless_time_keeps_running(member: Member) -> None:
    member.become(Role.FOLLOWER, 4, "n2")
    assert member.become(Role.FOLLOWER, 4, "n2") == ""
    assert member.become(Role.FOLLOWER, 5, None) == ""
    member.now += 2
    assert member.elections.leaderless_seconds == 1.5 + 2
    assert member.elections.leader_changes == 1


def test_flapping_starts_after_three_losses_and_ends_with_a_stable_leader(member: Member) -> None:
    member.become(Role.FOLLOWER, 4, "n2")
    for term in range(5, 8):
        assert not member.is_flapping()
        member.become(Role.PRE_CANDIDATE, term, None)
        member.now += 0.5
        member.become(Role.FOLLOWER, term, "n2")
        member.now += 1.0
    assert member.is_flapping()
    member.now += 5.0
    assert not member.is_flapping()
    member.now += 60.0
    member.become(Role.PRE_CANDIDATE, 8, None)
    member.become(Role.FOLLOWER, 8, "n2")
    assert not member.is_flapping()


def test_node_lacks_a_leader_only_after_an_election_should_have_finished(member: Member) -> None:
    member.become(Role.FOLLOWER, 4, "n2")
    member.now += 60.0
    member.become(Role.PRE_CANDIDATE, 4, None)  # n2 had been silent for 1.5 s
    results = []
    for _ in range(2):
        results.append(member.elections.lacks_leader())
        member.now += 2.0
    member.become(Role.FOLLOWER, 5, "n3")
    assert [*results, member.elections.lacks_leader()] == [False, True, False]
