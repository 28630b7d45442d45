"""The cluster uses the newest protocol that all members support, once that is committed."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.node.events import Events
from anchor.node.membership.protocol_version import (
    POLL_SECONDS,
    ProtocolNegotiator,
    check_joiner_protocol,
    unsupported_protocol_message,
)
from anchor.raft import Configuration, FreeSpace, Member
from anchor.replica.errors import MembershipError
from anchor.transport import Identification, Transport, Unreachable
from tests.replica.replicas import World, put


class FakeTransport:
    """The newest protocol that each address reports; None for no response."""

    def __init__(self) -> None:
        self.newest: dict[str, int | None] = {}
        self.queries = 0

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        self.queries += 1
        newest = self.newest.get(address, NEWEST_PROTOCOL)
        if newest is None:
            raise Unreachable(address)
        return Identification(address.partition(":")[0], 1, "c", address, "", "", 1, newest)


class Harness:
    """A cluster led by n1, with member addresses and a simulated clock."""

    def __init__(self, pinned: int = NEWEST_PROTOCOL) -> None:
        self.world = World(protocol_version=1)
        self.leader = self.world.elect("n1")
        self._give_addresses()
        self.peers = FakeTransport()
        self.now = 0.0
        transport = cast("Transport", self.peers)
        self.events = Events()
        self.negotiator = ProtocolNegotiator(
            self.leader.raft, transport, self.events, pinned, lambda: self.now
        )

    def _give_addresses(self) -> None:
        raft = self.leader.raft
        members = {i: Member(i, f"{i}:1") for i in raft.configuration.members}
        raft.propose_configuration(replace(raft.configuration, members=members))
        self.world.run()
        self.world.tick(10)

    def try_upgrade(self) -> bool:
        """Advance the clock and attempt an upgrade; return whether one was proposed."""
        self.now += POLL_SECONDS
        proposed = self.negotiator.try_upgrade()
        self.world.run()
        self.world.tick(10)
        return proposed


def test_cluster_upgrades_to_the_version_that_all_members_support() -> None:
    """Afterwards no member is queried any more."""
    harness = Harness()
    assert not harness.leader.raft.cluster_supports(2)
    assert harness.try_upgrade()
    assert all(replica.raft.cluster_supports(2) for replica in harness.world.replicas.values())
    queries = harness.peers.queries
    assert not harness.try_upgrade()
    assert harness.peers.queries == queries


@pytest.mark.parametrize("newest", [1, None])
def test_one_old_or_unreachable_member_blocks_the_upgrade(newest: int | None) -> None:
    harness = Harness()
    harness.peers.newest["n3:1"] = newest
    assert not harness.try_upgrade()
    assert not harness.leader.raft.cluster_supports(2)
    del harness.peers.newest["n3:1"]
    assert harness.try_upgrade()
    assert harness.leader.raft.cluster_supports(2)


@pytest.mark.parametrize("of_leader", [False, True])
def test_pinned_leader_or_follower_limits_the_cluster_version(*, of_leader: bool) -> None:
    harness = Harness(pinned=2 if of_leader else NEWEST_PROTOCOL)
    if not of_leader:
        harness.peers.newest["n3:1"] = 2
    assert harness.try_upgrade()
    queries = harness.peers.queries
    assert not harness.try_upgrade()
    assert harness.leader.raft.committed_configuration.protocol_version == 2
    assert (harness.peers.queries == queries) == of_leader
    assert not harness.events.after(0)


def test_pinning_below_the_cluster_version_warns_once_and_uses_that_version() -> None:
    harness = Harness(pinned=1)
    upgraded = Configuration(protocol_version=2)
    harness.negotiator.configuration_changed(Configuration())
    assert harness.negotiator.newest == 1
    harness.leader.raft.propose_configuration(
        replace(harness.leader.raft.configuration, protocol_version=2)
    )
    harness.world.run()
    for _ in range(2):
        harness.negotiator.configuration_changed(upgraded)
    assert harness.negotiator.newest == 2
    (event,) = harness.events.after(0)
    assert "cannot stay at protocol 1: the cluster already uses protocol 2" in event.message


def test_version_queries_are_rate_limited() -> None:
    harness = Harness()
    harness.peers.newest["n3:1"] = 1
    harness.try_upgrade()
    queries = harness.peers.queries
    assert not harness.negotiator.try_upgrade()
    assert harness.peers.queries == queries


def test_full_disk_is_reported_to_the_leader_only_from_protocol_2_on() -> None:
    harness = Harness()
    full = harness.world.replicas["n3"].raft
    harness.peers.newest["n3:1"] = 1
    harness.try_upgrade()
    full.set_free_space(FreeSpace.VOTES_ONLY)
    put(harness.leader, b"a")
    harness.world.run()
    assert harness.leader.raft.progress["n3"].has_space  # as far as the leader knows
    full.set_free_space(FreeSpace.PLENTY)
    harness.world.tick(10)
    del harness.peers.newest["n3:1"]
    assert harness.try_upgrade()
    full.set_free_space(FreeSpace.VOTES_ONLY)
    put(harness.leader, b"b")
    harness.world.run()
    assert not harness.leader.raft.progress["n3"].has_space


def test_joiner_with_an_older_protocol_is_rejected() -> None:
    identity = Identification("n4", 4, "", "host:4", "", "", 1, 1)
    check_joiner_protocol(identity, Configuration())
    with pytest.raises(MembershipError, match="n4 supports protocol 1, but the cluster uses"):
        check_joiner_protocol(identity, Configuration(protocol_version=2))


def test_unsupported_cluster_protocol_gives_a_one_line_message() -> None:
    assert unsupported_protocol_message(Configuration(protocol_version=NEWEST_PROTOCOL)) is None
    message = unsupported_protocol_message(Configuration(protocol_version=NEWEST_PROTOCOL + 1))
    assert message is not None
    assert f"uses protocol {NEWEST_PROTOCOL + 1}" in message
    assert "\n" not in message
