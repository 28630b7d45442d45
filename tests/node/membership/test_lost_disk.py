"""``--replace-lost``: a lost disk is replaced automatically only when no data can be lost."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.node.membership.auto_replace import required_index
from anchor.raft import Member
from anchor.transport import Identification, JoinRequest, JoinResponse, Unreachable
from tests.node.membership.test_membership import membership_of, while_the_world_turns
from tests.replica.replicas import IDS, World, put

if TYPE_CHECKING:
    from anchor.node.membership.membership import Membership

DISKS = {"n1": 11, "n2": 22, "n3": 33}
NEW_DISK = 34


class Lost:
    """n1 leads, n3 has lost its disk, and a new n3 with an empty disk wants to join."""

    def __init__(self, *, behind: str = "") -> None:
        self.world = World()
        self.leader = self.world.elect("n1")
        whole = self.leader.raft.configuration
        members = {i: Member(i, f"{i}:1", incarnation=DISKS[i]) for i in IDS}
        self.leader.raft.propose_configuration(replace(whole, members=members))
        self.world.run()
        self.membership: Membership = membership_of(self.world, "n1")
        self.silent: set[str] = set()
        self.heard: dict[str, int] = {}  # ms since n2's last contact with each member
        transport = self.membership._transport
        transport.identify = self._identify  # type: ignore[method-assign]
        if behind:
            self.world.slow_disks = {behind}
        put(self.leader, b"k")  # the last entry that n3 helps to commit
        self.world.run()
        self.world.cut = {"n3"}

    def _identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        gevent.sleep(0)
        member_id = address.partition(":")[0]
        if member_id in self.silent:
            raise Unreachable(address)
        incarnation = NEW_DISK if member_id == "n3" else DISKS[member_id]
        heard = tuple(self.heard.items())
        return Identification(
            member_id, incarnation, "", address, "", "", newest_protocol=99, last_contacts=heard
        )

    def ask(self, timeout_seconds: float = 0.3) -> JoinResponse:
        """Send the new node's join request, and return the response."""
        request = JoinRequest("n3", "n3:1", "", NEW_DISK, forwarded=True, replace_lost=True)
        answer = while_the_world_turns(
            self.world, lambda: self.membership.on_join(request, timeout_seconds)
        )
        assert isinstance(answer, JoinResponse)
        return answer

    @property
    def is_in(self) -> bool:
        """Whether the new node has replaced the old one, as a learner to be promoted."""
        done = self.leader.raft.committed_configuration
        assert done.voters == ({"n1", "n2"} if done.learners else set(IDS))
        return done.members["n3"] == Member("n3", "n3:1", incarnation=NEW_DISK, promote=True)


def test_an_empty_disk_takes_the_place_of_the_lost_one() -> None:
    lost = Lost()
    assert lost.ask(5).error_code == ""
    assert lost.is_in


def test_it_waits_for_every_other_voter() -> None:
    """A majority responds, but the lost disk may hold the only other copy of n2's entries."""
    lost = Lost()
    lost.silent = {"n2"}
    answer = lost.ask()
    assert answer.error_code == "unreachable"
    assert "Missing: n2." in answer.error_detail
    assert answer == lost.ask()  # an identical message is logged only once
    assert not lost.is_in
    lost.silent = set()
    assert lost.ask(5).error_code == ""


def test_it_waits_until_the_others_have_what_the_lost_disk_helped_to_commit() -> None:
    lost = Lost(behind="n2")
    assert lost.leader.raft.commit_index == lost.leader.raft.last_log_index
    assert "have caught up" in lost.ask().error_detail
    assert not lost.is_in
    lost.world.slow_disks = set()
    assert lost.ask(5).error_code == ""
    assert lost.is_in


@pytest.mark.parametrize("seconds_ago", [0, 100])
def test_nobody_takes_the_place_of_a_member_that_others_hear(seconds_ago: int) -> None:
    """Only the leader is cut off from it."""
    lost = Lost()
    lost.heard = {"n3": 1000 * seconds_ago}
    answer = lost.ask(5)
    assert lost.is_in == (seconds_ago > 0)
    assert ("was active a moment ago" in answer.error_detail) == (seconds_ago == 0)


def test_what_the_lost_disk_may_still_count_for_is_needed_too() -> None:
    """The leader could still commit them by counting the lost disk."""
    world = World()
    leader = world.elect("n1").raft
    world.slow_disks = {"n1", "n2"}
    put(world.replicas["n1"], b"k")
    world.run()
    assert leader.progress["n3"].match_index == leader.commit_index + 1
    assert required_index(leader, "n3") == leader.commit_index + 1
