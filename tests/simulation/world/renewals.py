"""Passes a client's renewal to the product's ``Renewals``, and checks its outcome."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from anchor.event_loop.request_trace import current_requester
from anchor.fsm import SessionResult, Status
from anchor.replica.errors import NodeError
from tests.support.raft.invariants import require

if TYPE_CHECKING:
    from anchor.event_loop.request_trace import Requester
    from anchor.fsm import KeepAlive
    from anchor.node.requests.completions import PendingRequest
    from anchor.replica.writes import Pending
    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.node import Node


class PendingRenewal:
    """A ``PendingRequest`` on the node's clock. The run does not end while it has no outcome."""

    def __init__(self, node: Node, cluster: Cluster, renewal: KeepAlive, waiter: Pending) -> None:
        self.started_at = node.clock_ms() / 1000
        self.deadline = waiter.deadline
        self.is_decided = False
        self._node = node
        self._trace = cluster.trace
        self._session = renewal.session
        self._waiter = waiter
        self._committed = cluster.reference.expiry.renewals[renewal.session]  # keeps growing
        self._committed_before = len(self._committed)

    def start(self, command: bytes, author: bytes) -> None:
        """Submit the renewal. Each session has a connection of its own."""
        self._node.open_renewals.add(self)
        requester = cast("Requester", SimpleNamespace(connection_id=self._session))
        token = current_requester.set(requester)
        try:
            self._node.forwarding.renewals.renew(
                command,
                self._session,
                cast("PendingRequest", self),
                partial(self._fall_back, command, author),
            )
        finally:
            current_requester.reset(token)

    def _fall_back(self, command: bytes, author: bytes) -> None:
        self._trace.count("renewal fell back")
        try:
            self._node.replica.write(command, None, self, author)
        except NodeError as error:
            self.resolve(error)

    def resolve(self, outcome: object) -> None:
        """Check the first outcome and pass it to the client."""
        if self.is_decided:
            return
        self.is_decided = True
        self._node.open_renewals.remove(self)
        if isinstance(outcome, SessionResult) and not self._node.identity.is_in_other_cluster:
            self._check(outcome)
        self._waiter.resolve(outcome)

    def _check(self, result: SessionResult) -> None:
        node, committed = self._node, self._committed[self._committed_before :]
        if result.status is Status.DONE:
            require(result in committed, "uncommitted renewal acknowledged", node.id, result)
            self._trace.count("renewal done")
        elif result not in committed:
            # The leader reads its state later, so an entry after the renewal may end the session.
            has_ended = bool(committed) and node.replica.machine.session(self._session) is None
            require(has_ended, "live session reported as expired", node.id, result)
