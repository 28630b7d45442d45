"""A member whose digest differs from the majority's stops, and no other does."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.node.membership.corruption_check import CorruptionCheck, majority_digest
from anchor.raft import AckedState
from anchor.raft.peer_acks import PeerAcks
from anchor.transport import CompareDigest, TransportError

if TYPE_CHECKING:
    from collections.abc import Sequence

A, B, C = b"a" * 16, b"b" * 16, b"c" * 16


class FakeMachine:
    """A state machine with the same digest at every applied index."""

    def __init__(self, digest: bytes) -> None:
        self.applied_index = 5
        self.digest = digest

    def digest_at(self, index: int) -> bytes | None:
        return self.digest if index <= self.applied_index else None


class FakeRaft:
    """A minimal Raft core. As leader it reports one disk that holds each entry."""

    def __init__(self, member_id: str, leader_id: str) -> None:
        self.id, self.leader_id = member_id, leader_id
        self.peer_acks = PeerAcks()

    def incarnations_with(self, index: int) -> list[int]:
        return [index + 100]


class Network:
    """Calls the other members directly, unless they are cut off."""

    def __init__(self) -> None:
        self.members: dict[str, CorruptionCheck] = {}
        self.cut: set[str] = set()

    def connected(self, member_id: str) -> bool:
        return member_id not in self.cut

    def compare_digest(
        self,
        member_id: str,
        index: int,
        majority: bytes,
        held_by: Sequence[int],
        timeout_seconds: float,
    ) -> bytes | None:
        """Call the member. The leader's incarnation is 1."""
        if timeout_seconds <= 0:
            raise TransportError("no time")
        leader_id = next(iter(self.members))
        return self.members[member_id].on_request(
            CompareDigest(leader_id, index, majority, (1, *held_by))
        )


def dead_after_comparing(digests: dict[str, bytes], cut: set[str] | None = None) -> set[str]:
    """Let the first member compare twice; return the members that stopped."""
    network = Network()
    network.cut = cut or set()
    dead: set[str] = set()
    leader_id = next(iter(digests))

    def killer(member_id: str) -> object:
        return lambda _message: dead.add(member_id)

    for member_id, digest in digests.items():
        network.members[member_id] = CorruptionCheck(
            FakeRaft(member_id, leader_id),  # type: ignore[arg-type]  # a sufficient fake
            FakeMachine(digest),  # type: ignore[arg-type]  # a sufficient fake
            network,  # type: ignore[arg-type]  # a sufficient fake
            killer(member_id),  # type: ignore[arg-type]  # a lambda's return value is dropped
        )
    for _ in range(2):
        network.members[leader_id].compare(frozenset(digests))
    return dead


@pytest.mark.parametrize(
    ("digests", "dead"),
    [
        ({"n1": A, "n2": A, "n3": A}, set()),
        ({"n1": A, "n2": A, "n3": B}, {"n3"}),
        ({"n1": B, "n2": A, "n3": A}, {"n1"}),
        ({"n1": A, "n2": B, "n3": C}, {"n1", "n2", "n3"}),
        ({"n1": A, "n2": B}, {"n1", "n2"}),
        ({"n1": A}, set()),
    ],
    ids=["all agree", "one follower", "the leader", "no majority", "one against one", "alone"],
)
def test_members_that_differ_from_the_majority_stop(
    digests: dict[str, bytes], dead: set[str]
) -> None:
    """Without a majority, all stop."""
    assert dead_after_comparing(digests) == dead


def test_follower_records_which_disks_hold_the_compared_entry() -> None:
    """That includes the leader's disk, whose rollback no one else could detect."""
    network, raft = Network(), FakeRaft("n2", "n1")
    for member in (FakeRaft("n1", "n1"), raft):
        network.members[member.id] = CorruptionCheck(member, FakeMachine(A), network, print)  # type: ignore[arg-type]
    for _ in range(2):
        network.members["n1"].compare(frozenset(network.members))
    assert raft.peer_acks.get(1) == raft.peer_acks.get(105) == AckedState(committed_index=5)


def test_unreachable_member_is_not_stopped() -> None:
    assert dead_after_comparing({"n1": A, "n2": A, "n3": B}, cut={"n3"}) == set()


def test_tie_is_not_decided_while_a_voter_is_missing() -> None:
    assert dead_after_comparing({"n1": A, "n2": B, "n3": A}, cut={"n3"}) == set()


def test_majority_digest_from_a_non_leader_is_ignored() -> None:
    dead: list[str] = []
    digests = CorruptionCheck(
        FakeRaft("n1", "n2"),  # type: ignore[arg-type]  # a sufficient fake
        FakeMachine(A),  # type: ignore[arg-type]  # a sufficient fake
        Network(),  # type: ignore[arg-type]  # a sufficient fake
        dead.append,
    )
    assert digests.on_request(CompareDigest("n3", 5, B)) == A
    assert dead == []
    digests.on_request(CompareDigest("n2", 5, B))
    assert len(dead) == 1


def test_majority_is_counted_among_all_voters() -> None:
    assert majority_digest({"n1": A, "n2": B}, voters=3) is None
    assert majority_digest({"n1": A, "n2": A}, voters=3) == A
    assert majority_digest({"n1": A, "n2": A}, voters=4) is None
