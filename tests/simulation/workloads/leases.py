"""Clients that keep a key alive with an etcd lease."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.service import EtcdService
from tests.simulation.plan import Plan
from tests.simulation.workloads.ttl import SECOND_MS, TtlHolder
from tests.simulation.world.cluster import Cluster
from tests.simulation.world.etcd_store import call_service
from tests.simulation.world.node import Node
from tests.support.raft.invariants import require


class LeaseHolder(TtlHolder):
    """A client that chooses its lease IDs and sends keep-alives to random nodes."""

    def __init__(self, number: int, cluster: Cluster, rng: random.Random, plan: Plan) -> None:
        super().__init__(number, cluster, rng, plan)
        self._plan = plan
        self._lease = 0
        self._kept_alive_ms = 0.0  # send time of the last successful grant or keep-alive

    def on_expired(self) -> None:
        """Check the key's lifetime and drop the expired lease."""
        super().on_expired()
        self._lease = 0

    def _renew(self, node: Node) -> None:
        """Send the next request that keeps the key alive: grant, put or keep-alive."""
        now_ms, lease = self._cluster.agenda.now_ms, self._lease
        if not lease:
            self._grant(node, now_ms)
        elif self._renewed_ms is None:
            put = pb.PutRequest(key=self._key, value=b"here", lease=lease)
            self._call(node, lease, lambda service: service.put(put), lambda _: self._on_put(lease))
        else:
            self._keep_alive(node, lease, now_ms)

    def _grant(self, node: Node, now_ms: float) -> None:
        lease = 1 + self._rng.getrandbits(62)
        request = pb.LeaseGrantRequest(ID=lease, TTL=self._ttl_ms // SECOND_MS)

        def on_granted(response: pb.LeaseGrantResponse) -> None:
            if not self._lease:  # otherwise an earlier grant has already succeeded
                self._lease, self._kept_alive_ms = lease, now_ms
                self._min_lifetime_ms = self._plan.min_lifetime_ms(response.TTL * SECOND_MS)

        self._call(node, lease, lambda service: service.lease_grant(request), on_granted)

    def _on_put(self, lease: int) -> None:
        if lease == self._lease:
            self._renewed(self._kept_alive_ms)

    def _keep_alive(self, node: Node, lease: int, now_ms: float) -> None:
        def invoke(service: EtcdService) -> object:
            outcomes: list[object] = []
            service.renew_lease(lease, outcomes.append)  # The simulated store blocks.
            return outcomes[0]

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
        """Send a request about a lease and handle the response. Error codes are trusted."""

        def on_outcome(outcome: object) -> None:
            if isinstance(outcome, EtcdError):
                if outcome.code is Code.NOT_FOUND:
                    if lease == self._lease:  # otherwise the client has a newer lease by now
                        self._lease = 0
                    return
                is_expected = outcome.code in {Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED}
                require(is_expected, "unexpected rejection", outcome.text)
            elif outcome is not None:
                self._cluster.trace.count("lease request done")
                on_response(outcome)

        call_service(node, invoke, on_outcome)
