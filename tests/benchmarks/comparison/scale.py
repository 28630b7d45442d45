"""Large numbers of keys: the cost of reads, memory, and the time to restart."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from statistics import median

from tests.benchmarks.comparison.client import load_keys
from tests.benchmarks.comparison.clusters import Cluster, Etcd, running
from tests.benchmarks.comparison.results import Row, Samples
from tests.benchmarks.comparison.runs import Plan, measure
from tests.benchmarks.comparison.workloads import ROWS, Workload
from tests.support.waiting import eventually

GROWTH_ROWS = ("page", "count", "get")
GROWTH_SIZES = {"keys": 2_000_000, "stored_bytes": 128}
SMALL_KEYS = Workload("load", 1, stored_bytes=18, keys=1_000_000)


def growth(plan: Plan) -> Iterator[Row]:
    """Measure anchor's reads with a hundredth, a tenth and all of the keys."""
    sizes, loaded = GROWTH_SIZES | plan.sizes, 0
    with running([store for store in plan.stores if not isinstance(store, Etcd)]) as clusters:
        for keys in (max(1, sizes["keys"] // share) for share in (100, 10, 1)):
            workloads = {
                name: ROWS[name]._replace(**sizes | {"keys": keys}) for name in GROWTH_ROWS
            }
            for cluster in clusters:
                load_keys(cluster.endpoints(), workloads["get"]._replace(first_key=loaded))
            loaded = keys
            for name, workload in workloads.items():
                samples = measure(plan, clusters, workload)
                yield Row(f"{name}/{keys}", workload.title, workload.clients, samples)


def footprint(plan: Plan) -> Iterator[Row]:
    """Measure an empty member, and one with a million small keys."""
    workload = SMALL_KEYS._replace(**plan.sizes)
    keys = f"{workload.keys:,} keys"

    def load_rate(cluster: Cluster) -> float:
        began = time.monotonic()
        load_keys(cluster.endpoints(), workload)
        rate = workload.keys / (time.monotonic() - began)
        cluster.settle()
        return rate

    with running(plan.stores) as clusters:

        def row(name: str, title: str, figure: Callable[[Cluster], float], runs: int = 1) -> Row:
            samples: Samples = {
                cluster.name: [{"value": figure(cluster)} for _ in range(runs)]
                for cluster in clusters
            }
            return Row(name, title, 0, samples)

        def memory_rows(name: str, when: str) -> Iterator[Row]:
            for kind in ("Rss", "Pss"):
                title = f"{kind.upper()} {when} (MiB)"
                yield row(f"{name}-{kind.lower()}", title, partial(_memory_mebibytes, kind))

        # The first run can include the work that follows a start, which the median omits.
        idle_percent = partial(_idle_percent, plan.seconds)
        yield row("idle-cpu", "CPU when idle (% of a core)", idle_percent, plan.runs)
        yield from memory_rows("idle", "when empty")
        yield row("load", "Loading in transactions (keys/s)", load_rate)
        yield from memory_rows("loaded", f"with {keys}")
        yield row("restart", f"Restart with {keys} (s)", _restart_seconds, plan.runs)


def _idle_percent(seconds: float, cluster: Cluster) -> float:
    cluster.settle()
    before = cluster.cpu_seconds()
    time.sleep(seconds)
    return 100 * (cluster.cpu_seconds() - before) / seconds / len(cluster.members)


def _memory_mebibytes(kind: str, cluster: Cluster) -> float:
    return median(member.memory_mebibytes(kind) for member in cluster.members)


def _restart_seconds(cluster: Cluster) -> float:
    """Kill a follower, and return the time from its start until it serves a linearizable read."""
    follower = cluster.leader_first()[-1]
    follower.kill()
    began = time.monotonic()
    follower.start()
    eventually("the member serves", follower.serves, poll_seconds=0.02)
    elapsed = time.monotonic() - began
    cluster.settle()
    return elapsed
