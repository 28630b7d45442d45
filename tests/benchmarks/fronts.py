"""``python -m tests.benchmarks.fronts``: what more cores, and front processes, do for a node.

Three nodes, each a cluster of its own, take turns under the same load: one on one core, one on two,
and one on two with ``--workers``. Their clients have the same cores. What counts is the processor
time of a request: that of the node's own process says how much one node can do where there are
cores enough, and that of the others how many of them it can keep busy. Needs wrk, and two cores.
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

from anchor.cli.config.default_workers import workers_for
from tests.benchmarks.stores import VALUE
from tests.benchmarks.wrk import cpu_seconds, run_wrk
from tests.cluster.processes import Cluster, children_of, running_cluster

if TYPE_CHECKING:
    from collections.abc import Iterator

KEYS = 1000
_SCRIPTS = {
    "writes": f'return wrk.format("PUT", "/kv/key" .. math.random({KEYS}), nil, "{VALUE}")',
    "linearizable reads": f'return wrk.format("GET", "/kv/key" .. math.random({KEYS}))',
}


class Setup(NamedTuple):
    """What a node has."""

    cores: int
    workers: int


class Served(NamedTuple):
    """Requests a second, and µs of processor time of each: the node's own, and the others'."""

    rate: float
    own_us: float
    others_us: float

    def rate_on(self, cores: int) -> float:
        """Work out what it does at most where each process, as many as by default, has a core.

        At most: more front processes gather fewer requests each, which costs the node's own more.
        """
        return 1e6 / max(self.own_us, self.others_us / workers_for(cores))


@contextmanager
def on_cores(count: int) -> Iterator[None]:
    """Have what is started meanwhile run on so many cores."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:count])
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def measure(cluster: Cluster, script: str, clients: int, seconds: int) -> Served:
    """Have so many clients ask for so long."""
    (node,) = cluster.nodes
    assert node.process is not None
    own, *fronts = children_of(node.process.pid)
    before = [cpu_seconds(own), sum(map(cpu_seconds, fronts))]
    url = f"http://127.0.0.1:{node.http_port}"
    figures = run_wrk(url, f"request = function() {script} end", 1, clients, seconds)
    after = [cpu_seconds(own), sum(map(cpu_seconds, fronts))]
    assert not figures.errors
    spent = [
        1e6 * (late - early) / figures.requests for early, late in zip(before, after, strict=True)
    ]
    return Served(figures.rate, *spent)


def compare(
    clusters: dict[Setup, Cluster], script: str, clients: int, asked: argparse.Namespace
) -> list[Served]:
    """Give the medians of each."""
    found: dict[Setup, list[Served]] = {setup: [] for setup in clusters}
    for _ in range(asked.runs):
        for setup, cluster in clusters.items():
            with on_cores(setup.cores):
                found[setup].append(measure(cluster, script, clients, asked.seconds))
    return [Served(*map(median, zip(*runs, strict=True))) for runs in found.values()]


@contextmanager
def running(setup: Setup) -> Iterator[Cluster]:
    """Give a node that has the keys."""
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
    asked = parser.parse_args()
    setups = Setup(1, 0), Setup(2, 0), Setup(2, asked.workers)
    figures = {}
    with ExitStack() as stack:
        clusters = {setup: stack.enter_context(running(setup)) for setup in setups}
        for kind, script in _SCRIPTS.items():
            for clients in asked.clients:
                case = f"{kind}, {clients} clients"
                figures[case] = compare(clusters, script, clients, asked)
                for (cores, workers), served in zip(clusters, figures[case], strict=True):
                    print(
                        f"{case}, cores {cores}, --workers {workers}: {served.rate:,.0f} a second; "
                        f"{served.own_us:.1f} µs of the node's own process, "
                        f"{served.others_us:.1f} µs of the others",
                        flush=True,
                    )
    if asked.json:
        asked.json.write_text(json.dumps(figures) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
