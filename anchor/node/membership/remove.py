"""Removes members. The leader transfers leadership before it removes itself."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.node.membership.coordinator import answer_of
from anchor.node.membership.probe import who_answers
from anchor.raft import Role
from anchor.replica.errors import LAST_VOTER, QUORUM_WOULD_BE_LOST, MembershipError
from anchor.transport import RemoveRequest

if TYPE_CHECKING:
    from collections.abc import Collection

    from anchor.node.membership.coordinator import Changes
    from anchor.node.membership.leader_transfer import Leadership
    from anchor.raft import Configuration, Member


class Removal:
    """Removes a member if the remaining voters keep a quorum."""

    def __init__(self, changes: Changes, leadership: Leadership) -> None:
        self._changes = changes
        self._raft = changes.raft
        self._leadership = leadership

    def remove(self, member_id: str, deadline: float, *, forwarded: bool) -> None:
        """Return once the removal is committed. Raises a NodeError."""
        self._changes.through_leader(
            lambda: self._remove_as_leader(member_id, deadline),
            lambda leader, seconds: self._ask_leader(leader, member_id, seconds),
            deadline,
            forwarded=forwarded,
        )

    def _ask_leader(self, leader: Member, member_id: str, seconds: float) -> None:
        request = RemoveRequest(member_id, forwarded=True)
        transport = self._changes.transport
        answer_of(leader, lambda: transport.remove(leader.address, request, seconds))

    def _remove_as_leader(self, member_id: str, deadline: float) -> None:
        self._changes.check_free()
        configuration = self._raft.configuration
        self.check(member_id, configuration)
        if member_id in configuration.voters:
            self.ask_for_quorum(configuration.voters - {member_id}, f"without {member_id}")
        if member_id == self._raft.id:
            # A remaining voter should lead the removal, so that no election follows it.
            self._leadership.hand_over(max(0.1, (deadline - time.monotonic()) / 2))
            if self._raft.role is Role.LEADER:
                self._leadership.check_successor(configuration.voters - {member_id})

        def without(configuration: Configuration) -> Configuration:
            self._changes.check_free()
            self.check(member_id, configuration)
            return replace(
                configuration,
                members={i: m for i, m in configuration.members.items() if i != member_id},
                voters=configuration.voters - {member_id},
                learners=configuration.learners - {member_id},
            )

        self._changes.change(
            without, lambda committed: member_id not in committed.members, deadline
        )

    def check(self, member_id: str, configuration: Configuration) -> None:
        """Raise MembershipError if removing this voter would lose the quorum."""
        if member_id not in configuration.voters:
            return
        remaining = configuration.voters - {member_id}
        if not remaining:
            raise MembershipError(f"cannot remove {member_id}: it is the last voter", LAST_VOTER)
        self.check_quorum(remaining, f"without {member_id}")

    def check_quorum(self, voters: Collection[str], when: str, here: Collection[str] = ()) -> None:
        """Raise MembershipError unless a majority is connected or in ``known_up``."""
        alive = [
            voter
            for voter in voters
            if voter == self._raft.id or voter in here or self._changes.transport.connected(voter)
        ]
        self._judge(alive, voters, when)

    def ask_for_quorum(
        self, voters: Collection[str], when: str, here: Collection[str] = ()
    ) -> None:
        """Raise MembershipError unless a majority responds to a probe now.

        A member that has just failed still counts as connected, and a change made in that moment
        could lose the quorum.
        """
        members = self._raft.configuration.members
        asked = [members[i] for i in sorted(set(voters) & members.keys() - {self._raft.id, *here})]
        there = {self._raft.id, *here, *who_answers(self._changes.transport, asked)}
        self._judge([voter for voter in voters if voter in there], voters, when)

    @staticmethod
    def _judge(alive: Collection[str], voters: Collection[str], when: str) -> None:
        if len(alive) <= len(voters) // 2:
            raise MembershipError(
                f"{when} there are {len(voters)} voters, and only {len(alive)} of them are "
                "reachable: the quorum would be lost",
                QUORUM_WOULD_BE_LOST,
            )
