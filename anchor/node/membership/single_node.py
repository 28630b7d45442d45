"""Bootstraps a node without peers, and guards against creating a second cluster by accident.

A node that starts on an empty disk without ``--peers`` bootstraps a cluster. That is right for the
first node of a new cluster. But the same node returning with a replaced disk looks identical, and a
second cluster at its address is very harmful: clients lose their writes and see keys as missing.

The node has no peers to query, but an existing cluster keeps contacting a missing member: a leader
at least every two seconds, and candidates in every election. Each message names the cluster and the
intended recipient (``Transport.claim``). Therefore:

1. The node waits briefly, and never bootstraps once a cluster has contacted it as a member. If the
   contact stops, the node was either removed or is unreachable. Only an operator can tell which,
   and must restart it. ``--bootstrap-expect 1`` states that the node is new, and skips the wait.
2. The other members may have been down during that wait. While the node is its cluster's only
   member and another cluster contacts it, it serves only stale reads and reports why.
3. The same applies while its ``--peers`` are in another cluster, which happens if it was once
   started without them. It only logs a warning if it holds keys and the other cluster also has a
   single member, or if its own cluster has other members.

An operator must decide which of two clusters to keep: both may hold client data, and one may merely
have been given the other's old address. Each message therefore describes both options. A restored
or recovered cluster records its predecessor (``Identity.succeeds``) and ignores that cluster's
members.
"""

from __future__ import annotations

import logging
import time
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

import gevent

from anchor.fsm import ListQuery, list_keys
from anchor.node.membership.bootstrap_expect import bootstrap_single_node
from anchor.node.membership.join import adopt_cluster_id
from anchor.raft import Configuration
from anchor.replica.errors import WrongCluster

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.node.dependencies import NodeDependencies
    from anchor.transport import Claim, Identification

_log = logging.getLogger("anchor.membership")

LISTEN_SECONDS = 2.2  # a little more than TransportOptions.backoff_max_ms
CLAIM_TTL_SECONDS = 10.0
CLAIM_TTL_TIMEOUTS = 6.0  # in election timeouts: between two campaigns there are two at most
POLL_SECONDS = 0.05


class Step(Enum):
    """The next action of a node that has no data and no peers."""

    LISTEN = "listen"
    BOOTSTRAP = "found"
    JOIN = "enter"


def next_step(claim: Claim | None, incarnation: int, *, has_listened: bool) -> Step:
    """Choose the next step from the latest contact. ``incarnation`` is this disk's."""
    if claim is None:
        return Step.BOOTSTRAP if has_listened else Step.LISTEN
    # A claim for another incarnation is meant for a lost disk. A claim for this one means that the
    # cluster has added this node.
    return Step.JOIN if claim.incarnation == incarnation else Step.LISTEN


class ClusterConflict(NamedTuple):
    """Another cluster that this node may belong to, and the warning about it."""

    cluster_id: str
    message: str
    may_serve: bool = False
    is_silent: bool = False  # that cluster has stopped contacting this node


class SingleNodeGuard:
    """Bootstraps a node without peers, and detects conflicts with another cluster."""

    def __init__(self, deps: NodeDependencies, clock: Callable[[], float] = time.monotonic) -> None:
        self._deps = deps
        self._raft = deps.raft
        self._transport = deps.transport
        self._directory = deps.directory
        self._clock = clock
        self._claim_ttl_seconds = max(
            CLAIM_TTL_SECONDS, CLAIM_TTL_TIMEOUTS * deps.election_timeout_seconds
        )
        self._peer_conflict: ClusterConflict | None = None  # set while a peer is in another cluster
        self._logged = ("", False)  # the cluster id and ``is_silent`` of the last warning
        self.reason = ""  # why this node must not serve clients, as of the last poll

    @property
    def may_bootstrap(self) -> bool:
        """Whether this node has neither data nor peers."""
        has_data = self._directory.identity.cluster_id or self._raft.last_log_index
        return not (self._deps.peers or has_data)

    def run(self) -> None:
        """Bootstrap, unless an existing cluster makes contact; then wait to be added to it."""
        deps, listen_until = self._deps, self._clock()
        if not deps.join_options.is_alone:
            listen_until += LISTEN_SECONDS
            _log.info(
                "no peers configured; bootstrapping a new cluster unless an existing one contacts "
                "this node"
            )
        while self._directory.is_new:  # An invitation ends the wait.
            claim, has_listened = self._transport.claim, self._clock() >= listen_until
            step = next_step(claim, deps.local_member.incarnation, has_listened=has_listened)
            if step is Step.BOOTSTRAP:
                bootstrap_single_node(deps, f"{deps.local_member.id} is its only member")
                return
            if step is Step.JOIN and claim is not None:
                adopt_cluster_id(deps, claim.cluster_id, claim.sender)
                return
            gevent.sleep(POLL_SECONDS)

    def check(self) -> None:
        """Raise WrongCluster while this node must not serve clients."""
        if self.reason:
            raise WrongCluster(self.reason)

    def check_peers(self, responses: Iterable[Identification]) -> None:
        """Check the peers' ``Identify`` responses for a different cluster id."""
        identity, identities = self._directory.identity, list(responses)
        if not identity.cluster_id:
            return  # this node is about to join them
        own_cluster_ids = {"", identity.cluster_id, identity.succeeds}
        foreign_peer = next(
            (each for each in identities if each.cluster_id not in own_cluster_ids), None
        )
        if foreign_peer is not None:
            may_serve = self._has_other_members or (
                _is_single_node(foreign_peer) and self._holds_keys()
            )
            message = self._describe_foreign_peer(foreign_peer, may_serve=may_serve)
            self._peer_conflict = ClusterConflict(foreign_peer.cluster_id, message, may_serve)
        elif identities:
            self._peer_conflict = None
        self.poll()

    @property
    def _has_other_members(self) -> bool:
        return bool(self._raft.configuration.members.keys() - {self._raft.id})

    def _holds_keys(self) -> bool:
        self._deps.machine.flush()
        return next(list_keys(self._directory.state, ListQuery()), None) is not None

    def poll(self) -> None:
        """Update ``reason``, and log once when a conflict begins or ends."""
        conflict = self._find_conflict()
        self.reason = "" if conflict is None or conflict.may_serve else conflict.message
        current = ("", False) if conflict is None else (conflict.cluster_id, conflict.is_silent)
        if conflict is not None and current != self._logged:
            self._deps.events.emit("membership", conflict.message, logging.WARNING)
        elif self._logged[0] not in {current[0], self._directory.identity.cluster_id}:
            resolved = f"serving clients: the conflict with cluster {self._logged[0]} has ended"
            self._deps.events.emit("membership", resolved)
        self._logged = current

    def _find_conflict(self) -> ClusterConflict | None:
        if self._has_other_members:
            conflict = self._peer_conflict
            return conflict if conflict is not None and conflict.may_serve else None
        identity, claim = self._directory.identity, self._transport.claim
        if not identity.cluster_id:
            if claim is None or self._deps.peers or claim.incarnation == identity.incarnation:
                return None  # the cluster may be about to add this node
            is_silent = not self._is_fresh(claim)
            message = self._describe_empty_disk(claim, is_silent=is_silent)
            return ClusterConflict(claim.cluster_id, message, is_silent=is_silent)
        if (
            claim is not None
            and claim.cluster_id not in {identity.cluster_id, identity.succeeds}
            and self._is_fresh(claim)
        ):
            return ClusterConflict(claim.cluster_id, self._describe_claim(claim))
        return self._peer_conflict

    def _is_fresh(self, claim: Claim) -> bool:
        return self._clock() - claim.received_at < self._claim_ttl_seconds

    def _describe_empty_disk(self, claim: Claim, *, is_silent: bool) -> str:
        node_id, path = self._raft.id, self._directory.path
        if is_silent:
            return (
                f"{claim.sender} of cluster {claim.cluster_id} expected {node_id} here with "
                f"another disk and has stopped contacting it; {path} is empty, but this node will "
                f"not bootstrap automatically. If {node_id} was removed from that cluster, restart "
                "this node: with --peers to join it, or without to bootstrap a new cluster"
            )
        return (
            f"{claim.sender} of cluster {claim.cluster_id} expects {node_id} here with another "
            f"disk, and {path} is empty: not bootstrapping. If the other disk is lost, start this "
            f"node once with --replace --peers and the address of {claim.sender}; to bootstrap a "
            "separate cluster, use another --port"
        )

    def _describe_claim(self, claim: Claim) -> str:
        return (
            f"{claim.sender} of cluster {claim.cluster_id} expects {self._raft.id} here, and "
            f"{self._describe_directory()}: serving only stale reads. To keep this cluster, start "
            f"this node with another --port, or run `member remove {self._raft.id}` in the other "
            "cluster; to rejoin the other cluster, move that directory away and start this node "
            f"once with --replace --peers and the address of {claim.sender}"
        )

    def _describe_foreign_peer(self, foreign_peer: Identification, *, may_serve: bool) -> str:
        prefix = (
            f"{foreign_peer.member_id} at {foreign_peer.address}, listed in --peers, is in cluster "
            f"{foreign_peer.cluster_id}, and "
        )
        if self._has_other_members:
            path, cluster_id = self._directory.path, self._directory.identity.cluster_id
            return (
                f"{prefix}{path} belongs to cluster {cluster_id}: one is in the wrong cluster. "
                "After a restore, move aside the directory that is older than the restore"
            )
        restriction = "" if may_serve else ": serving only stale reads"
        if self._directory.identity.restored:
            return (
                f"{prefix}{self._describe_directory()}{restriction}. That directory holds "
                "restored data, so do not delete it. If the other nodes lack that data, stop them, "
                "move their data aside, and start them with "
                f"{self._deps.local_member.address} added to their --peers. If they have the data "
                "that you want, move this directory aside instead, and start this node again"
            )
        return (
            f"{prefix}{self._describe_directory()}{restriction}. To join the others, move that "
            "directory away and start this node again; to keep this cluster, start it without "
            "those --peers"
        )

    def _describe_directory(self) -> str:
        cluster_id = self._directory.identity.cluster_id
        path = self._directory.path
        return f"{path} belongs to cluster {cluster_id}, which has no other member"


def _is_single_node(peer: Identification) -> bool:
    """Return whether the responding node's cluster has only one member."""
    try:
        return len(Configuration.decode(peer.configuration).members) <= 1
    except ValueError:
        return False
