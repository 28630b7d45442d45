"""Who a node is to the others, by its data directory: the product's own admission judges."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.node.bootstrap.single_node import Step, next_step
from anchor.raft import (
    AppendEntriesResponse,
    InstallSnapshotResponse,
    Member,
    RequestVoteResponse,
    TimeoutNow,
)
from anchor.settings import OLDEST_PROTOCOL
from anchor.transport.codec.header import Envelope
from anchor.transport.options import LocalMember
from anchor.transport.peer_auth import PeerAuthenticator, Rejection

if TYPE_CHECKING:
    from anchor.raft import Configuration, Message

CLUSTER_ID, OTHER_CLUSTER_ID = "simulated", "a mistake"
RESPONSES = (AppendEntriesResponse, RequestVoteResponse, InstallSnapshotResponse)


class Identity:
    """One node's, and what it knows of the others."""

    def __init__(self, node_id: str) -> None:
        self._id = node_id
        self.incarnation = 1000 * int(node_id[1:])  # no two disks have the same
        self.renew()

    def renew(self, cluster_id: str = CLUSTER_ID) -> None:
        """The data directory is made anew: this is somebody else from now on.

        Without a cluster's id it does not know yet that it belongs to this one.
        """
        self.incarnation += 1
        self.is_in_other_cluster = (
            False  # in a cluster of its own, whose terms and entries are none of ours
        )
        self._known: dict[str, Member] = {}  # members, and those who were: they still get answers
        local = LocalMember(self._id, self.incarnation, cluster_id)
        self._admission = PeerAuthenticator(local, clock=float)  # whose time nobody asks for

    def next_step(self, *, has_listened: bool) -> Step:
        """Ask the product what it does that knows nobody; it enters what it is a member of."""
        step = next_step(self._admission.claim, self.incarnation, has_listened=has_listened)
        if step is not Step.LISTEN:
            self._admission.set_cluster_id(CLUSTER_ID if step is Step.JOIN else OTHER_CLUSTER_ID)
            self.is_in_other_cluster = self._admission.cluster_id == OTHER_CLUSTER_ID
        return step

    def member(self, *, promote: bool = False) -> Member:
        """Give it as it shall stand in a configuration."""
        return Member(self._id, f"{self._id}:1", incarnation=self.incarnation, promote=promote)

    def is_in(self, configuration: Configuration) -> bool:
        """Whether it is one of these members, and not only of the same name."""
        member = configuration.members.get(self._id)
        return member is not None and member.incarnation == self.incarnation

    def update_members(self, configuration: Configuration) -> None:
        """Another configuration is in force."""
        self._known.update(configuration.members)
        self._admission.set_members(self._known.values())

    def envelope(self, message: Message) -> Envelope:
        """Say who speaks to whom, as far as this node knows. An answer goes to whoever asked."""
        known = None if isinstance(message, RESPONSES) else self._known.get(message.recipient)
        incarnation = known.incarnation if known else 0
        return Envelope(
            OLDEST_PROTOCOL, CLUSTER_ID, self._id, message.recipient, self.incarnation, incarnation
        )

    def accepts(self, message: Message, envelope: Envelope) -> bool:
        """Whether this node listens to that."""
        if isinstance(message, RESPONSES):
            is_known = envelope.sender in self._known
            return envelope.cluster_id == self._admission.cluster_id and (
                not is_known
                or self._admission.is_member(envelope.sender, envelope.sender_incarnation)
            )
        leads = not isinstance(message, TimeoutNow)
        try:
            self._admission.check(envelope, is_leader=leads)
        except Rejection:
            return False
        return True
