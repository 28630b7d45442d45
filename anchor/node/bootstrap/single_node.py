"""A node without peers: it founds a cluster, unless it is missed in another one.

Who starts on an empty disk without ``--peers`` founds a cluster. The very first node of a cluster
shall do that; but it looks just the same when that node comes back with a new disk, and then a
second cluster at its address is the worst that can be: clients write to it what is lost later, and
hear of keys that are not there.

Nobody was named whom it could ask. But others dial it: members go on speaking to one that they
miss, a leader every two seconds at most, candidates with every campaign, and each message says of
which cluster it is and whom it is meant for (``Transport.claim``). So

1. such a node listens first, and founds nothing once it was taken for a member. If they fall
   silent, they have removed it, or cannot reach it: which of the two, only a person can know, who
   starts it again then;
2. those who miss it may have been away just then. So while it is alone in its cluster and they
   speak to it, it serves nothing but stale reads, and says why;
3. the same holds while its ``--peers`` are in another cluster: it was started once without them.
   But if it holds data, and the others may be such a mistake themselves, it only says so; and if
   it is not alone, who is wrong is not for it to judge.

Which of two clusters stays is for people to decide: both may have what clients wrote, and one may
only have got an address that was the other one's. So each message names both ways out. One that
was restored or recovered was made in another one's place, knows which that was
(``Identity.succeeds``), and does not mind its members.
"""

from __future__ import annotations

import logging
import time
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

import gevent

from anchor.fsm import KeyRange, list_keys
from anchor.node.bootstrap.expect import found
from anchor.node.bootstrap.join import enter
from anchor.raft import Configuration

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.node.dependencies import Parts
    from anchor.transport import Claim, Identification

_log = logging.getLogger("anchor.membership")

LISTEN_SECONDS = 2.2  # a little more than TransportOptions.backoff_max_ms
FRESH_SECONDS = 10.0
FRESH_TIMEOUTS = 6.0  # in election timeouts: between two campaigns there are two at most
LOOK_SECONDS = 0.05


class Step(Enum):
    """What a node does next that has no past, and was told of nobody."""

    LISTEN = "listen"
    FOUND = "found"
    ENTER = "enter"


def next_step(claim: Claim | None, incarnation: int, *, has_listened: bool) -> Step:
    """Decide it, by who took it for a member last; ``incarnation`` is that of its disk."""
    if claim is None:
        return Step.FOUND if has_listened else Step.LISTEN
    # Who names another disk misses that one. This one was let in by a cluster that names it.
    return Step.ENTER if claim.incarnation == incarnation else Step.LISTEN


class Doubt(NamedTuple):
    """The cluster that this node may be a member of, and what to say about it."""

    cluster_id: str
    why: str
    serves: bool = False
    is_silent: bool = False  # its members speak to this node no more


class Alone:
    """Watches over a node that has no others, and founds a cluster for it if that is right."""

    def __init__(self, parts: Parts, clock: Callable[[], float] = time.monotonic) -> None:
        self._parts = parts
        self._raft = parts.raft
        self._transport = parts.transport
        self._directory = parts.directory
        self._clock = clock
        self._fresh_seconds = max(FRESH_SECONDS, FRESH_TIMEOUTS * parts.election_timeout_seconds)
        self._apart: Doubt | None = None  # because of a peer that is in another cluster
        self._said = ("", False)  # of which cluster, and whether it was silent
        self.reason = ""  # why it must not serve clients; as of the last look

    # ----------------------------------------------------------------- before there is a cluster

    @property
    def may_found(self) -> bool:
        """Whether this node has no past, and knows nobody who could let it in."""
        has_past = self._directory.identity.cluster_id or self._raft.last_log_index
        return not (self._parts.peers or has_past)

    def run(self) -> None:
        """Found a cluster, unless this node is missed in one; then wait for that to let it in."""
        _log.info("knows no others: founds a cluster in a moment, unless it is missed in one")
        parts, until = self._parts, self._clock() + LISTEN_SECONDS
        while True:
            claim, has_listened = self._transport.claim, self._clock() >= until
            step = next_step(claim, parts.itself.incarnation, has_listened=has_listened)
            if step is Step.FOUND:
                found(parts, f"{parts.itself.id} is its only member")
                return
            if step is Step.ENTER and claim is not None:
                enter(parts, claim.cluster_id, claim.sender)
                return
            gevent.sleep(LOOK_SECONDS)

    # ----------------------------------------------------------------- and ever after

    def heard(self, answers: Iterable[Identification]) -> None:
        """Take in what those said whom this node knows: if it is alone, these are its peers."""
        identity, told = self._directory.identity, list(answers)
        if not identity.cluster_id:
            return  # it is about to join them
        ours = {"", identity.cluster_id, identity.succeeds}
        stranger = next((each for each in told if each.cluster_id not in ours), None)
        if stranger is not None:
            serves = self._has_others or (_is_alone(stranger) and self._holds_keys())
            why = self._why_apart(stranger, serves=serves)
            self._apart = Doubt(stranger.cluster_id, why, serves)
        elif told:
            self._apart = None
        self.look()

    @property
    def _has_others(self) -> bool:
        return bool(self._raft.configuration.members.keys() - {self._raft.id})

    def _holds_keys(self) -> bool:
        self._parts.machine.write_out()
        return next(list_keys(self._directory.state, KeyRange()), None) is not None

    def look(self) -> None:
        """See whether it may serve clients; say it once if not, and when that is over."""
        doubt = self._judge()
        self.reason = "" if doubt is None or doubt.serves else doubt.why
        about = ("", False) if doubt is None else (doubt.cluster_id, doubt.is_silent)
        if doubt is not None and about != self._said:
            self._parts.events.say("membership", doubt.why, logging.WARNING)
        elif self._said[0] not in {about[0], self._directory.identity.cluster_id}:
            over = f"serves clients: nothing speaks for cluster {self._said[0]} any more"
            self._parts.events.say("membership", over)
        self._said = about

    def _judge(self) -> Doubt | None:
        if self._has_others:
            return self._apart if self._apart is not None and self._apart.serves else None
        identity, claim = self._directory.identity, self._transport.claim
        if not identity.cluster_id:
            if claim is None or self._parts.peers or claim.incarnation == identity.incarnation:
                return None  # they may be about to let it in
            is_silent = not self._is_fresh(claim)
            why = self._why_no_cluster(claim, is_silent=is_silent)
            return Doubt(claim.cluster_id, why, is_silent=is_silent)
        if (
            claim is not None
            and claim.cluster_id not in {identity.cluster_id, identity.succeeds}
            and self._is_fresh(claim)
        ):
            return Doubt(claim.cluster_id, self._why_missed(claim))
        return self._apart

    def _is_fresh(self, claim: Claim) -> bool:
        return self._clock() - claim.at < self._fresh_seconds

    # ----------------------------------------------------------------- what to say

    def _why_no_cluster(self, claim: Claim, *, is_silent: bool) -> str:
        node_id, path = self._raft.id, self._directory.path
        if is_silent:
            return (
                f"{claim.sender} of cluster {claim.cluster_id} expected {node_id} here with "
                f"another disk, and nobody there speaks to it any more; {path} is empty: founds no "
                f"cluster by itself. If {node_id} was removed there, start this node again: with "
                "--peers to join them, without to found another cluster"
            )
        return (
            f"{claim.sender} of cluster {claim.cluster_id} expects {node_id} here with another "
            f"disk, and {path} is empty: founds no cluster. If the other disk is lost, start this "
            f"node once with --replace --peers and the address of {claim.sender}; to found a "
            "cluster of its own, give it another --port"
        )

    def _why_missed(self, claim: Claim) -> str:
        return (
            f"{claim.sender} of cluster {claim.cluster_id} expects {self._raft.id} here, and "
            f"{self._whose()}: serves only stale reads. To keep this cluster, start this node with "
            f"another --port, or `member remove {self._raft.id}` there; to go back to the others, "
            "move that directory away and start this node once with --replace --peers and the "
            f"address of {claim.sender}"
        )

    def _why_apart(self, stranger: Identification, *, serves: bool) -> str:
        begin = (
            f"{stranger.member_id} at {stranger.address}, one of its --peers, is in cluster "
            f"{stranger.cluster_id}, and "
        )
        if self._has_others:
            path, cluster_id = self._directory.path, self._directory.identity.cluster_id
            return f"{begin}{path} is of cluster {cluster_id}: one of the two is in the wrong one"
        only = "" if serves else ": serves only stale reads"
        return (
            f"{begin}{self._whose()}{only}. To join the others, move that directory away and start "
            "this node again; to keep this cluster, start it without those --peers"
        )

    def _whose(self) -> str:
        cluster_id = self._directory.identity.cluster_id
        return f"{self._directory.path} is of cluster {cluster_id}, which has no other member"


def _is_alone(found: Identification) -> bool:
    """Whether the cluster of whoever answered has no other member either."""
    try:
        return len(Configuration.decode(found.configuration).members) <= 1
    except ValueError:
        return False
