"""Adds members, first as learners that are promoted once they have caught up.

The leader first verifies the new address, so a wrong one does no harm. It then adds a learner,
which leaves the quorum unchanged. The pending promotion is stored in the configuration
(``Member.promote``), so a new leader continues where the old one stopped.

A wiped node
============

A node with a member's id but another incarnation lacks that member's votes and log. It could vote
twice in a term or lose acknowledged entries, so it is rejected unless it asks to replace the member
(``--replace``, or ``--replace-lost``). One configuration change then turns
the old voter into a learner with the new incarnation. The voter sets differ by one, so all old and
new majorities overlap (thesis §4.1), and the new node votes only after catching up. From then on
the transport drops messages from the old incarnation. The old node must be unreachable, and the
other voters must form a quorum without it.

With a witness, every change of voters is joint. The old voter is still an outgoing voter then, and
the empty disk must not vote in its name. So one change removes it, and a second adds the learner.

A removed node
==============

A removed node may rejoin automatically only while ``Configuration.vacancies`` lists it. If it has a
log, it knows that it was a member, and sets ``JoinRequest.rejoin``. The leader checks the vacancy
in the step that proposes the learner, so an operator's removal always wins. The node has kept its
term, vote and log, so to Raft it is a member that lags.

A removed node without a log keeps sending ordinary join requests. Every node that saw the removal
therefore rejects that incarnation until an operator adds it.

Starting a node with ``--rejoin`` counts as one ``member add``: the node sends an operator's
request, which has no incarnation and needs no vacancy. It stops once it has been a member, so a
node that is removed while it runs stays removed.

On a cluster with TLS, a node with a certificate of its own can undo an operator's removal in none
of these ways (:mod:`anchor.node.membership.removed_nodes`).

A node whose log lacks the cluster's last ``recover`` is not a member that lags: it may have
committed entries that the cluster has given up. No request adds it, because they would be erased.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.node.membership.coordinator import call_leader, try_identify
from anchor.node.membership.protocol_version import check_joiner_protocol
from anchor.node.membership.removal_check import parse_report
from anchor.node.membership.remove import without_member
from anchor.raft import Member
from anchor.replica.errors import INCARNATION_CONFLICT, UNREACHABLE, WRONG_NODE, MembershipError
from anchor.transport import ClientPort, Identification, JoinRequest, JoinResponse, TransportError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.membership.auto_replace import AutoReplaceCheck
    from anchor.node.membership.coordinator import ChangeCoordinator
    from anchor.node.membership.invitation import Inviter
    from anchor.node.membership.remove import MemberRemover
    from anchor.raft import Configuration

IDENTIFY_TIMEOUT_SECONDS = 2.0
_ADDRESS_HINT = "check the new node's --host and --advertise"


class MemberAdder:
    """Adds members."""

    def __init__(
        self,
        coordinator: ChangeCoordinator,
        remover: MemberRemover,
        replace_check: AutoReplaceCheck,
        cluster_id: Callable[[], str],
        inviter: Inviter,
    ) -> None:
        self._coordinator = coordinator
        self._raft = coordinator.raft
        self._transport = coordinator.transport
        self.inviter = inviter
        self._remover = remover
        self._replace_check = replace_check
        self._cluster_id = cluster_id
        self._removed: set[int] = set()  # incarnations

    def configuration_changed(self, before: Configuration, after: Configuration) -> None:
        """Record the incarnations of removed members."""
        self._removed |= {member.incarnation for member in before.members.values()} - {0}
        self._removed -= {member.incarnation for member in after.members.values()}

    def add(self, request: JoinRequest, deadline: float) -> Member:
        """Add the node as a learner, through the leader. Does not wait for its promotion."""
        return self._coordinator.through_leader(
            lambda: self._add_as_leader(request, deadline),
            lambda leader, seconds: self._forward_to_leader(leader, request, seconds),
            deadline,
            forwarded=request.forwarded,
        )

    def wait_for_role(self, request: JoinRequest, deadline: float) -> None:
        """Wait until the member has its requested role: permanent learner or voter."""
        member_id = request.member_id
        while True:
            configuration = self._raft.committed_configuration
            member = configuration.members.get(member_id)
            if member is not None and not member.promote and not configuration.is_joint:
                break
            self._coordinator.pause(deadline, f"{member_id} was added, but has not caught up yet")
        if request.voter and member_id in configuration.learners:
            raise MembershipError(
                f"{member_id} is already a learner: promote it with "
                f"POST /members/{member_id}/promote"
            )
        if not request.voter and member_id in configuration.voters:
            raise MembershipError(f"{member_id} is already a voter")

    def _forward_to_leader(self, leader: Member, request: JoinRequest, seconds: float) -> Member:
        forwarded_request = replace(request, forwarded=True)
        response = call_leader(
            leader, lambda: self._transport.join(leader.address, forwarded_request, seconds)
        )
        promoted = isinstance(response, JoinResponse) and response.promoted
        return Member(request.member_id, request.address, promote=not promoted)

    def _add_as_leader(self, request: JoinRequest, deadline: float) -> Member:
        member = self._existing_member(request, self._raft.configuration)
        identity: Identification | None = None
        if member is None:
            # Only new members are blocked. An existing one may need the response to participate.
            self._coordinator.check_not_busy()
            identity = self.verify_new_node(request)
            self._check_old_is_gone(request, deadline)
            if not request.incarnation:  # The request is an operator's.
                self.inviter.invite(request.address, identity, deadline)
            member = Member(
                request.member_id,
                request.address,
                request.http_address or identity.http_address,
                identity.incarnation,
                promote=request.voter,
            )
        elif not request.incarnation:
            self._check_existing(member, deadline)
        joining, verified = member, identity

        def with_learner(configuration: Configuration) -> Configuration:
            if verified is not None:
                check_joiner_protocol(verified, configuration)
                self._remover.removed_nodes.check_join(request, verified)
            # Check again, because the configuration may have changed meanwhile.
            if self._existing_member(request, configuration) is not None:
                return configuration
            if joining.id in configuration.members:
                self._remover.check(joining.id, configuration)
                if configuration.witness is not None and configuration.has_vote(joining.id):
                    return without_member(configuration, joining.id)
            return replace(
                configuration,
                members={**configuration.members, joining.id: joining},
                voters=configuration.voters - {joining.id},
                learners=configuration.learners | {joining.id},
            )

        def is_added(committed: Configuration) -> bool:
            known = committed.members.get(joining.id)
            return known is not None and known.incarnation == joining.incarnation

        self._coordinator.commit_change(with_learner, is_added, deadline)
        return self._raft.committed_configuration.members.get(joining.id, joining)

    def _existing_member(self, request: JoinRequest, configuration: Configuration) -> Member | None:
        """Return the member that the request refers to, or None if the node is new.

        Raises MembershipError if the id or address is taken, or if the node was removed.
        """
        members = configuration.members
        for other in members.values():
            if other.address == request.address and other.id != request.member_id:
                raise MembershipError(f"{request.address} is the address of {other.id}")
        known = members.get(request.member_id)
        if known is None:
            if self._stays_removed(request, configuration):
                raise MembershipError(
                    f"{request.member_id} was removed from the cluster: to add it back, run "
                    f"`member add {request.member_id} {request.address}`"
                )
            return None
        if request.incarnation and known.incarnation not in {0, request.incarnation}:
            if request.replace or request.replace_lost:
                return None  # the new node replaces it
            raise wiped_member_error(known)
        if known.address != request.address:
            raise MembershipError(f"{known.id} is already a member, at {known.address}")
        return known

    def _stays_removed(self, request: JoinRequest, configuration: Configuration) -> bool:
        if request.rejoin:
            return request.member_id not in configuration.vacancies
        return request.incarnation in self._removed

    def identify(self, address: str) -> Identification:
        """Ask the node at an address who it is. Raises MembershipError if none responds."""
        try:
            return self._transport.identify(address, IDENTIFY_TIMEOUT_SECONDS)
        except ClientPort as error:
            raise MembershipError(str(error), UNREACHABLE) from None
        except TransportError as error:
            message = f"no node responds at {address}: {error}; {_ADDRESS_HINT}, and the firewall"
            raise MembershipError(message, UNREACHABLE) from None

    def verify_node(self, request: JoinRequest) -> Identification:
        """Identify the node at the request's address. Raises MembershipError unless it matches.

        A wrong address must never become part of a quorum. For an operator's request, the
        invitation decides about a node of another cluster.
        """
        identity = self.identify(request.address)
        if identity.member_id != request.member_id:
            raise MembershipError(
                f"the node at {request.address} is {identity.member_id}, not {request.member_id}; "
                f"{_ADDRESS_HINT}",
                WRONG_NODE,
            )
        if request.incarnation and identity.cluster_id not in {"", self._cluster_id()}:
            raise MembershipError(
                f"the node at {request.address} is in another cluster, {identity.cluster_id}"
            )
        check_joiner_protocol(identity, self._raft.configuration)
        if request.incarnation and identity.incarnation != request.incarnation:
            raise MembershipError(
                f"the node at {request.address} did not send this request", WRONG_NODE
            )
        return identity

    def verify_new_node(self, request: JoinRequest) -> Identification:
        """Like ``verify_node``, and reject this cluster's data from before its last recovery."""
        identity = self.verify_node(request)
        recovery_id = self._raft.configuration.recovery_id
        report = parse_report(identity, self._cluster_id())
        if recovery_id and report and report.configuration.recovery_id != recovery_id:
            raise MembershipError(
                f"the cluster was recovered without {identity.member_id}, which may have "
                "acknowledged writes that no member has, and joining would erase them. Keep its "
                "directory, and start it with a new --dir; 'help reference-backups' shows how to "
                "read the old one"
            )
        return identity

    def _check_existing(self, member: Member, deadline: float) -> None:
        """Reject an operator's add request if the member now runs on another data directory.

        A learner is invited, because a stored configuration may list one that was never invited.
        """
        if member.id == self._raft.id or self._transport.connected(member.id):
            return
        # A member that is down remains a member.
        peer = try_identify(self._transport.identify, member.address, IDENTIFY_TIMEOUT_SECONDS)
        if peer is None or peer.member_id != member.id:
            return
        if member.incarnation not in {0, peer.incarnation}:
            raise wiped_member_error(member)
        if not self._raft.configuration.has_vote(member.id):
            self.inviter.invite(member.address, peer, deadline)

    def _check_old_is_gone(self, request: JoinRequest, deadline: float) -> None:
        """Reject a replacement while the old member is still running or still needed."""
        old = self._raft.configuration.members.get(request.member_id)
        if old is None:
            return
        if old.address != request.address:  # otherwise the new node has just responded there
            self._check_stopped(old)
        if not request.replace:
            self._replace_check.check(old.id, deadline)

    def _check_stopped(self, old: Member) -> None:
        peer = try_identify(self._transport.identify, old.address, IDENTIFY_TIMEOUT_SECONDS)
        if peer and (peer.member_id, peer.incarnation) == (old.id, old.incarnation):
            raise MembershipError(
                f"{old.id} is still running at {old.address}: stop it before replacing it",
                INCARNATION_CONFLICT,
            )


def wiped_member_error(member: Member) -> MembershipError:
    """Return the error for a node that has a member's id but another data directory."""
    return MembershipError(
        f"{member.id} is already a member, at {member.address}, with another data directory: a "
        "wiped voter could vote twice. If that directory is lost, start the new node with "
        "--replace",
        INCARNATION_CONFLICT,
    )
