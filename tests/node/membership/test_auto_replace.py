"""``--replace-lost``: a lost disk is replaced automatically only when no data can be lost."""

from __future__ import annotations

from dataclasses import replace

import gevent
import pytest

from anchor.node.membership.auto_replace import required_index
from anchor.node.membership.membership import Membership
from anchor.raft import Member
from anchor.transport import Identification, JoinRequest, JoinResponse, Unreachable
from tests.node.membership.harness import membership_of, run_during
from tests.support.node.replicas import IDS, World, put

DISKS = {"n1": 11, "n2": 22, "n3": 33}
NEW_DISK = 34


class Harness:
    """n1 leads, n3 has lost its disk, and a new n3 with an empty disk wants to join."""

    def __init__(self, *, behind: str = "") -> None:
        self.world = World()
        self.leader = self.world.elect("n1")
        initial = self.leader.raft.configuration
        members = {i: Member(i, f"{i}:1", incarnation=DISKS[i]) for i in IDS}
        self.leader.raft.propose_configuration(replace(initial, members=members))
        self.world.run()
        self.membership: Membership = membership_of(self.world, "n1")
        self.silent: set[str] = set()
        self.contacts: dict[str, int] = {}  # ms since n2's last contact with each member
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
        contacts = tuple(self.contacts.items())
        return Identification(
            member_id, incarnation, "", address, "", "", newest_protocol=99, last_contacts=contacts
        )

    def join(self, timeout_seconds: float = 0.3) -> JoinResponse:
        """Send the new node's join request, and return the response."""
        request = JoinRequest("n3", "n3:1", "", NEW_DISK, forwarded=True, replace_lost=True)
        response = run_during(self.world, lambda: self.membership.on_join(request, timeout_seconds))
        assert isinstance(response, JoinResponse)
        return response

    @property
    def is_replaced(self) -> bool:
        """Whether the new node has replaced the old one, as a learner to be promoted."""
        committed = self.leader.raft.committed_configuration
        assert committed.voters == ({"n1", "n2"} if committed.learners else set(IDS))
        return committed.members["n3"] == Member("n3", "n3:1", incarnation=NEW_DISK, promote=True)


def test_empty_disk_replaces_the_lost_one_when_all_others_are_caught_up() -> None:
    harness = Harness()
    assert harness.join(5).error_code == ""
    assert harness.is_replaced


def test_replacement_waits_for_every_other_voter() -> None:
    """A majority responds, but the lost disk may hold the only other copy of n2's entries."""
    harness = Harness()
    harness.silent = {"n2"}
    response = harness.join()
    assert response.error_code == "unreachable"
    assert "Missing: n2." in response.error_detail
    assert response == harness.join()  # an identical message is logged only once
    assert not harness.is_replaced
    harness.silent = set()
    assert harness.join(5).error_code == ""


def test_replacement_waits_until_the_others_have_all_committed_entries() -> None:
    harness = Harness(behind="n2")
    assert harness.leader.raft.commit_index == harness.leader.raft.last_log_index
    assert "have caught up" in harness.join().error_detail
    assert not harness.is_replaced
    harness.world.slow_disks = set()
    assert harness.join(5).error_code == ""
    assert harness.is_replaced


@pytest.mark.parametrize("seconds_ago", [0, 100])
def test_member_in_contact_with_a_peer_is_not_replaced(seconds_ago: int) -> None:
    """Only the leader is cut off from it."""
    harness = Harness()
    harness.contacts = {"n3": 1000 * seconds_ago}
    response = harness.join(5)
    assert harness.is_replaced == (seconds_ago > 0)
    assert ("was active a moment ago" in response.error_detail) == (seconds_ago == 0)


def test_required_index_includes_uncommitted_entries_that_the_lost_disk_acknowledged() -> None:
    """The leader could still commit them by counting the lost disk."""
    world = World()
    leader = world.elect("n1").raft
    world.slow_disks = {"n1", "n2"}
    put(world.replicas["n1"], b"k")
    world.run()
    assert leader.progress["n3"].match_index == leader.commit_index + 1
    assert required_index(leader, "n3") == leader.commit_index + 1
