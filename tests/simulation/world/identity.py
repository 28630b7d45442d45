"""A node's identity, which is tied to its data directory and checked by the real peer code."""

from __future__ import annotations

from anchor.node.membership.single_node import Step, next_step
from anchor.raft import (
    AppendEntriesResponse,
    Configuration,
    InstallSnapshotResponse,
    Member,
    Message,
    RequestVoteResponse,
    TimeoutNow,
)
from anchor.transport import codec
from anchor.transport.options import LocalMember
from anchor.transport.peer_auth import PeerAuthenticator, Rejection

CLUSTER_ID, OTHER_CLUSTER_ID = "simulated", "a mistake"
RESPONSES = (AppendEntriesResponse, RequestVoteResponse, InstallSnapshotResponse)


class Identity:
    """One node's identity, and the identities of the members that it knows."""

    def __init__(self, node_id: str) -> None:
        self._id = node_id
        self.incarnation = 1000 * int(node_id[1:])  # unique per disk
        self.renew()

    def renew(self, cluster_id: str = CLUSTER_ID) -> None:
        """Take a new incarnation, as with a new data directory.

        With an empty ``cluster_id``, the node does not know yet which cluster it belongs to.
        """
        self.incarnation += 1
        self.is_in_other_cluster = False  # one that it bootstrapped, with unrelated entries
        self._known: dict[str, Member] = {}  # current and former members; both get responses
        local = LocalMember(self._id, self.incarnation, cluster_id)
        self._admission = PeerAuthenticator(local, clock=float)  # the clock is never used

    def next_step(self, *, has_listened: bool) -> Step:
        """Take the product's next bootstrap step for a node that has no peers configured."""
        step = next_step(self._admission.claim, self.incarnation, has_listened=has_listened)
        if step is not Step.LISTEN:
            self._admission.set_cluster_id(CLUSTER_ID if step is Step.JOIN else OTHER_CLUSTER_ID)
            self.is_in_other_cluster = self._admission.cluster_id == OTHER_CLUSTER_ID
        return step

    def member(self, *, promote: bool = False) -> Member:
        """Return this node's entry for a configuration."""
        return Member(self._id, f"{self._id}:1", incarnation=self.incarnation, promote=promote)

    def is_in(self, configuration: Configuration) -> bool:
        """Return whether this incarnation, not only this ID, is a member."""
        member = configuration.members.get(self._id)
        return member is not None and member.incarnation == self.incarnation

    def update_members(self, configuration: Configuration) -> None:
        """Record the members of a new configuration."""
        self._known.update(configuration.members)
        self._admission.set_members(self._known.values())

    def header(self, message: Message) -> codec.Header:
        """Return the header for a message. A response is addressed to any incarnation."""
        known = None if isinstance(message, RESPONSES) else self._known.get(message.recipient)
        incarnation = known.incarnation if known else 0
        return codec.header(CLUSTER_ID, self._id, self.incarnation, message.recipient, incarnation)

    def accepts(self, message: Message, header: codec.Header) -> bool:
        """Return whether this node accepts a message with this header."""
        if isinstance(message, RESPONSES):
            is_known = header.sender in self._known
            return header.cluster_id == self._admission.cluster_id and (
                not is_known or self._admission.is_member(header.sender, header.sender_incarnation)
            )
        leads = not isinstance(message, TimeoutNow)
        try:
            self._admission.check(header, None, is_leader=leads)
        except Rejection:
            return False
        return True
