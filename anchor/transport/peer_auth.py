"""Authenticates peers by their message headers, and logs rejections with a rate limit."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.protocols import NEWEST_PROTOCOL, OLDEST_PROTOCOL
from anchor.conventions.text import counted
from anchor.http2.grpc_framing import Status
from anchor.security.names import ANY_NODE, covers_node
from anchor.transport import codec
from anchor.transport.requests import BARRED

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.raft.configuration import Member
    from anchor.transport.options import LocalMember

_LOGGER = logging.getLogger("anchor.transport")
_LOG_INTERVAL_SECONDS = 10.0
_MAX_TRACKED_CALLERS = 256

CertifiedNodes = frozenset[str] | None
"""The nodes that the certificate of a connection names, or None without TLS."""

NO_CLUSTER = "not in a cluster yet"
JOIN_SECONDS = 5.0  # a joining node may normally report NO_CLUSTER for this long


def is_own_certificate(nodes: CertifiedNodes) -> bool:
    """Return whether there is a certificate, and it is not one that all nodes share."""
    return nodes is not None and ANY_NODE not in nodes


class Rejection(Exception):  # noqa: N818 - reads as a result
    """A call is rejected. ``reason`` is a short stable key for rate-limiting log lines."""

    def __init__(self, status: Status, reason: str, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.reason = reason
        self.detail = detail
        self.sender = ""  # the claimed sender, if that is a member's ID


class Claim(NamedTuple):
    """A message from a member of another cluster that was addressed to this node.

    ``incarnation`` is the one that the sender expected; ``received_at`` is on the authenticator's
    clock.
    """

    cluster_id: str
    sender: str
    incarnation: int
    received_at: float


class PeerAuthenticator:
    """Checks message headers against this node's identity and the list of members.

    Every check starts with the connection's certificate, which must cover the sender.
    ``generation`` increases with every change, so that streams can cache a successful check.
    ``claim`` is the most recent :class:`Claim`, if any.
    """

    def __init__(self, local: LocalMember, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._has_tls = local.tls is not None
        self.claim: Claim | None = None
        self.member_id = local.member_id
        self.incarnation = local.incarnation
        self.cluster_id = local.cluster_id
        self.members: dict[str, Member] = {}
        self.generation = 0
        self.is_barred_id: Callable[[str], bool] = lambda _member_id: False

    def set_cluster_id(self, cluster_id: str) -> None:
        """Set the ID of this node's cluster."""
        self.cluster_id = cluster_id
        self.generation += 1

    def set_members(self, members: Iterable[Member]) -> None:
        """Replace the list of members."""
        self.members = {member.id: member for member in members if member.id != self.member_id}
        self.generation += 1

    def header_to(self, recipient: str = "", incarnation: int = 0) -> codec.Header:
        """Build the header for this node's messages to a member, or to any node by default."""
        return codec.header(
            self.cluster_id, self.member_id, self.incarnation, recipient, incarnation
        )

    def identify_request(self) -> bytes:
        """Encode this node's Identify request."""
        return codec.encode_identify(self.cluster_id, self.member_id, self.incarnation)

    def check(
        self, header: codec.Header, nodes: CertifiedNodes, *, is_leader: bool = False
    ) -> None:
        """Raise Rejection unless the message is acceptable.

        ``is_leader`` means that the sender is a leader or candidate. Its configuration may be newer
        than this node's and give its ID a new incarnation, which this node cannot learn in any
        other way.
        """
        self.check_certificate(header, nodes)  # first: an impostor must not be recorded
        try:
            self._check_protocol(header)
            self._check_cluster_id(header)
            self._check_recipient(header)
            self._check_sender(header, is_leader=is_leader)
        except Rejection as rejection:
            rejection.sender = header.sender if header.sender in self.members else ""
            self._record_claim(header)
            raise

    def _record_claim(self, header: codec.Header) -> None:
        """Record a message from another cluster that names this node as its recipient."""
        cluster_id = header.cluster_id
        if cluster_id not in {"", self.cluster_id} and header.recipient == self.member_id:
            self.claim = Claim(
                cluster_id, header.sender, header.recipient_incarnation, self._clock()
            )

    @staticmethod
    def check_certificate(header: codec.Header, nodes: CertifiedNodes) -> None:
        """Raise Rejection if the connection has a certificate that does not cover the sender."""
        sender = header.sender
        if nodes is not None and not covers_node(nodes, sender):
            names = ", ".join(sorted(nodes))[:200]
            raise Rejection(
                Status.PERMISSION_DENIED,
                "certificate",
                f"the certificate is for {names}, but the sender claims to be {sender[:64]!r}",
            )

    def is_barred(self, header: codec.Header, nodes: CertifiedNodes) -> bool:
        """Return whether an administrator has removed the sender, and with it this certificate."""
        return is_own_certificate(nodes) and self.is_barred_id(header.sender)

    def reject_barred(self, header: codec.Header, nodes: CertifiedNodes) -> None:
        """Raise Rejection if the sender ``is_barred``.

        Raft's messages are exempt. Only from them can a member that lags learn that their sender
        was added again, and has become the leader.
        """
        if self.is_barred(header, nodes):
            detail = f"an administrator has removed {header.sender} from the cluster"
            raise Rejection(Status.PERMISSION_DENIED, BARRED, detail)

    def check_protocol(self, header: codec.Header, nodes: CertifiedNodes) -> None:
        """Raise Rejection for an unsupported protocol or another cluster. Allow non-members."""
        self.check_certificate(header, nodes)
        self._check_protocol(header)

    def check_own_cluster(self, header: codec.Header, nodes: CertifiedNodes) -> None:
        """Raise Rejection unless the message has this cluster's ID. Allow non-members."""
        self.check_protocol(header, nodes)
        self._check_cluster_id(header)

    def check_invitation(self, header: codec.Header, nodes: CertifiedNodes) -> None:
        """Raise Rejection unless the message is from some cluster, for exactly this incarnation.

        A node with TLS requires a certificate here even if it is permissive.
        """
        if self._has_tls and nodes is None:
            raise Rejection(
                Status.PERMISSION_DENIED,
                "certificate",
                "a node with --secure accepts an invitation only over TLS; if it has the data "
                "to keep, join in the other direction, and otherwise start it with a new --dir and "
                "--peers",
            )
        self.check_certificate(header, nodes)
        self._check_version(header)
        self._check_recipient(header)
        if not (header.cluster_id and header.recipient_incarnation):
            raise Rejection(
                Status.INVALID_ARGUMENT, "malformed", "the cluster id or incarnation is missing"
            )

    @staticmethod
    def _check_version(header: codec.Header) -> None:
        if not OLDEST_PROTOCOL <= header.protocol_version <= NEWEST_PROTOCOL:
            raise Rejection(
                Status.FAILED_PRECONDITION,
                "protocol_version",
                f"protocol version {header.protocol_version}, "
                f"but this node supports {OLDEST_PROTOCOL} to {NEWEST_PROTOCOL}",
            )

    def _check_protocol(self, header: codec.Header) -> None:
        self._check_version(header)
        if header.cluster_id and self.cluster_id and header.cluster_id != self.cluster_id:
            raise Rejection(
                Status.FAILED_PRECONDITION,
                "cluster",
                f"cluster {header.cluster_id[:64]!r}, but this node is in {self.cluster_id!r}",
            )

    def _check_cluster_id(self, header: codec.Header) -> None:
        if not self.cluster_id:
            raise Rejection(Status.FAILED_PRECONDITION, "no_cluster", NO_CLUSTER)
        if header.cluster_id != self.cluster_id:
            raise Rejection(Status.FAILED_PRECONDITION, "cluster", "the cluster id is missing")

    def _check_recipient(self, header: codec.Header) -> None:
        if header.recipient != self.member_id:
            raise Rejection(
                Status.NOT_FOUND,
                "recipient",
                f"meant for {header.recipient[:64]!r}, this is {self.member_id!r}",
            )
        if header.recipient_incarnation not in {0, self.incarnation}:
            raise Rejection(
                Status.FAILED_PRECONDITION,
                "recipient_incarnation",
                f"meant for another incarnation of {self.member_id!r}",
            )

    def _check_sender(self, header: codec.Header, *, is_leader: bool) -> None:
        # This node's configuration may be outdated, or empty while it joins. A sender that knows
        # this node's incarnation got it from a configuration of this cluster.
        knows_incarnation = header.recipient_incarnation == self.incarnation
        if header.sender not in self.members:
            if not header.sender or header.sender == self.member_id or not knows_incarnation:
                raise Rejection(
                    Status.PERMISSION_DENIED,
                    "sender",
                    f"{header.sender[:64]!r} is not a member",
                )
        elif not (is_leader and knows_incarnation) and not self.is_member(
            header.sender, header.sender_incarnation
        ):
            raise Rejection(
                Status.PERMISSION_DENIED,
                "sender_incarnation",
                f"this is not the {header.sender!r} that is a member: "
                "its data directory was recreated; start it with --replace",
            )

    def is_member(self, member_id: str, incarnation: int) -> bool:
        """Return whether this is a known member with its known incarnation."""
        known = self.members.get(member_id)
        return known is not None and known.incarnation in {0, incarnation}


class RejectionLog:
    """Logs at most one line per caller and reason in 10 seconds.

    A caller is identified by its member ID, or else by its host, because anyone can invent IDs.
    Rejections because this node has no cluster yet are logged only if joining takes too long.
    """

    def __init__(
        self,
        clock: Callable[[], float] = time.monotonic,
        warn: Callable[[str], None] = _LOGGER.warning,
    ) -> None:
        self._clock = clock
        self._warn = warn
        self._last: dict[tuple[str, str], tuple[float, int]] = {}
        self._joining_since = 0.0
        self._joining_last = -_LOG_INTERVAL_SECONDS
        self._joining_warned = False

    def rejected(self, caller: str, reason: str, detail: str) -> None:
        """Record that this node rejected a caller."""
        if reason == "no_cluster":
            self._log_joining(self._clock(), caller, detail)
        else:
            self._log_limited(caller, reason, f"rejected {caller[:64]!r}: {detail}")

    def handshake_rejected(self, host: str, detail: str) -> None:
        """Record that this node rejected a TLS handshake."""
        self.rejected(host, "encryption", detail)

    def rejected_by(self, caller: str, detail: str) -> None:
        """Record that a peer dialed this node and then rejected it."""
        self._log_limited(caller, "refused by", f"{caller[:64]!r} rejected this node: {detail}")

    def _log_limited(self, caller: str, reason: str, line: str) -> None:
        now = self._clock()
        key = (caller[:64], reason)
        last, suppressed = self._last.pop(key, (now - _LOG_INTERVAL_SECONDS, 0))
        if now - last < _LOG_INTERVAL_SECONDS:
            self._last[key] = (last, suppressed + 1)
            return
        suffix = f" ({counted(suppressed, 'similar message')} suppressed)" if suppressed else ""
        self._warn(f"{line}{suffix}")
        self._last[key] = (now, 0)
        if len(self._last) > _MAX_TRACKED_CALLERS:
            del self._last[next(iter(self._last))]

    def _log_joining(self, now: float, caller: str, detail: str) -> None:
        """Record a rejection because this node is not in a cluster yet."""
        if now - self._joining_last >= _LOG_INTERVAL_SECONDS:  # this is a new attempt to join
            self._joining_since, self._joining_warned = now, False
            _LOGGER.debug("rejected %r: %s", caller[:64], detail)
        self._joining_last = now
        if now - self._joining_since > JOIN_SECONDS and not self._joining_warned:
            self._joining_warned = True
            seconds = now - self._joining_since
            _LOGGER.warning("rejected %r for %.0f s: %s", caller[:64], seconds, detail)
