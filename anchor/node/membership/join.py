"""Joins an existing cluster: a new node sends join requests until it is a committed member."""

from __future__ import annotations

import logging
import random
import time
from dataclasses import replace
from typing import TYPE_CHECKING

import gevent

from anchor.node.membership.bootstrap_expect import ExpectBootstrap
from anchor.transport import BARRED, JoinRequest, TransportError

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies

_log = logging.getLogger("anchor.membership")

BACKOFF_SECONDS = (0.1, 2.0)
DISCOVERY_INTERVAL_SECONDS = (0.02, 0.2)  # the interval is reset when the view changes
WARN_AFTER_SECONDS = 2.0
RPC_TIMEOUT_SECONDS = 5.0


class Joiner:
    """Sends join requests to the peers. A peer that is not the leader forwards them."""

    def __init__(self, deps: NodeDependencies) -> None:
        self.reason = ""  # why this node has not been added yet
        self.is_barred = False  # an administrator has removed its ID
        self._deps = deps
        self._raft = deps.raft
        self._transport = deps.transport
        self._directory = deps.directory
        self._peers = deps.peers
        if not deps.peers and (cluster_id := deps.directory.identity.cluster_id):
            self.reason = f"it waits for `member add` in cluster {cluster_id}; repeat that command"
        local = deps.local_member
        self._request = JoinRequest(
            local.id,
            local.address,
            local.http_address,
            local.incarnation,
            voter=not deps.join_options.learner,
            replace=deps.join_options.replace,
            replace_lost=deps.join_options.replace_lost,
        )
        # An earlier run was accepted but received no log, and may have been removed since.
        identity = deps.directory.identity
        self._is_returning = (
            deps.join_options.rejoin and bool(identity.cluster_id) and not identity.lost_state
        )
        self._expect_bootstrap = (
            ExpectBootstrap(deps) if deps.join_options.bootstrap_expect else None
        )

    @property
    def is_needed(self) -> bool:
        """Whether this node has peers and is not a member.

        A node whose log lists any members is either one of them or was removed, which is a case for
        ``RemovalCheck``. The exception is a rolled-back directory, which has lost its membership.
        """
        is_outsider = not self._raft.configuration.members or self._directory.identity.lost_state
        return bool(self._peers and is_outsider)

    @property
    def view(self) -> tuple[str, ...]:
        """The ids of the nodes with which this node would bootstrap a cluster."""
        return self._expect_bootstrap.view if self._expect_bootstrap is not None else ()

    @property
    def _is_member(self) -> bool:
        # An uncommitted configuration could still be overwritten.
        return self._raft.is_member_of(self._raft.committed_configuration)

    def run(self) -> None:
        """Send join requests with backoff until this node is a member or has been removed."""
        if self._expect_bootstrap is None:
            _log.info("joining the cluster through %s", ", ".join(self._peers))
        backoff_seconds, max_backoff_seconds = BACKOFF_SECONDS
        logged: set[str] = set()
        started_at = time.monotonic()
        (min_pause, max_pause), view = DISCOVERY_INTERVAL_SECONDS, self.view
        pause_seconds = min_pause
        while not self._is_member and not self._raft.is_removed:
            if not self._discover_cluster():
                pause_seconds = (
                    min(max_pause, 1.5 * pause_seconds) if self.view == view else min_pause
                )
                view = self.view
                gevent.sleep(random.uniform(0.5, 1) * pause_seconds)  # noqa: S311
                started_at = time.monotonic()
                continue
            reasons = self._request_join()
            # Nodes that are started together need a moment, so early failures are not logged.
            if time.monotonic() - started_at > WARN_AFTER_SECONDS:
                for detail in sorted(reasons.keys() - logged):
                    _log.warning("%s", reasons[detail])
                logged |= reasons.keys()
            gevent.sleep(random.uniform(backoff_seconds / 2, backoff_seconds))  # noqa: S311
            backoff_seconds = min(max_backoff_seconds, backoff_seconds * 1.5)
        if self._directory.identity.lost_state and self._is_member:
            self._directory.clear_stale()

    def _discover_cluster(self) -> bool:
        """Return whether a cluster exists, bootstrapping it if this node is the initiator."""
        if self._expect_bootstrap is None or self._directory.identity.cluster_id:
            return True
        exists = self._expect_bootstrap.discover()
        self.reason = "" if exists else self._expect_bootstrap.reason
        return exists

    def _request_join(self) -> dict[str, str]:
        """Try each peer; return log lines by error detail, or an empty dict once accepted.

        All peers forward to the same leader, so identical rejections are reported once.
        """
        rejections: dict[str, str] = {}
        failures: dict[str, str] = {}
        for peer in (
            self._peers if self._expect_bootstrap is None else self._expect_bootstrap.others
        ):
            try:
                response = self._transport.join(peer, self._request, RPC_TIMEOUT_SECONDS)
                if self._is_returning and response.error_code not in {"", BARRED}:
                    as_operator = replace(self._request, incarnation=0)
                    response = self._transport.join(peer, as_operator, RPC_TIMEOUT_SECONDS)
            except TransportError as error:
                failures[str(error)] = f"cannot send the join request: {error}"
                continue
            if not response.error_code:
                if not self._directory.identity.cluster_id:
                    adopt_cluster_id(self._deps, response.cluster_id, response.leader_id)
                self.reason, self.is_barred, self._is_returning = "", False, False
                return {}
            self.is_barred |= response.error_code == BARRED
            detail = response.error_detail
            rejections.setdefault(detail, f"{peer} rejected the join request: {detail}")
        self.reason = next(iter([*rejections.values(), *failures.values()]), "")
        return rejections | failures


def adopt_cluster_id(deps: NodeDependencies, cluster_id: str, via: str) -> None:
    """Persist the id of the cluster that has accepted this node.

    This blocks the event loop for one sync, so that no bootstrap or other join can intervene.
    """
    deps.directory.set_cluster_id(cluster_id)
    deps.transport.set_cluster_id(cluster_id)
    deps.events.emit("membership", f"joined cluster {cluster_id} through {via}")
