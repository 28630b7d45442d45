"""Renewal scenarios. ``world/renewals.py`` checks each outcome against the committed log."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from anchor.fsm import (
    CloseSession,
    Command,
    KeepAlive,
    OpenSession,
    SessionResult,
    Status,
    encode_command,
)
from anchor.node.requests import renewals
from anchor.node.requests.renewal_policy import SERIES_GAP_SECONDS
from anchor.replica.errors import CommitUnknown
from tests.simulation.scenarios.scenario import Scenario, scripted
from tests.simulation.world.node import Node

TTL_MS = 30_000
TIMEOUT_MS = 6000.0  # longer than an election
TOKEN = 1


class Request:
    """A command that is sent to a node once."""

    def __init__(self, node: Node, command: Command) -> None:
        self.deadline = (node.clock_ms() + TIMEOUT_MS) / 1000
        self.outcome: object = None
        self._node = node
        node.write(encode_command(command), None, self)

    def resolve(self, outcome: object) -> None:
        self._node.remove_pending(self)
        self.outcome = outcome


def outcomes_of(scenario: Scenario, *requests: Request) -> list[object]:
    scenario.until(lambda: all(request.outcome is not None for request in requests))
    return [request.outcome for request in requests]


def open_session(scenario: Scenario, session: int) -> None:
    """Open a session on the leader n1."""
    outcomes_of(scenario, Request(scenario.node("n1"), OpenSession(TTL_MS, TOKEN, 100, session)))


def renew(scenario: Scenario, node_id: str, session: int) -> Request:
    return Request(scenario.node(node_id), KeepAlive(session, TOKEN))


def renewed(session: int) -> SessionResult:
    return SessionResult(session, TTL_MS)


def run_until_idle(scenario: Scenario, leader: Node) -> None:
    """Run until a session's next renewal may wait, and no entry or Raft message is under way."""
    scenario.run_for(1000 * SERIES_GAP_SECONDS)
    index = leader.raft.last_log_index + 1  # of the checkpoint that follows each idle second
    scenario.until(lambda: leader.raft.commit_index == index)
    scenario.run_for(30.0)


def test_periodic_renewals_of_all_members_share_a_round(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each member has more than one batch, and none is dropped or needs the write queue."""
    monkeypatch.setattr(renewals, "MAX_BATCH_RENEWALS", 2)
    monkeypatch.setattr(renewals, "GATHER_SECONDS", 0.02)  # covers the slowest message
    with scripted() as scenario:
        leader = scenario.establish_leader("n1")
        node_ids = dict(enumerate(["n1", "n2", "n3"] * 3, 1))  # by session
        for session in node_ids:
            open_session(scenario, session)
        outcomes_of(scenario, *(renew(scenario, i, session) for session, i in node_ids.items()))
        run_until_idle(scenario, leader)

        index = leader.raft.last_log_index
        requests = [renew(scenario, i, session) for session, i in node_ids.items()]
        scenario.run_for(10.0)
        assert leader.raft.last_log_index == index
        scenario.until(lambda: leader.raft.last_log_index > index, within_ms=150.0)  # a heartbeat
        assert leader.raft.last_log_index == index + 6
        assert outcomes_of(scenario, *requests) == [renewed(session) for session in node_ids]
        assert not scenario.counts["renewal fell back"]


@pytest.mark.parametrize("node_id", ["n1", "n2"])
def test_ended_session_is_not_renewed_with_the_rest_of_its_batch(node_id: str) -> None:
    with scripted() as scenario:
        leader = scenario.establish_leader("n1")
        open_session(scenario, 1)
        open_session(scenario, 2)
        outcomes_of(scenario, Request(leader, CloseSession(1, TOKEN)))
        outcomes = outcomes_of(scenario, renew(scenario, node_id, 1), renew(scenario, node_id, 2))
        assert outcomes == [SessionResult(1, 0, Status.NO_SESSION), renewed(2)]


@pytest.mark.parametrize("node_id", ["n1", "n2"])
def test_renewal_that_a_new_leader_overwrites_is_sent_again(node_id: str) -> None:
    """The old leader applies another entry at its index, and the session still exists."""
    with scripted(voters=5) as scenario:
        old = scenario.establish_leader("n1")
        open_session(scenario, 1)
        for node in old, scenario.node("n2"):
            node.rate.override(0.1)  # they are slow to notice that they have no quorum
        scenario.connect("n1 n2", "n3 n4 n5")
        request = renew(scenario, node_id, 1)
        scenario.until(lambda: any(scenario.node(i).is_leader for i in ("n3", "n4", "n5")))
        scenario.until(scenario.established_leader)
        assert request.outcome is None
        scenario.connect("n1 n2", "n1 n3 n4 n5")
        scenario.until(lambda: scenario.counts["log overwritten"])
        scenario.run_for(100.0)
        scenario.connect_all()
        assert outcomes_of(scenario, request) == [renewed(1)]
        assert scenario.counts["renewal fell back"] == 1


@pytest.mark.parametrize("fault", [Node.crash, Node.pause], ids=["crash", "pause"])
def test_renewal_reaches_the_next_leader_before_its_deadline(fault: Callable[[Node], None]) -> None:
    """A crash breaks the stream. After a pause, only the new term shows that no response comes."""
    with scripted() as scenario:
        old = scenario.establish_leader("n1")
        open_session(scenario, 1)
        request = renew(scenario, "n2", 1)
        fault(old)
        scenario.elect("n2")
        assert outcomes_of(scenario, request) == [renewed(1)]


def test_renewal_is_not_dropped_if_the_leader_steps_down_before_it_is_sent() -> None:
    with scripted() as scenario:
        leader = scenario.establish_leader("n1")
        open_session(scenario, 1)
        request = renew(scenario, "n1", 1)
        leader.do(leader.raft.step_down)
        assert outcomes_of(scenario, request) == [renewed(1)]
        assert scenario.counts["renewal fell back"] == 1


def test_waiting_renewal_is_not_dropped_if_the_stream_breaks() -> None:
    with scripted() as scenario:
        leader = scenario.establish_leader("n1")
        open_session(scenario, 1)
        outcomes_of(scenario, renew(scenario, "n2", 1))
        run_until_idle(scenario, leader)
        request = renew(scenario, "n2", 1)
        leader.crash()
        assert outcomes_of(scenario, request) == [renewed(1)]
        assert scenario.counts["renewal fell back"] == 1


def test_unanswered_renewal_fails_at_its_deadline() -> None:
    with scripted() as scenario:
        leader, follower = scenario.establish_leader("n1"), scenario.node("n2")
        open_session(scenario, 1)
        leader.pause()
        request = renew(scenario, "n2", 1)
        scenario.run_for(10.0)
        follower.jump_clock(TIMEOUT_MS)
        [outcome] = outcomes_of(scenario, request)
        assert isinstance(outcome, CommitUnknown)
        assert not scenario.counts["renewal fell back"]
