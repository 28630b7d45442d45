"""Clients of a simulated cluster whose keys have a lease, by etcd's calls."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.raft.invariants import require
from tests.simulation.ending import SECOND_MS, TtlHolder
from tests.simulation.foreign import call_service

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from anchor.etcd.service import EtcdService
    from tests.simulation.cluster import Cluster
    from tests.simulation.node import Node
    from tests.simulation.plan import Plan


class LeaseHolder(TtlHolder):
    """One of them. It numbers its leases, and keeps them alive through any node."""

    def __init__(self, number: int, cluster: Cluster, chance: random.Random, plan: Plan) -> None:
        super().__init__(number, cluster, chance, plan)
        self._plan = plan
        self._lease = 0
        self._kept_alive_ms = 0.0  # when the last answer that gave it its time was asked for

    def on_expired(self) -> None:
        """The key has ended, and its lease."""
        super().on_expired()
        self._lease = 0

    def _renew(self, node: Node) -> None:
        """Do the next thing that keeps the key: grant, put, or keep alive."""
        now_ms, lease = self._cluster.agenda.now_ms, self._lease
        if not lease:
            self._grant(node, now_ms)
        elif self._renewed_ms is None:
            put = pb.PutRequest(key=self._key, value=b"here", lease=lease)
            self._call(node, lease, lambda service: service.put(put), lambda _: self._on_put(lease))
        else:
            self._keep_alive(node, lease, now_ms)

    def _grant(self, node: Node, now_ms: float) -> None:
        lease = 1 + self._chance.getrandbits(62)
        request = pb.LeaseGrantRequest(ID=lease, TTL=self._ttl_ms // SECOND_MS)

        def on_granted(response: pb.LeaseGrantResponse) -> None:
            if not self._lease:  # else another question was answered sooner
                self._lease, self._kept_alive_ms = lease, now_ms
                self._min_lifetime_ms = self._plan.min_lifetime_ms(response.TTL * SECOND_MS)

        self._call(node, lease, lambda service: service.lease_grant(request), on_granted)

    def _on_put(self, lease: int) -> None:
        if lease == self._lease:
            self._renewed(self._kept_alive_ms)

    def _keep_alive(self, node: Node, lease: int, now_ms: float) -> None:
        def invoke(service: EtcdService) -> pb.LeaseKeepAliveResponse:
            return service.renew_lease(pb.LeaseKeepAliveRequest(ID=lease))

        def on_response(response: pb.LeaseKeepAliveResponse) -> None:
            if lease != self._lease:
                return
            if response.TTL:
                self._kept_alive_ms = max(now_ms, self._kept_alive_ms)
                self._renewed(self._kept_alive_ms)
            else:
                self._lease = 0

        self._call(node, lease, invoke, on_response)

    def _call(
        self,
        node: Node,
        lease: int,
        invoke: Callable[[EtcdService], object],
        on_response: Callable[[Any], None],
    ) -> None:
        """Ask about a lease, and see the answer; what an error says is taken at its word."""

        def on_outcome(outcome: object) -> None:
            if isinstance(outcome, EtcdError):
                if outcome.code is Code.NOT_FOUND:
                    if lease == self._lease:  # else it has had another one since it asked
                        self._lease = 0
                    return
                is_expected = outcome.code in {Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED}
                require(is_expected, "refused", outcome.text)
            elif outcome is not None:
                self._cluster.trace.count("lease kept")
                on_response(outcome)

        call_service(node, invoke, on_outcome)
