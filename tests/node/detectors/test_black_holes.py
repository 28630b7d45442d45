"""What a node does about the members that its large packets do not reach."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from anchor.node.detectors.black_holes import LEADERLESS_TIMEOUTS, BlackHoleGuard
from anchor.node.events import Events
from anchor.raft import Role
from tests.support.node.replicas import World


class Guarded:
    """One of three members, of which n1 leads, with a transport that the test controls."""

    def __init__(self, member_id: str = "n1") -> None:
        self.world = World()
        self.world.elect("n1")
        self.raft = self.world.replicas[member_id].raft
        self.connected = {"n1", "n2", "n3"} - {member_id}
        self.holes: set[str] = set()
        self.notified: list[str] = []
        transport: Any = SimpleNamespace(
            connected=self.connected.__contains__, has_black_hole=self.holes.__contains__
        )
        self.guard = BlackHoleGuard(self.raft, transport, Events(), self.notified.append)

    def run_alone(self, timeouts: int) -> set[Role]:
        """Let time pass without any message, and return the roles that the member had."""
        roles = set()
        for _ in range(timeouts * self.raft.options.election_timeout_ticks):
            self.guard.poll()
            self.raft.tick()
            roles.add(self.raft.role)
        return roles


def test_leader_that_reaches_a_quorum_stays_ready() -> None:
    node = Guarded()
    node.holes.add("n2")
    node.guard.poll()
    assert (node.raft.role, node.raft.abstains, node.guard.reason) == (Role.LEADER, False, "")


def test_leader_that_is_cut_off_campaigns_only_if_no_other_node_takes_over() -> None:
    node = Guarded()
    node.holes.update({"n2", "n3"})
    assert node.run_alone(LEADERLESS_TIMEOUTS - 1) == {Role.FOLLOWER}
    assert "do not reach n2, n3" in node.guard.reason
    assert Role.PRE_CANDIDATE in node.run_alone(4)


def test_leader_without_a_possible_successor_stays_but_is_not_ready() -> None:
    node = Guarded()
    node.holes.add("n2")
    node.connected.remove("n3")
    node.guard.poll()
    assert node.raft.role is Role.LEADER
    assert "do not reach n2;" in node.guard.reason


def test_node_may_lead_again_once_the_network_is_repaired() -> None:
    node = Guarded()
    node.holes.update({"n2", "n3"})
    node.guard.poll()
    node.holes.clear()
    assert Role.PRE_CANDIDATE in node.run_alone(3)
    assert not node.guard.reason


def test_follower_that_cannot_forward_is_not_ready_and_notifies_the_leader() -> None:
    node = Guarded("n2")
    node.holes.add("n1")
    node.world.tick(node.raft.options.election_timeout_ticks)
    node.guard.poll()
    node.guard.poll()
    assert node.notified == ["n1"]
    assert "do not reach n1;" in node.guard.reason
    assert not node.raft.abstains
