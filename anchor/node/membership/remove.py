"""Removes members.

A majority of the remaining voters must be reachable. A witness does not count, so a removal never
makes a cluster degraded.
"""

from __future__ import annotations

import time
from contextlib import nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.node.membership.coordinator import call_leader, probe_members
from anchor.raft import Configuration, Role
from anchor.replica.errors import LAST_VOTER, QUORUM_WOULD_BE_LOST, MembershipError
from anchor.transport import RemoveRequest

if TYPE_CHECKING:
    from collections.abc import Collection

    from anchor.node.membership.coordinator import ChangeCoordinator
    from anchor.node.membership.leader_transfer import LeaderTransfer
    from anchor.node.membership.removed_nodes import RemovedNodes
    from anchor.raft import Member


def without_member(configuration: Configuration, member_id: str) -> Configuration:
    """Return the configuration without this voter or learner."""
    return replace(
        configuration,
        members={i: m for i, m in configuration.members.items() if i != member_id},
        voters=configuration.voters - {member_id},
        learners=configuration.learners - {member_id},
    )


class MemberRemover:
    """Removes a member if the remaining voters keep a quorum."""

    def __init__(
        self,
        coordinator: ChangeCoordinator,
        leader_transfer: LeaderTransfer,
        removed_nodes: RemovedNodes,
    ) -> None:
        self.removed_nodes = removed_nodes
        self._coordinator = coordinator
        self._raft = coordinator.raft
        self._leader_transfer = leader_transfer

    def remove(
        self,
        member_id: str,
        deadline: float,
        *,
        forwarded: bool,
        is_dead: bool = False,
        leave_vacancy: bool = False,
    ) -> None:
        """Return once the removal is committed. Raises a NodeError.

        A member that the leader removes because it ``is_dead`` is not barred from returning.
        With ``leave_vacancy``, a leader records that the voter needs a replacement. A later removal
        of the same ID without it deletes that record.
        """
        self._coordinator.through_leader(
            lambda: self._remove_as_leader(
                member_id, deadline, is_dead=is_dead, leave_vacancy=leave_vacancy
            ),
            lambda leader, seconds: self._forward_to_leader(leader, member_id, seconds),
            deadline,
            forwarded=forwarded,
        )

    def _forward_to_leader(self, leader: Member, member_id: str, seconds: float) -> None:
        request = RemoveRequest(member_id, forwarded=True)
        transport = self._coordinator.transport
        call_leader(leader, lambda: transport.remove(leader.address, request, seconds))

    def _remove_as_leader(
        self, member_id: str, deadline: float, *, is_dead: bool, leave_vacancy: bool
    ) -> None:
        self._coordinator.check_not_busy()
        configuration = self._raft.configuration
        self.check(member_id, configuration)
        if member_id in configuration.voters:
            self.probe_quorum(configuration.voters - {member_id}, f"without {member_id}")
        if member_id == self._raft.id:
            # A remaining voter should lead the removal, so that no election follows it.
            self._leader_transfer.transfer_to_best(max(0.1, (deadline - time.monotonic()) / 2))
            if self._raft.role is Role.LEADER:
                self._leader_transfer.check_successor(configuration.voters - {member_id})

        def without(configuration: Configuration) -> Configuration:
            self._coordinator.check_not_busy()
            self.check(member_id, configuration)
            vacancies = configuration.vacancies
            if not leave_vacancy:
                vacancies = tuple(i for i in vacancies if i != member_id)
            elif member_id in configuration.voters:
                vacancies += (member_id,)
            return replace(without_member(configuration, member_id), vacancies=vacancies)

        def is_done(committed: Configuration) -> bool:
            must_clear_vacancy = not leave_vacancy and member_id in committed.vacancies
            return member_id not in committed.members and not must_clear_vacancy

        with nullcontext() if is_dead else self.removed_nodes.barring([member_id]):
            self._coordinator.commit_change(without, is_done, deadline)

    def check(self, member_id: str, configuration: Configuration) -> None:
        """Raise MembershipError if removing this voter would lose the quorum."""
        if member_id not in configuration.voters:
            return
        remaining = configuration.voters - {member_id}
        if not remaining:
            raise MembershipError(f"cannot remove {member_id}: it is the last voter", LAST_VOTER)
        self.check_quorum(remaining, f"without {member_id}")

    def check_quorum(
        self, voters: Collection[str], context: str, known_up: Collection[str] = ()
    ) -> None:
        """Raise MembershipError unless a majority is connected or in ``known_up``."""
        alive = [
            voter
            for voter in voters
            if voter == self._raft.id
            or voter in known_up
            or self._coordinator.transport.connected(voter)
        ]
        self._require_majority(alive, voters, context)

    def probe_quorum(
        self, voters: Collection[str], context: str, known_up: Collection[str] = ()
    ) -> None:
        """Raise MembershipError unless a majority responds to a probe now.

        A member that has just failed still counts as connected, and a change made in that moment
        could lose the quorum.
        """
        members = self._raft.configuration.members
        to_probe = [
            members[i] for i in sorted(set(voters) & members.keys() - {self._raft.id, *known_up})
        ]
        reachable = {
            self._raft.id,
            *known_up,
            *probe_members(self._coordinator.transport, to_probe),
        }
        self._require_majority([voter for voter in voters if voter in reachable], voters, context)

    @staticmethod
    def _require_majority(alive: Collection[str], voters: Collection[str], context: str) -> None:
        if len(alive) <= len(voters) // 2:
            raise MembershipError(
                f"{context} there {'is' if len(voters) == 1 else 'are'} "
                f"{counted(len(voters), 'voter')}, and only "
                f"{counted(len(alive), 'of them is', 'of them are')} "
                "reachable: the quorum would be lost",
                QUORUM_WOULD_BE_LOST,
            )
