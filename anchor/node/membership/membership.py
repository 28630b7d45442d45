"""The entry point for membership requests from operators (the API) and from peers."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import gevent

from anchor.node.bootstrap.initial_voters import Bootstrap
from anchor.node.bootstrap.join import Joiner
from anchor.node.bootstrap.removal_check import Departure
from anchor.node.bootstrap.single_node import Alone
from anchor.node.bootstrap.stale_directory import say_who_denies
from anchor.node.membership.add import Admission
from anchor.node.membership.addresses import Addresses
from anchor.node.membership.auto_replace import LostDisk
from anchor.node.membership.coordinator import Changes, answer_of
from anchor.node.membership.corruption_check import Digests
from anchor.node.membership.dead_members import DeadMembers
from anchor.node.membership.joint_change import Replacement
from anchor.node.membership.leader_transfer import LOOK_SECONDS, Leadership
from anchor.node.membership.protocol_version import Protocols
from anchor.node.membership.remove import Removal
from anchor.node.membership.views import leader_of, members_of
from anchor.raft import Configuration, Member, Role
from anchor.replica.errors import NOT_A_MEMBER, MembershipError, NodeError, NoLeader, Removed
from anchor.settings import OLDEST_PROTOCOL, VERSION
from anchor.system import aligned_timers
from anchor.transport import (
    Identification,
    JoinRequest,
    JoinResponse,
    OrderRequest,
    OrderResponse,
    RemoveRequest,
    RemoveResponse,
    admin_requests,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.node.dependencies import Parts
    from anchor.node.node import Node
    from anchor.transport import TargetMember

STEWARD_SECONDS = 0.2
DIGEST_SECONDS = 1.0
PASSED_ON_SHARE = 0.9  # of the forwarding node's timeout, so that the error still reaches it
DEPARTED_SECONDS = 30.0  # how long the transport keeps sending to a removed member


class Membership:
    """Serves membership queries, and delegates each kind of change to its component."""

    def __init__(self, node: Node, parts: Parts) -> None:
        self._node = node
        self._raft = parts.raft
        self._transport = parts.transport
        self._directory = parts.directory
        self._events = parts.events
        self.itself = parts.itself
        self.digests = Digests(parts.raft, parts.machine, parts.transport, node.die)
        self._protocols = Protocols(
            parts.raft, parts.transport, parts.events, parts.stays_at_protocol
        )
        self.joiner = Joiner(parts)
        self.bootstrap = Bootstrap(parts, self.joiner)
        self.alone = Alone(parts)
        self.departure = Departure(
            parts.raft,
            parts.transport,
            parts.itself,
            lambda: self.cluster_id,
            parts.election_timeout_seconds,
            parts.events,
            parts.peers,
        )
        self._election_timeout_seconds = parts.election_timeout_seconds
        self._changes = Changes(node, parts)
        self.leadership = Leadership(self._changes, parts.election_timeout_seconds)
        changes = self._changes
        self._removal = Removal(changes, self.leadership)
        lost_disk = LostDisk(changes, parts.election_timeout_seconds)
        self._admission = Admission(changes, self._removal, lost_disk, lambda: self.cluster_id)
        self.addresses = Addresses(parts, changes, self._admission, self._tell_transport, node.die)
        self.dead = DeadMembers(parts, self._removal, self.addresses.whereabouts.of)
        self._replacement = Replacement(changes, self._admission, self._removal, self.leadership)
        self._departing: dict[str, tuple[float, Member]] = {}  # by id: removal time, member
        self._configuration = Configuration()
        self._encoded: tuple[Configuration, bytes] = (self._configuration, b"")

    def belong(self) -> None:
        """Bootstrap or join a cluster if necessary, then keep checking for this node's removal."""
        if self.alone.may_found:
            self.alone.run()
        elif self.joiner.is_needed:
            self.joiner.run()
        self.departure.run()

    # ----------------------------------------------------------------- queries

    @property
    def cluster_id(self) -> str:
        """Empty until this node is in a cluster."""
        return self._directory.identity.cluster_id

    def identification(self, incarnation: int) -> Identification:
        """Build the ``Identify`` response, with what is recorded about the caller's incarnation."""
        raft = self._raft
        return Identification(
            self.itself.id,
            self.itself.incarnation,
            self.cluster_id,
            self.itself.address,
            self.itself.http_address,
            VERSION,
            OLDEST_PROTOCOL,
            self._protocols.newest,
            self._encoded_configuration(),
            raft.configuration_index,
            raft.configuration_index <= raft.commit_index,
            self.joiner.view,
            raft.remembered(incarnation),
            round(self._election_timeout_seconds * 1000),
            self._heard(),
        )

    def _heard(self) -> tuple[tuple[str, int], ...]:
        """Return the milliseconds since the last message from each member that has sent one."""
        unmet = {i: self._transport.unmet_seconds(i) for i in self._raft.configuration.members}
        return tuple((i, round(1000 * each)) for i, each in unmet.items() if each is not None)

    def _encoded_configuration(self) -> bytes:
        configuration = self._raft.configuration
        if configuration is not self._encoded[0]:
            self._encoded = (configuration, configuration.encode())
        return self._encoded[1]

    def members(self) -> dict[str, object]:
        """Return the body of ``GET /members``."""
        return members_of(self._changes, self.cluster_id)

    def leader(self) -> dict[str, object]:
        """Return the body of ``GET /leader``. Raises NoLeader."""
        return leader_of(self._raft)

    def configuration_changed(self, configuration: Configuration) -> None:
        before, self._configuration = self._configuration, configuration
        self.bootstrap.configuration_changed()
        self._admission.configuration_changed(before, configuration)
        self.dead.configuration_changed()
        gone = {i: m for i, m in before.members.items() if i not in configuration.members}
        self._departing |= {i: (time.monotonic(), member) for i, member in gone.items()}
        self._tell_transport()
        self._protocols.configuration_changed(configuration)
        for member_id in sorted(configuration.members.keys() - before.members.keys()):
            if before.members:
                self._say(f"{member_id} is now a member")
        for member_id in sorted(configuration.members.keys() & before.members.keys()):
            address = configuration.members[member_id].address
            if before.members[member_id].address != address:
                self._say(f"{member_id} moved to {address}")
            if (
                before.members[member_id].incarnation
                != configuration.members[member_id].incarnation
            ):
                self._say(f"{member_id} has a new data directory")
        for member_id in sorted(gone):
            self._say(f"{member_id} is no longer a member")
        for member_id in sorted(configuration.voters - before.voters):
            if before.members:
                self._say(f"{member_id} is now a voter")
        for member_id in sorted(before.voters & configuration.learners):
            self._say(f"{member_id} is now a learner")

    def _say(self, what: str) -> None:
        voters = sorted(self._configuration.voters)
        self._events.say("membership", what, voters=voters)

    def _tell_transport(self) -> None:
        """Set the transport's peers.

        Removed members stay for a while, to learn of their removal.
        """
        now = time.monotonic()
        members = self._configuration.members
        self._departing = {
            i: (left, member)
            for i, (left, member) in self._departing.items()
            if i not in members and now - left < DEPARTED_SECONDS
        }
        departing = [member for _, member in self._departing.values()]
        where = self.addresses.whereabouts.of
        self._transport.set_members([*map(where, members.values()), *departing])

    # ----------------------------------------------------------------- operator requests

    def admit(
        self,
        member_id: str,
        address: str,
        http_address: str,
        *,
        voter: bool,
        timeout_seconds: float,
    ) -> None:
        """Add a node and wait until it has the requested role. Raises a NodeError."""
        deadline = time.monotonic() + timeout_seconds
        request = JoinRequest(member_id, address, http_address, voter=voter)
        self._admission.admit(request, deadline)
        self._admission.await_part(request, deadline)

    def expel(self, member_id: str, timeout_seconds: float) -> None:
        """Remove a member and wait until that is committed. Raises a NodeError."""
        try:
            self._removal.remove(member_id, time.monotonic() + timeout_seconds, forwarded=False)
        except Removed:
            if member_id != self._raft.id:
                raise

    def promote(self, member_id: str, timeout_seconds: float) -> None:
        """Promote a learner and wait until it is a voter. Raises a NodeError."""
        deadline = time.monotonic() + timeout_seconds
        self._order(admin_requests.Promote(member_id), deadline)
        while member_id not in self._raft.committed_configuration.voters:
            self._changes.pause(deadline, f"{member_id} has not caught up yet")

    def replace_members(
        self, targets: Sequence[TargetMember], *, force: bool, timeout_seconds: float
    ) -> None:
        """Replace the member list and wait until that is committed. Raises a NodeError."""
        order = admin_requests.Replace(tuple(targets), force=force)
        self._order(order, time.monotonic() + timeout_seconds)

    def transfer_leadership(self, member_id: str, timeout_seconds: float) -> None:
        """Transfer leadership to this voter, or to any if the id is empty, and wait for it."""
        before = self._raft.leader_id
        self._order(admin_requests.Transfer(member_id), time.monotonic() + timeout_seconds)
        # The old leader has responded, but this node may not know the new leader yet.
        until = time.monotonic() + self._election_timeout_seconds
        while time.monotonic() < until:
            leader_id = self._raft.leader_id
            if leader_id == member_id or (leader_id not in {None, before} and not member_id):
                return
            gevent.sleep(LOOK_SECONDS)

    def _order(
        self, order: admin_requests.Order, deadline: float, *, forwarded: bool = False
    ) -> None:
        request = OrderRequest(order, forwarded=True)
        self._changes.through_leader(
            lambda: self._obey(order, deadline),
            lambda leader, seconds: answer_of(
                leader, lambda: self._transport.order(leader.address, request, seconds)
            ),
            deadline,
            forwarded=forwarded,
        )

    def _obey(self, order: admin_requests.Order, deadline: float) -> None:
        """As leader, execute an admin request."""
        match order:
            case admin_requests.Promote(member_id):
                self._mark_for_promotion(member_id, deadline)
            case admin_requests.Transfer(member_id):
                self.leadership.transfer_as_leader(member_id, deadline)
            case admin_requests.Replace(targets, force):
                self._replacement.replace_as_leader(targets, deadline, force=force)

    def _mark_for_promotion(self, member_id: str, deadline: float) -> None:
        """Mark the learner in the configuration for promotion once it has caught up."""
        self._changes.check_free()

        def marked(configuration: Configuration) -> Configuration:
            member = configuration.members.get(member_id)
            if member is None:
                raise MembershipError(f"{member_id} is not a member", NOT_A_MEMBER)
            if member_id not in configuration.learners:
                return configuration
            members = {**configuration.members, member_id: replace(member, promote=True)}
            return replace(configuration, members=members)

        def is_done(committed: Configuration) -> bool:
            member = committed.members.get(member_id)
            return member_id in committed.voters or (member is not None and member.promote)

        self._changes.change(marked, is_done, deadline)

    # ----------------------------------------------------------------- peer requests

    def on_join(self, request: JoinRequest, timeout_seconds: float) -> JoinResponse:
        """Handle a join request, sent directly or forwarded by a follower."""
        deadline = time.monotonic() + PASSED_ON_SHARE * timeout_seconds
        try:
            if self._raft.leader_id is None and self._is_voter(request):
                # An initial voter may need only the cluster id, and the election may need its vote.
                with suppress(NoLeader):
                    self._see_whether_it_moved(request, deadline)
                return JoinResponse(cluster_id=self.cluster_id, leader_id=self._raft.id)
            self._see_whether_it_moved(request, deadline)
            member = self._admission.admit(request, deadline)
        except NodeError as error:
            return JoinResponse(error.code, str(error))
        return JoinResponse(
            cluster_id=self.cluster_id,
            leader_id=self._raft.leader_id or "",
            promoted=not member.promote,
        )

    def _is_voter(self, request: JoinRequest) -> bool:
        """Return whether the request comes directly from a voter of this node's cluster."""
        configuration = self._raft.configuration
        return (
            bool(self.cluster_id and request.incarnation)
            and not request.forwarded
            and request.member_id in configuration.voters
            and configuration.has_disk(request.member_id, request.incarnation)
        )

    def _see_whether_it_moved(self, request: JoinRequest, deadline: float) -> None:
        """Handle a join request from a new address by a member that has no log yet."""
        known = self._raft.configuration.members.get(request.member_id)
        if (
            known is not None
            and known.incarnation == request.incarnation
            and known.address != request.address
        ):
            move = admin_requests.Move(
                known.id, known.incarnation, request.address, request.http_address
            )
            self.addresses.told(move, deadline, forwarded=request.forwarded)

    def on_remove(self, request: RemoveRequest, timeout_seconds: float) -> RemoveResponse:
        """Handle a forwarded removal request."""
        deadline = time.monotonic() + PASSED_ON_SHARE * timeout_seconds
        try:
            self._removal.remove(request.member_id, deadline, forwarded=True)
        except NodeError as error:
            return RemoveResponse(error.code, str(error))
        return RemoveResponse()

    def on_order(self, request: OrderRequest, timeout_seconds: float) -> OrderResponse:
        """Handle a forwarded admin request or an address announcement."""
        deadline = time.monotonic() + PASSED_ON_SHARE * timeout_seconds
        try:
            if isinstance(request.order, admin_requests.Move):
                self.addresses.told(request.order, deadline, forwarded=request.forwarded)
            else:
                self._order(request.order, deadline, forwarded=True)
        except NodeError as error:
            return OrderResponse(error.code, str(error))
        return OrderResponse()

    # ----------------------------------------------------------------- periodic work

    def steward(self) -> None:
        """Run the periodic membership tasks forever.

        Every node checks for a conflict with another cluster. The leader also promotes learners,
        upgrades the protocol version and compares digests.
        """
        compared_at = time.monotonic()
        while True:
            gevent.sleep(aligned_timers.until(STEWARD_SECONDS))
            self.alone.look()
            replica = self._node.replica
            replica.writes.waits_for = replica.reads.waits_for = self.bootstrap.reason
            if self._departing:
                self._tell_transport()
            if self._raft.role is not Role.LEADER:
                continue
            say_who_denies(self._raft, self._events)
            if self.bootstrap.promote():
                self._node.wake()
            if self._protocols.agree():
                self._node.wake()
            if time.monotonic() - compared_at >= DIGEST_SECONDS:
                compared_at = time.monotonic()
                self.digests.compare(self._raft.configuration.voters)
