"""A new node asks its peers to add it, until it sees that it is a member."""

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
LOOK_AROUND_SECONDS = (0.02, 0.2)  # soon again after the view has changed: the last one is there
PATIENCE_SECONDS = 2.0
CALL_SECONDS = 5.0


@frozen
class JoinOptions:
    """How a node without data gets into a cluster."""

    learner: bool = False  # for good: without a vote
    replace: bool = False  # take the place of the member of its id, whose disk is lost
    bootstrap_expect: int = 0  # found a cluster together with others; 0: only join one
    replace_lost: bool = False  # take that place only where nothing is lost by it


class Joiner:
    """Asks to be let in. A peer that does not lead passes the question on."""

    def __init__(self, parts: Parts) -> None:
        self.reason = ""  # why this node is not let in yet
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
        """Whether this node has somebody to ask, and a reason to.

        Not if its log knows any members: then it is one of them, or was removed and must not
        let itself in again. Unless the log is an older copy of a member's, which is none itself.
        """
        is_nobody = not self._raft.configuration.members or self._directory.identity.forgotten
        return bool(self._peers and is_nobody)

    @property
    def view(self) -> tuple[str, ...]:
        """The names of the nodes with which this one would found a cluster."""
        return self._founding.view if self._founding is not None else ()

    @property
    def _is_member(self) -> bool:
        # In its own committed configuration: any other could still be overruled.
        return self._raft.is_in(self._raft.committed_configuration)

    def run(self) -> None:
        """Ask, with back-off, until this node sees that it is a member."""
        if self._founding is None:
            _log.info("asks to be let in: %s", ", ".join(self._peers))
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
            # Nodes that are started together find each other soon: no need to worry anybody.
            if time.monotonic() - began > PATIENCE_SECONDS:
                for detail in sorted(reasons.keys() - said):
                    _log.warning("%s", reasons[detail])
                said |= reasons.keys()
            gevent.sleep(random.uniform(backoff_seconds / 2, backoff_seconds))  # noqa: S311
            backoff_seconds = min(most, backoff_seconds * 1.5)
        if self._directory.identity.forgotten and self._is_member:
            self._directory.be_let_in()

    def _is_cluster_there(self) -> bool:
        """Whether there is somebody to ask; founds the cluster if that is this node's part."""
        if self._founding is None or self._directory.identity.cluster_id:
            return True
        is_there = self._founding.look_around()
        self.reason = "" if is_there else self._founding.reason
        return is_there

    def _ask(self) -> dict[str, str]:
        """Return what keeps this node out, and a line about each of that; nothing once let in.

        All peers pass the question on to one leader: what that says is one thing, not several.
        """
        refusals: dict[str, str] = {}
        failures: dict[str, str] = {}
        for peer in self._peers if self._founding is None else self._founding.others:
            try:
                response = self._transport.join(peer, self._request, CALL_SECONDS)
            except TransportError as error:
                failures[str(error)] = f"cannot ask to be let in: {error}"
                continue
            if not response.error_code:
                if not self._directory.identity.cluster_id:
                    enter(self._parts, response.cluster_id, response.leader_id)
                self.reason = ""
                return {}
            detail = response.error_detail
            refusals.setdefault(detail, f"{peer} does not let this node in: {detail}")
        self.reason = next(iter([*refusals.values(), *failures.values()]), "")
        return refusals | failures


def enter(parts: Parts, cluster_id: str, by: str) -> None:
    """Belong, durably, to the cluster that has let this node in."""
    gevent.get_hub().threadpool.apply(parts.directory.set_cluster_id, (cluster_id,))
    parts.transport.set_cluster_id(cluster_id)
    parts.events.say("membership", f"let into cluster {cluster_id} by {by}")
