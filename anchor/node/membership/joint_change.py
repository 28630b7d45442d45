"""Replaces the member list in one change, by joint consensus (thesis §4.3).

Each step begins after the previous one is committed. A repeated request skips the steps that are
already done.

1. The leader verifies each new node's address, so a wrong one does no harm.
2. A majority of the resulting voters must be reachable, unless the change is forced.
3. The new nodes are invited, added as learners, and catch up. The voters are unchanged so far.
4. A leader that will lose its vote transfers leadership to a voter that remains, if there is one.
   The new leader continues from here.
5. One change sets the target configuration: directly if at most one voter differs and there is no
   witness, otherwise through a joint configuration. This step is atomic, even across crashes.

If the request times out or loses its leader, the added nodes remain learners. The operator can
repeat the request or remove them.
"""

from __future__ import annotations

import time
from dataclasses import replace
from typing import TYPE_CHECKING

import gevent

from anchor.node.membership.promotion import is_ready_to_vote
from anchor.node.membership.protocol_version import check_joiner_protocol
from anchor.raft import Member, NotLeader, Role
from anchor.replica.errors import CHANGE_IN_PROGRESS, MembershipError
from anchor.transport import Identification, JoinRequest

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.node.membership.add import MemberAdder
    from anchor.node.membership.coordinator import ChangeCoordinator
    from anchor.node.membership.leader_transfer import LeaderTransfer
    from anchor.node.membership.remove import MemberRemover
    from anchor.raft import Configuration
    from anchor.transport import TargetMember


class JointChange:
    """Changes the membership to a given list."""

    def __init__(
        self,
        coordinator: ChangeCoordinator,
        adder: MemberAdder,
        remover: MemberRemover,
        leader_transfer: LeaderTransfer,
    ) -> None:
        self._coordinator = coordinator
        self._raft = coordinator.raft
        self._adder = adder
        self._remover = remover
        self._leader_transfer = leader_transfer

    def replace_as_leader(
        self, targets: Sequence[TargetMember], deadline: float, *, force: bool
    ) -> None:
        """Return once the targets are the committed members. Raises NotLeader or a NodeError."""
        raft = self._raft
        while raft.role is Role.LEADER and raft.log.term(raft.commit_index) < raft.term:
            # A new leader may not know yet that the last change is committed.
            self._coordinator.pause(deadline, "the leader has not committed anything yet")
        if matches_targets(raft.committed_configuration, targets) and matches_targets(
            raft.configuration, targets
        ):
            return
        if raft.configuration_index > raft.commit_index or raft.configuration.is_joint:
            raise MembershipError("another membership change is in progress", CHANGE_IN_PROGRESS)
        with self._coordinator.exclusively("a change of the whole configuration"):
            self._replace(targets, deadline, force=force)

    def _replace(self, targets: Sequence[TargetMember], deadline: float, *, force: bool) -> None:
        raft = self._raft
        voters = frozenset(target.id for target in targets if target.voter)
        identities = self._verify_new_nodes(targets, raft.configuration)

        def check(configuration: Configuration) -> None:
            if not force and voters != configuration.voters:
                self._remover.check_quorum(voters, "after the change", identities)

        if not force and voters != raft.configuration.voters:
            self._remover.probe_quorum(voters, "after the change", identities)
        new_members = [_new_member(t, identities[t.id]) for t in targets if t.id in identities]
        for member in new_members:
            self._adder.inviter.invite(member.address, identities[member.id], deadline)
        self._add_learners(new_members, identities, deadline)
        self._await_caught_up(voters - raft.configuration.voters, deadline)
        if raft.id not in voters:
            grace = max(0.1, (deadline - time.monotonic()) / 2)
            self._leader_transfer.transfer_to_best(grace, among=voters & raft.configuration.voters)
            if raft.role is not Role.LEADER:
                raise NotLeader(raft.leader_id)
            self._leader_transfer.check_successor(voters)

        def to_target(configuration: Configuration) -> Configuration:
            removed = [target.id for target in targets if target.id not in configuration.members]
            if removed:
                raise MembershipError(f"{removed[0]} was removed meanwhile", CHANGE_IN_PROGRESS)
            check(configuration)
            return target_configuration(configuration, targets)

        with self._remover.removed_nodes.barring(dropped_by(targets, raft.configuration)):
            self._coordinator.commit_change(
                to_target, lambda done: matches_targets(done, targets), deadline
            )

    def _verify_new_nodes(
        self, targets: Sequence[TargetMember], configuration: Configuration
    ) -> Mapping[str, Identification]:
        """Verify the targets that are not members yet; return their identities by id."""
        staying = {target.id for target in targets}
        new_members = []
        for target in targets:
            known = configuration.members.get(target.id)
            if known is None:
                new_members.append(target)
            elif known.address != target.address:
                raise MembershipError(
                    f"{known.id} is a member at {known.address}, not at {target.address}: give the "
                    "new node another id"
                )
            for other in configuration.members.values():
                if other.address == target.address and other.id in staying - {target.id}:
                    raise MembershipError(f"{target.address} is the address of {other.id}")
        calls = [gevent.spawn(self._verify_one, target) for target in new_members]
        gevent.joinall(calls)
        identities: dict[str, Identification] = {}
        for each, call in zip(new_members, calls, strict=True):
            result = call.get()
            if isinstance(result, MembershipError):
                raise result
            identities[each.id] = result
        return identities

    def _verify_one(self, target: TargetMember) -> Identification | MembershipError:
        try:
            return self._adder.verify_new_node(JoinRequest(target.id, target.address, ""))
        except MembershipError as error:
            return error  # raised by the waiting greenlet; gevent would log it here

    def _add_learners(
        self,
        new_members: Sequence[Member],
        identities: Mapping[str, Identification],
        deadline: float,
    ) -> None:
        ids = {member.id for member in new_members}

        def with_learners(configuration: Configuration) -> Configuration:
            for member_id in ids:
                check_joiner_protocol(identities[member_id], configuration)
            added = {m.id: m for m in new_members if m.id not in configuration.members}
            return replace(
                configuration,
                members={**configuration.members, **added},
                learners=configuration.learners | added.keys(),
            )

        self._coordinator.commit_change(
            with_learners, lambda done: ids <= done.members.keys(), deadline
        )

    def _await_caught_up(self, joining: frozenset[str], deadline: float) -> None:
        raft = self._raft
        while True:
            if raft.role is not Role.LEADER:
                raise NotLeader(raft.leader_id)
            behind = sorted(i for i in joining if not is_ready_to_vote(raft, i))
            if not behind:
                return
            self._coordinator.pause(
                deadline, f"added, but not caught up yet: {', '.join(behind)}; repeat the request"
            )


def _new_member(target: TargetMember, identity: Identification) -> Member:
    return Member(
        target.id,
        target.address,
        target.http_address or identity.http_address,
        identity.incarnation,
    )


def dropped_by(targets: Sequence[TargetMember], configuration: Configuration) -> set[str]:
    """Return the IDs of the members and vacancies that are not among the targets."""
    return {*configuration.members, *configuration.vacancies} - {target.id for target in targets}


def target_configuration(
    configuration: Configuration, targets: Sequence[TargetMember]
) -> Configuration:
    """Return the configuration with these members and roles, and without vacancies.

    The targets must be members already.
    """
    known = configuration.members
    members = {
        target.id: replace(
            known[target.id],
            http_address=target.http_address or known[target.id].http_address,
            promote=False,
        )
        for target in targets
    }
    voters = frozenset(target.id for target in targets if target.voter)
    return replace(
        configuration,
        members=members,
        voters=voters,
        voters_outgoing=frozenset(),
        learners=frozenset(members) - voters,
        vacancies=(),
    )


def matches_targets(configuration: Configuration, targets: Sequence[TargetMember]) -> bool:
    """Return whether the configuration has exactly these members, addresses and roles."""
    if configuration.is_joint or configuration.members.keys() != {target.id for target in targets}:
        return False
    if any(configuration.members[target.id].address != target.address for target in targets):
        return False
    return (
        not configuration.vacancies
        and target_configuration(configuration, targets) == configuration
    )
