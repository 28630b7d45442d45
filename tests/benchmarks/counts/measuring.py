"""Runs a workload in lockstep, and collects what the members' event loops executed."""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.benchmarks.comparison import client
from tests.benchmarks.comparison.clusters import Anchor, running
from tests.benchmarks.comparison.workloads import Workload
from tests.benchmarks.counts import lockstep
from tests.benchmarks.counts.member.sitecustomize import START, STOP
from tests.support.programs import strace

UNITS = "bytecodes", "calls", "system calls"
# The waits for other threads depend on the machine's load.
_UNCOUNTED = ",".join(["futex", *lockstep.SHIM_SYSTEM_CALLS])
_INDEXING_SECONDS = 0.5  # in which the members index the loaded keys in the background

Counts = dict[str, Counter[str]]
"""The work of one request, summed over the members: by unit, and then by function."""


def count(store: Anchor, workload: Workload) -> Counts:
    """Run a workload that has ``waves`` on a new cluster."""
    client.program()  # fetched now, because ``running`` leaves the network
    strace.command()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        store = store._replace(command_prefix=lockstep.command_prefix(directory))
        (cluster,) = stack.enter_context(running([store]))
        endpoints = cluster.endpoints()
        pids = [member.main_pid() for member in cluster.leader_first()]
        scheduler = stack.enter_context(lockstep.scheduled(pids, directory))
        scheduler.run(_prepare_cluster, endpoints, workload)
        scheduler.idle(_INDEXING_SECONDS)
        load = scheduler.run(stack.enter_context, client.prepared(endpoints, workload))
        scheduler.step(START)
        with _counting_system_calls(pids) as system_calls:
            scheduler.run(load.run)
        scheduler.step(STOP)
        requests = scheduler.run(load.result)["requests"]
        reports = [json.loads((directory / f"{pid}.json").read_text()) for pid in pids]
    counts: Counts = defaultdict(Counter)
    for report in [*reports, {"system calls": system_calls}]:
        for unit, totals in report.items():
            counts[unit].update({name: total / requests for name, total in totals.items()})
    return counts


def _prepare_cluster(endpoints: Sequence[str], workload: Workload) -> None:
    """Reach the steady state: for ``top``, a node records all of its first 2,000 requests."""
    reads = workload._replace(kind="get", stored_bytes=256, clients=250, waves=30)
    client.load_keys(endpoints, reads)
    with client.prepared(endpoints, reads) as load:
        load.run()
    client.load_keys(endpoints, workload)


@contextmanager
def _counting_system_calls(pids: Sequence[int]) -> Iterator[dict[str, int]]:
    """Yield a dictionary, and after the block fill it with the calls of these main threads."""
    command = [*strace.command(), "--summary-only", "--summary-columns=calls,name"]
    command += [f"--trace=!{_UNCOUNTED}", *(f"--attach={pid}" for pid in pids)]
    totals: dict[str, int] = {}
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            for _ in pids:
                if not (line := tracer.stderr.readline()).endswith(" attached\n"):
                    raise SystemExit(f"cannot count system calls: {line}")
            yield totals
        finally:
            tracer.terminate()
        for calls, *_, name in map(str.split, tracer.stderr):
            if calls.isdigit() and name != "total":
                totals[name] = int(calls)
