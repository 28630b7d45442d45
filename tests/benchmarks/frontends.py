"""``python -m tests.benchmarks.frontends``: the effect of more cores and of frontends.

Three single-node clusters take the same load in turn: on one core, on two, and on two with
``--workers``. The clients share those cores. The main process's CPU time per request bounds a
node's throughput, and the frontends' share shows how many of them it can keep busy. Needs wrk and
two cores.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from tests.benchmarks.harness.stores import VALUE
from tests.benchmarks.harness.wrk import cpu_seconds, run_wrk
from tests.cluster.processes import Cluster, children_of, running_cluster

if TYPE_CHECKING:
    from collections.abc import Iterator

KEYS = 1000
_SCRIPTS = {
    "writes": f'return wrk.format("PUT", "/kv/key" .. math.random({KEYS}), nil, "{VALUE}")',
    "linearizable reads": f'return wrk.format("GET", "/kv/key" .. math.random({KEYS}))',
}


class Setup(NamedTuple):
    """A node's cores and frontend count."""

    cores: int
    workers: int


class Throughput(NamedTuple):
    """Requests per second, and CPU µs per request in the main process and in the frontends."""

    rate: float
    main_us: float
    frontend_us: float


@contextmanager
def on_cores(count: int) -> Iterator[None]:
    """Restrict the processes started during the block to ``count`` cores."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:count])
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def measure(cluster: Cluster, script: str, clients: int, seconds: int) -> Throughput:
    """Run one load and return its result."""
    (node,) = cluster.nodes
    assert node.process is not None
    main_process, *frontends = children_of(node.process.pid)
    before = [cpu_seconds(main_process), sum(map(cpu_seconds, frontends))]
    url = f"http://127.0.0.1:{node.http_port}"
    results = run_wrk(url, f"request = function() {script} end", 1, clients, seconds)
    after = [cpu_seconds(main_process), sum(map(cpu_seconds, frontends))]
    assert not results.errors
    spent = [
        1e6 * (late - early) / results.requests for early, late in zip(before, after, strict=True)
    ]
    return Throughput(results.rate, *spent)


def compare(
    clusters: dict[Setup, Cluster], script: str, clients: int, arguments: argparse.Namespace
) -> list[Throughput]:
    """Return the median result of each cluster."""
    found: dict[Setup, list[Throughput]] = {setup: [] for setup in clusters}
    for _ in range(arguments.runs):
        for setup, cluster in clusters.items():
            with on_cores(setup.cores):
                found[setup].append(measure(cluster, script, clients, arguments.seconds))
    return [Throughput(*map(median, zip(*runs, strict=True))) for runs in found.values()]


@contextmanager
def running(setup: Setup) -> Iterator[Cluster]:
    """Yield a running single-node cluster with the keys loaded."""
    lines = "\n".join(json.dumps({"key": f"key{n + 1}", "value": VALUE}) for n in range(KEYS))
    as_lines = {"Content-Type": "application/x-ndjson"}
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        with on_cores(setup.cores):
            starting = running_cluster(Path(name), 1, "--workers", str(setup.workers))
            cluster = stack.enter_context(starting)
        assert cluster.nodes[0].request("POST", "/kv", lines.encode(), as_lines)[0] == 200
        yield cluster


def main() -> int:
    """Run the nodes, and compare them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--clients", type=int, nargs="+", default=[64, 256])
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--json", type=Path, help="write the medians to this file")
    arguments = parser.parse_args()
    setups = Setup(1, 0), Setup(2, 0), Setup(2, arguments.workers)
    results = {}
    with ExitStack() as stack:
        clusters = {setup: stack.enter_context(running(setup)) for setup in setups}
        for kind, script in _SCRIPTS.items():
            for clients in arguments.clients:
                case = f"{kind}, {clients} clients"
                results[case] = compare(clusters, script, clients, arguments)
                for (cores, workers), served in zip(clusters, results[case], strict=True):
                    print(
                        f"{case}, cores {cores}, --workers {workers}: {served.rate:,.0f}/s; "
                        f"{served.main_us:.1f} µs in the main process, "
                        f"{served.frontend_us:.1f} µs in the frontends",
                        flush=True,
                    )
    if arguments.json:
        arguments.json.write_text(json.dumps(results) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
