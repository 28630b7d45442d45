"""The time from the loss of the leader to the first successful write."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.benchmarks.comparison.client import prepared
from tests.benchmarks.comparison.clusters import Member, running
from tests.benchmarks.comparison.results import Row, Samples
from tests.benchmarks.comparison.runs import alternating
from tests.benchmarks.comparison.workloads import Workload

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.benchmarks.comparison.clusters import Cluster
    from tests.benchmarks.comparison.runs import Plan

# A killed leader's connections close. A disconnected one falls silent, like a host that loses
# power. A frozen one is silent too, but its kernel still accepts connections.
FAULTS = {"killed": Member.crash, "disconnected": Member.disconnect, "frozen": Member.freeze}


def failover(plan: Plan) -> Iterator[Row]:
    """Measure each fault. The client writes through the two other members."""
    with running(plan.stores) as clusters:
        for name, fault in FAULTS.items():
            samples: Samples = {cluster.name: [] for cluster in clusters}
            for cluster in alternating(clusters, plan.runs):
                samples[cluster.name].append(_lose_leader(cluster, fault))
            yield Row(name, f"First write after the leader is {name} (s)", 0, samples)


def _lose_leader(cluster: Cluster, fault: Callable[[Member], None]) -> dict[str, float]:
    cluster.settle()
    term, (leader, *others) = cluster.term(), cluster.leader_first()
    with prepared([member.endpoint for member in others], Workload("failover", 1)) as load:
        fault(leader)
        load.run()
        seconds = load.result()["p50_ms"] / 1000
    leader.kill()
    leader.start()
    cluster.wait_until_ready()
    return {"value": seconds, "elections": cluster.term() - term}
