"""Joins an existing cluster: a new node sends join requests until it is a committed member."""

from __future__ import annotations

import logging
import random
import time
from typing import TYPE_CHECKING

import gevent

from anchor.frozen import frozen
from anchor.node.bootstrap.expect import Founding
from anchor.transport import JoinRequest, TransportError

if TYPE_CHECKING:
    from anchor.node.dependencies import Parts

_log = logging.getLogger("anchor.membership")

BACKOFF_SECONDS = (0.1, 2.0)
LOOK_AROUND_SECONDS = (0.02, 0.2)  # the interval is reset when the view changes
PATIENCE_SECONDS = 2.0
CALL_SECONDS = 5.0


@frozen
class JoinOptions:
    """How a node without data enters a cluster."""

    learner: bool = False  # stay a non-voting member permanently
    replace: bool = False  # replace the member with the same id, whose disk is lost
    bootstrap_expect: int = 0  # bootstrap together with this many nodes; 0 only joins
    replace_lost: bool = False  # like ``replace``, but only if no data can be lost


class Joiner:
    """Sends join requests to the peers. A peer that is not the leader forwards them."""

    def __init__(self, parts: Parts) -> None:
        self.reason = ""  # why this node has not been added yet
        self._parts = parts
        self._raft = parts.raft
        self._transport = parts.transport
        self._directory = parts.directory
        self._peers = parts.peers
        itself = parts.itself
        self._request = JoinRequest(
            itself.id,
            itself.address,
            itself.http_address,
            itself.incarnation,
            voter=not parts.joining.learner,
            replace=parts.joining.replace,
            replace_lost=parts.joining.replace_lost,
        )
        self._founding = Founding(parts) if parts.joining.bootstrap_expect else None

    @property
    def is_needed(self) -> bool:
        """Whether this node has peers and is not a member.

        A node whose log lists any members is either one of them or was removed, and a removed node
        must not rejoin automatically. The exception is a rolled-back directory, which has lost its
        membership.
        """
        is_nobody = not self._raft.configuration.members or self._directory.identity.forgotten
        return bool(self._peers and is_nobody)

    @property
    def view(self) -> tuple[str, ...]:
        """The ids of the nodes with which this node would bootstrap a cluster."""
        return self._founding.view if self._founding is not None else ()

    @property
    def _is_member(self) -> bool:
        # An uncommitted configuration could still be overwritten.
        return self._raft.is_in(self._raft.committed_configuration)

    def run(self) -> None:
        """Send join requests with backoff until this node is a member or has been removed."""
        if self._founding is None:
            _log.info("joining the cluster through %s", ", ".join(self._peers))
        backoff_seconds, most = BACKOFF_SECONDS
        said: set[str] = set()
        began = time.monotonic()
        (soon, seldom), view = LOOK_AROUND_SECONDS, self.view
        pause_seconds = soon
        while not self._is_member and not self._raft.is_removed:
            if not self._is_cluster_there():
                pause_seconds = min(seldom, 1.5 * pause_seconds) if self.view == view else soon
                view = self.view
                gevent.sleep(random.uniform(0.5, 1) * pause_seconds)  # noqa: S311
                began = time.monotonic()
                continue
            reasons = self._ask()
            # Nodes that are started together need a moment, so early failures are not logged.
            if time.monotonic() - began > PATIENCE_SECONDS:
                for detail in sorted(reasons.keys() - said):
                    _log.warning("%s", reasons[detail])
                said |= reasons.keys()
            gevent.sleep(random.uniform(backoff_seconds / 2, backoff_seconds))  # noqa: S311
            backoff_seconds = min(most, backoff_seconds * 1.5)
        if self._directory.identity.forgotten and self._is_member:
            self._directory.be_let_in()

    def _is_cluster_there(self) -> bool:
        """Return whether a cluster exists, bootstrapping it if this node is the initiator."""
        if self._founding is None or self._directory.identity.cluster_id:
            return True
        is_there = self._founding.look_around()
        self.reason = "" if is_there else self._founding.reason
        return is_there

    def _ask(self) -> dict[str, str]:
        """Try each peer; return log lines by error detail, or an empty dict once accepted.

        All peers forward to the same leader, so identical rejections are reported once.
        """
        refusals: dict[str, str] = {}
        failures: dict[str, str] = {}
        for peer in self._peers if self._founding is None else self._founding.others:
            try:
                response = self._transport.join(peer, self._request, CALL_SECONDS)
            except TransportError as error:
                failures[str(error)] = f"cannot send the join request: {error}"
                continue
            if not response.error_code:
                if not self._directory.identity.cluster_id:
                    enter(self._parts, response.cluster_id, response.leader_id)
                self.reason = ""
                return {}
            detail = response.error_detail
            refusals.setdefault(detail, f"{peer} rejected the join request: {detail}")
        self.reason = next(iter([*refusals.values(), *failures.values()]), "")
        return refusals | failures


def enter(parts: Parts, cluster_id: str, by: str) -> None:
    """Persist the id of the cluster that has accepted this node."""
    gevent.get_hub().threadpool.apply(parts.directory.set_cluster_id, (cluster_id,))
    parts.transport.set_cluster_id(cluster_id)
    parts.events.say("membership", f"joined cluster {cluster_id} through {by}")
