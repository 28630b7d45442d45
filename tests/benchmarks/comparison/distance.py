"""The latency of requests when the members are far apart, and each client is beside its member."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean
from typing import NamedTuple

from tests.benchmarks.comparison.client import load_keys, prepared
from tests.benchmarks.comparison.clusters import Cluster, running
from tests.benchmarks.comparison.delay import measure_round_trip_ms
from tests.benchmarks.comparison.results import Row, Samples
from tests.benchmarks.comparison.runs import Plan, alternating, hooked
from tests.benchmarks.comparison.workloads import Workload

ROUND_TRIPS_MS = 2, 10, 60
TOLERANCE, TOLERANCE_MS = 0.05, 0.3  # a measured round trip may deviate by the larger of these
WARM_UP, WARM_UP_SECONDS = Workload("put", 1, connections=3), 1.0
LEADER, FOLLOWER = 0, 1  # positions in a cluster's endpoints
_ALL_KEYS = '{"key": "AA==", "range_end": "AA=="}'


class Case(NamedTuple):
    """A row: a kind of workload, and the members that its clients connect to."""

    title: str
    kind: str
    members: Sequence[int]
    clients: int = 1
    pause_ms: int = 0

    def workload(self, sizes: Mapping[str, int]) -> Workload:
        """Return the load. It has few keys, because checking each one takes a round trip."""
        clients = sizes.get("clients", self.clients)
        return Workload(
            self.kind,
            clients,
            stored_bytes=256,
            keys=clients,
            watchers=1,
            connections=len(self.members),
            pause_ms=self.pause_ms,
        )._replace(**sizes)


CASES = {
    "put-follower": Case("Put on a follower", "put", [FOLLOWER]),
    "lock-follower": Case("Lock and unlock on a follower", "lock", [FOLLOWER]),
    "get-follower": Case("Get on a follower", "get", [FOLLOWER]),
    "watch": Case("Leader's put to a follower's watcher", "remote-watch", [LEADER, FOLLOWER]),
    "put-leader": Case("Put on the leader", "put", [LEADER]),
    "lock-leader": Case("Lock and unlock on the leader", "lock", [LEADER]),
    "get-leader": Case("Get on the leader", "get", [LEADER]),
    # Clients without pauses fall into step with the rounds, and hide a wait for the previous one.
    "put-random": Case("Put on the leader", "put", [LEADER], 8, 40),
    "get-random": Case("Get on the leader", "get", [LEADER], 8, 40),
}


def distance(
    plan: Plan, round_trips_ms: Sequence[int] | None = None, names: Sequence[str] | None = None
) -> Iterator[Row]:
    """Measure these rows, or all. Those of one round trip share their clusters."""
    for round_trip_ms in round_trips_ms or ROUND_TRIPS_MS:
        with running(plan.stores, round_trip_ms) as clusters:
            for cluster in clusters:
                with prepared(cluster.endpoints(), WARM_UP, WARM_UP_SECONDS) as load:
                    load.run()
            measured = {each.name: _verify_delay(each, round_trip_ms) for each in clusters}
            for name in names or CASES:
                case = CASES[name]
                workload = case.workload(plan.sizes)
                samples: Samples = {cluster.name: [] for cluster in clusters}
                for cluster in clusters:
                    cluster.leader_first()[0].call("kv/deleterange", _ALL_KEYS)
                    if workload.needs_keys:
                        load_keys(cluster.endpoints(), workload)
                for cluster in alternating(clusters, plan.runs):
                    figures = _run(plan, cluster, case)
                    figures["round_trip_ms"] = measured[cluster.name]
                    samples[cluster.name].append(figures)
                yield Row(f"{name} at {round_trip_ms} ms", case.title, workload.clients, samples)


def _verify_delay(cluster: Cluster, wanted_ms: int) -> float:
    """Print the leader's round trips and return their mean. Exit if one is inaccurate."""
    leader, *followers = cluster.leader_first()
    found = [measure_round_trip_ms(each.host, leader.namespace) for each in followers]
    print(
        f"round trips of {cluster.name}'s leader: {found[0]:.2f} and {found[1]:.2f} ms to its "
        f"followers, {measure_round_trip_ms(leader.host):.2f} ms to the clients",
        flush=True,
    )
    for each in found:
        if not math.isclose(each, wanted_ms, rel_tol=TOLERANCE, abs_tol=TOLERANCE_MS):
            raise SystemExit(
                f"a round trip takes {each:.2f} ms, not {wanted_ms}; use a quiet machine"
            )
    return fmean(found)


def _run(plan: Plan, cluster: Cluster, case: Case) -> dict[str, float]:
    term, endpoints = cluster.term(), cluster.endpoints()
    chosen = [endpoints[member] for member in case.members]
    with prepared(chosen, case.workload(plan.sizes), plan.seconds) as load, hooked(plan, cluster):
        before = cluster.cpu_seconds()
        load.run()
        cpu_seconds = cluster.cpu_seconds() - before
        result = load.result()
    return {
        "p50_ms": result["p50_ms"],
        "p99_ms": result["p99_ms"],
        "rate": result["requests"] / result["seconds"],
        "cpu_us": 1e6 * cpu_seconds / result["requests"],
        "elections": cluster.term() - term,
    }
