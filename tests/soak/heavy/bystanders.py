"""Light clients on every node, which neither the workload nor the fault may harm."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.soak.heavy.checks import check_lease
from tests.soak.heavy.client import APIS
from tests.soak.heavy.context import StepContext
from tests.soak.heavy.watchers import Watchers
from tests.soak.hosts import Host

LEASE_TTL_SECONDS = 10
WRITE_INTERVAL_SECONDS = 0.25
VALUE_BYTES = 101


class Lease:
    """A lease that clientv3 keeps alive. With one node, it shares the workload's connection."""

    def __init__(
        self, context: StepContext, nodes: Sequence[Host], owner: str = "bystander"
    ) -> None:
        self._context = context
        self._nodes = [node.node_id for node in nodes]
        self._key = f"leases/{context.revision}/{owner}/{'-'.join(self._nodes)}"
        self.job = context.client.start(
            "lease", "grpc", nodes, key=self._key, ttl=LEASE_TTL_SECONDS
        )

    def check(self, leader: Host) -> list[str]:
        has_key = leader.request("GET", f"/kv/{self._key}")[0] != 404
        impact = self._context.impact
        return check_lease(self._key, self._nodes, self.job.reports, impact, has_key=has_key)


@contextmanager
def bystanders(context: StepContext) -> Iterator[None]:
    """Watch, write and renew leases through every node; add the violations to the context."""
    hosts = context.hosts
    routes = list(itertools.product(APIS, hosts.all))
    watchers = Watchers(context, "watched/")
    for api, node in routes:
        watchers.add(api, node)
    leases = [
        Lease(context, nodes) for node in hosts.all for nodes in ([node], hosts.starting_at(node))
    ]
    for lease in leases:
        lease.job.result()
    stopped = threading.Event()

    def write() -> None:
        for api, node in itertools.cycle(routes):
            watchers.write(api, node, VALUE_BYTES)
            if stopped.wait(WRITE_INTERVAL_SECONDS):
                return

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    try:
        yield
    finally:
        stopped.set()
        writer.join()
    context.violations += watchers.check()
    leader_id = hosts.settle()["node_id"]
    leader = next(host for host in hosts.all if host.node_id == leader_id)
    for lease in leases:
        context.violations += lease.check(leader)
