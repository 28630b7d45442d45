"""Adds members, first as learners that are promoted once they have caught up.

The leader first verifies the new address, so a wrong one does no harm. It then adds a learner,
which leaves the quorum unchanged. The pending promotion is stored in the configuration
(``Member.promote``), so a new leader continues where the old one stopped.

A wiped node
============

A node with a member's id but another incarnation lacks that member's votes and log. It could vote
twice in a term or lose acknowledged entries, so it is rejected unless it asks to replace the member
(``--replace``, or ``--replace-lost``; see ``auto_replace.py``). One configuration change then turns
the old voter into a learner with the new incarnation. The voter sets differ by one, so all old and
new majorities overlap (thesis §4.1), and the new node votes only after catching up. From then on
the transport drops messages from the old incarnation. The old node must be unreachable, and the
other voters must form a quorum without it.

A removed node
==============

A removed node must not rejoin automatically. If it has a log, the log shows that it was a member.
If it has none yet, it keeps sending join requests. Every node that saw the removal therefore
rejects that incarnation until an operator adds it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.node.membership.coordinator import answer_of
from anchor.node.membership.protocol_version import check_joiner
from anchor.raft import Member
from anchor.replica.errors import INCARNATION_CONFLICT, UNREACHABLE, WRONG_NODE, MembershipError
from anchor.transport import Identification, JoinRequest, JoinResponse, TransportError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.membership.auto_replace import LostDisk
    from anchor.node.membership.coordinator import Changes
    from anchor.node.membership.remove import Removal
    from anchor.raft import Configuration

DIAL_SECONDS = 2.0


class Admission:
    """Adds members."""

    def __init__(
        self,
        changes: Changes,
        removal: Removal,
        lost_disk: LostDisk,
        cluster_id: Callable[[], str],
    ) -> None:
        self._changes = changes
        self._raft = changes.raft
        self._transport = changes.transport
        self._removal = removal
        self._lost_disk = lost_disk
        self._cluster_id = cluster_id
        self._removed: set[int] = set()  # incarnations

    def configuration_changed(self, before: Configuration, after: Configuration) -> None:
        """Record the incarnations of removed members."""
        self._removed |= {member.incarnation for member in before.members.values()} - {0}
        self._removed -= {member.incarnation for member in after.members.values()}

    def admit(self, request: JoinRequest, deadline: float) -> Member:
        """Add the node as a learner, through the leader. Does not wait for its promotion."""
        return self._changes.through_leader(
            lambda: self._admit_as_leader(request, deadline),
            lambda leader, seconds: self._ask_leader(leader, request, seconds),
            deadline,
            forwarded=request.forwarded,
        )

    def await_part(self, request: JoinRequest, deadline: float) -> None:
        """Wait until the member has its requested role: permanent learner or voter."""
        member_id = request.member_id
        while True:
            configuration = self._raft.committed_configuration
            member = configuration.members.get(member_id)
            if member is not None and not member.promote:
                break
            self._changes.pause(deadline, f"{member_id} was added, but has not caught up yet")
        if request.voter and member_id in configuration.learners:
            raise MembershipError(
                f"{member_id} is already a learner: promote it with "
                f"POST /members/{member_id}/promote"
            )
        if not request.voter and member_id in configuration.voters:
            raise MembershipError(f"{member_id} is already a voter")

    def _ask_leader(self, leader: Member, request: JoinRequest, seconds: float) -> Member:
        passed_on = replace(request, forwarded=True)
        response = answer_of(
            leader, lambda: self._transport.join(leader.address, passed_on, seconds)
        )
        promoted = isinstance(response, JoinResponse) and response.promoted
        return Member(request.member_id, request.address, promote=not promoted)

    def _admit_as_leader(self, request: JoinRequest, deadline: float) -> Member:
        member = self._known_as(request, self._raft.configuration)
        found: Identification | None = None
        if member is None:
            # Only new members are blocked. An existing one may need the response to participate.
            self._changes.check_free()
            found = self.dial(request)
            self._check_old_is_gone(request, deadline)
            member = Member(
                request.member_id,
                request.address,
                request.http_address or found.http_address,
                found.incarnation,
                promote=request.voter,
            )
        elif not request.incarnation:
            self._check_not_wiped(member)
        joining, dialled = member, found

        def with_learner(configuration: Configuration) -> Configuration:
            if dialled is not None:
                check_joiner(dialled, configuration)
            # Check again, because the configuration may have changed meanwhile.
            if self._known_as(request, configuration) is not None:
                return configuration
            if joining.id in configuration.members:
                self._removal.check(joining.id, configuration)
            return replace(
                configuration,
                members={**configuration.members, joining.id: joining},
                voters=configuration.voters - {joining.id},
                learners=configuration.learners | {joining.id},
            )

        def is_in(committed: Configuration) -> bool:
            known = committed.members.get(joining.id)
            return known is not None and known.incarnation == joining.incarnation

        self._changes.change(with_learner, is_in, deadline)
        return self._raft.committed_configuration.members.get(joining.id, joining)

    def _known_as(self, request: JoinRequest, configuration: Configuration) -> Member | None:
        """Return the member that the request refers to, or None if the node is new.

        Raises MembershipError if the id or address is taken, or if the node was removed.
        """
        members = configuration.members
        for other in members.values():
            if other.address == request.address and other.id != request.member_id:
                raise MembershipError(f"{request.address} is the address of {other.id}")
        known = members.get(request.member_id)
        if known is None:
            if request.incarnation in self._removed:
                raise MembershipError(
                    f"{request.member_id} was removed from the cluster: to add it back, start "
                    "it with an empty --dir, or join it again"
                )
            return None
        if request.incarnation and known.incarnation not in {0, request.incarnation}:
            if request.replace or request.replace_lost:
                return None  # the new node replaces it
            raise wiped(known)
        if known.address != request.address:
            raise MembershipError(f"{known.id} is already a member, at {known.address}")
        return known

    def dial(self, request: JoinRequest) -> Identification:
        """Identify the node at the request's address. Raises MembershipError unless it matches.

        A wrong address must never become part of a quorum.
        """
        try:
            found = self._transport.identify(request.address, DIAL_SECONDS)
        except TransportError as error:
            raise MembershipError(
                f"no node responds at {request.address}: {error}", UNREACHABLE
            ) from None
        if found.member_id != request.member_id:
            raise MembershipError(
                f"the node at {request.address} is {found.member_id}, not {request.member_id}",
                WRONG_NODE,
            )
        if found.cluster_id not in {"", self._cluster_id()}:
            raise MembershipError(
                f"the node at {request.address} is in another cluster, {found.cluster_id}"
            )
        check_joiner(found, self._raft.configuration)
        if request.incarnation and found.incarnation != request.incarnation:
            raise MembershipError(
                f"the node at {request.address} did not send this request", WRONG_NODE
            )
        return found

    def _check_not_wiped(self, member: Member) -> None:
        """Reject an operator's add request if the member now runs on another data directory."""
        if member.id == self._raft.id or self._transport.connected(member.id):
            return
        try:
            found = self._transport.identify(member.address, DIAL_SECONDS)
        except TransportError:
            return  # a member that is down remains a member
        if found.member_id == member.id and member.incarnation not in {0, found.incarnation}:
            raise wiped(member)

    def _check_old_is_gone(self, request: JoinRequest, deadline: float) -> None:
        """Reject a replacement while the old member is still running or still needed."""
        old = self._raft.configuration.members.get(request.member_id)
        if old is None:
            return
        if old.address != request.address:  # otherwise the new node has just responded there
            self._check_silent(old)
        if not request.replace:
            self._lost_disk.check(old.id, deadline)

    def _check_silent(self, old: Member) -> None:
        try:
            found = self._transport.identify(old.address, DIAL_SECONDS)
        except TransportError:
            return
        if (found.member_id, found.incarnation) == (old.id, old.incarnation):
            raise MembershipError(
                f"{old.id} is still running at {old.address}: stop it before replacing it",
                INCARNATION_CONFLICT,
            )


def wiped(member: Member) -> MembershipError:
    """Return the error for a node that has a member's id but another data directory."""
    return MembershipError(
        f"{member.id} is already a member, at {member.address}, with another data directory: a "
        f"wiped voter could vote twice. If that directory is lost, remove {member.id}, or start "
        "the new node with --replace",
        INCARNATION_CONFLICT,
    )
