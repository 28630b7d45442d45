"""The cluster uses the newest protocol that all members support, once that is committed."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, cast

import pytest

from anchor.node.events import Events
from anchor.node.membership.protocol_version import (
    POLL_SECONDS,
    ProtocolNegotiator,
    check_joiner_protocol,
    unsupported_protocol_message,
)
from anchor.raft import Configuration, Member
from anchor.raft import FreeSpace as DiskRoom
from anchor.replica.errors import MembershipError
from anchor.settings import NEWEST_PROTOCOL
from anchor.transport import Identification, Unreachable
from tests.replica.replicas import World, put

if TYPE_CHECKING:
    from anchor.transport import Transport


class Announced:
    """The newest protocol that each address reports; None for no response."""

    def __init__(self) -> None:
        self.newest: dict[str, int | None] = {}
        self.asked = 0

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        self.asked += 1
        newest = self.newest.get(address, NEWEST_PROTOCOL)
        if newest is None:
            raise Unreachable(address)
        return Identification(address.partition(":")[0], 1, "c", address, "", "", 1, newest)


class Room:
    """A cluster led by n1, with member addresses and a simulated clock."""

    def __init__(self, stays_at: int = NEWEST_PROTOCOL) -> None:
        self.world = World(protocol_version=1)
        self.leader = self.world.elect("n1")
        self._give_addresses()
        self.announced = Announced()
        self.now = 0.0
        transport = cast("Transport", self.announced)
        self.events = Events()
        self.protocols = ProtocolNegotiator(
            self.leader.raft, transport, self.events, stays_at, lambda: self.now
        )

    def _give_addresses(self) -> None:
        raft = self.leader.raft
        members = {i: Member(i, f"{i}:1") for i in raft.configuration.members}
        raft.propose_configuration(replace(raft.configuration, members=members))
        self.world.run()
        self.world.tick(10)

    def agree(self) -> bool:
        """Advance the clock and attempt an upgrade; return whether one was proposed."""
        self.now += POLL_SECONDS
        proposed = self.protocols.try_upgrade()
        self.world.run()
        self.world.tick(10)
        return proposed


def test_the_cluster_speaks_what_all_members_announce() -> None:
    """Afterwards no member is queried any more."""
    room = Room()
    assert not room.leader.raft.cluster_supports(2)
    assert room.agree()
    assert all(replica.raft.cluster_supports(2) for replica in room.world.replicas.values())
    asked = room.announced.asked
    assert not room.agree()
    assert room.announced.asked == asked


@pytest.mark.parametrize("newest", [1, None])
def test_one_old_or_silent_member_holds_the_cluster_back(newest: int | None) -> None:
    room = Room()
    room.announced.newest["n3:1"] = newest
    assert not room.agree()
    assert not room.leader.raft.cluster_supports(2)
    del room.announced.newest["n3:1"]
    assert room.agree()
    assert room.leader.raft.cluster_supports(2)


@pytest.mark.parametrize("of_leader", [False, True])
def test_the_cluster_speaks_nothing_newer_than_any_member_stays_at(*, of_leader: bool) -> None:
    room = Room(stays_at=2 if of_leader else NEWEST_PROTOCOL)
    if not of_leader:
        room.announced.newest["n3:1"] = 2
    assert room.agree()
    asked = room.announced.asked
    assert not room.agree()
    assert room.leader.raft.committed_configuration.protocol_version == 2
    assert (room.announced.asked == asked) == of_leader
    assert not room.events.after(0)


def test_who_comes_too_late_to_stay_says_so_once_and_goes_on() -> None:
    room = Room(stays_at=1)
    spoken = Configuration(protocol_version=2)
    room.protocols.configuration_changed(Configuration())
    assert room.protocols.newest == 1
    room.leader.raft.propose_configuration(
        replace(room.leader.raft.configuration, protocol_version=2)
    )
    room.world.run()
    for _ in range(2):
        room.protocols.configuration_changed(spoken)
    assert room.protocols.newest == 2
    (event,) = room.events.after(0)
    assert "cannot stay at protocol 1: the cluster already uses protocol 2" in event.message


def test_members_are_not_asked_all_the_time() -> None:
    room = Room()
    room.announced.newest["n3:1"] = 1
    room.agree()
    asked = room.announced.asked
    assert not room.protocols.try_upgrade()
    assert room.announced.asked == asked


def test_the_gate_of_protocol_2_opens_with_it() -> None:
    room = Room()
    full = room.world.replicas["n3"].raft
    room.announced.newest["n3:1"] = 1
    room.agree()
    full.set_free_space(DiskRoom.VOTES_ONLY)
    put(room.leader, b"a")
    room.world.run()
    assert room.leader.raft.progress["n3"].has_space  # as far as the leader knows
    full.set_free_space(DiskRoom.PLENTY)
    room.world.tick(10)
    del room.announced.newest["n3:1"]
    assert room.agree()
    full.set_free_space(DiskRoom.VOTES_ONLY)
    put(room.leader, b"b")
    room.world.run()
    assert not room.leader.raft.progress["n3"].has_space


def test_who_is_too_old_for_the_cluster_is_not_let_in() -> None:
    found = Identification("n4", 4, "", "host:4", "", "", 1, 1)
    check_joiner_protocol(found, Configuration())
    with pytest.raises(MembershipError, match="n4 supports protocol 1, but the cluster uses"):
        check_joiner_protocol(found, Configuration(protocol_version=2))


def test_who_finds_itself_too_old_says_what_it_needs() -> None:
    assert unsupported_protocol_message(Configuration(protocol_version=NEWEST_PROTOCOL)) is None
    why = unsupported_protocol_message(Configuration(protocol_version=NEWEST_PROTOCOL + 1))
    assert why is not None
    assert f"uses protocol {NEWEST_PROTOCOL + 1}" in why
    assert "\n" not in why
