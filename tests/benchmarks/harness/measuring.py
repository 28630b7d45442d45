"""Measures one case on one store: what the clients observe, and the resources used."""

from __future__ import annotations

import contextlib
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tests.benchmarks.harness.wrk import LoadResult, cpu_seconds, run_wrk
from tests.support.cluster.processes import children_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.benchmarks.harness.cases import Case
    from tests.benchmarks.harness.stores import Store

_SYNCS = ",".join(
    f"syscalls:sys_enter_{call}"
    for call in ("fsync", "fdatasync", "io_submit")  # anchor syncs its log with io_submit
)


_OPENING_SECONDS = 2  # longer than opening all connections takes


class Measurement(NamedTuple):
    """The result of a run. The last three fields are per 1,000 requests, summed over all nodes.

    ``rate`` is in requests per second. ``sent_kib`` is the loopback traffic, including the
    clients'. ``syncs`` is None if ``perf`` cannot count them.
    """

    rate: float
    p50_ms: float
    p99_ms: float
    errors: float
    cpu_seconds: float
    sent_kib: float
    syncs: float | None


class _Run(NamedTuple):
    """The totals of one run. ``seconds`` is the duration that the clients measured."""

    requests: float
    seconds: float
    cpu_seconds: float
    sent_bytes: float
    syncs: float | None
    clients: list[LoadResult]

    def per_second(self) -> Measurement:
        """Convert the totals to rates."""
        thousands = self.requests / 1000
        return Measurement(
            self.requests / self.seconds,
            max(each.p50_ms for each in self.clients),
            max(each.p99_ms for each in self.clients),
            sum(each.errors for each in self.clients),
            self.cpu_seconds / thousands,
            self.sent_bytes / 1024 / thousands,
            None if self.syncs is None else self.syncs / thousands,
        )


def measure(store: Store, case: Case, seconds: int) -> Measurement:
    """Run a case for the given time."""
    return _count(store, case, seconds).per_second()


def measure_established(store: Store, case: Case, seconds: int) -> Measurement:
    """Run a case, excluding the cost of opening connections.

    wrk opens its connections when it starts. So the case runs twice, briefly and then ``seconds``
    longer, and the first run's totals are subtracted from the second's. The latencies are those of
    the whole second run.
    """
    short, long = (
        _count(store, case, each) for each in (_OPENING_SECONDS, _OPENING_SECONDS + seconds)
    )
    syncs = None if None in {short.syncs, long.syncs} else (long.syncs or 0) - (short.syncs or 0)
    return _Run(
        long.requests - short.requests,
        long.seconds - short.seconds,
        long.cpu_seconds - short.cpu_seconds,
        long.sent_bytes - short.sent_bytes,
        syncs,
        long.clients,
    ).per_second()


def _count(store: Store, case: Case, seconds: int) -> _Run:
    leader, *followers = store.urls()
    urls = {"leader": [leader], "follower": followers[:1], "spread": [leader, *followers]}
    before = _cpu_seconds(store), _loopback_bytes()
    with _counted_syncs(store) as syncs:
        results = _run(store, urls[case.target], case, seconds)
    requests = sum(each.requests for each in results)
    assert requests, f"no response within {seconds} s: the machine is too busy"
    return _Run(
        requests,
        requests / sum(each.rate for each in results),
        _cpu_seconds(store) - before[0],
        _loopback_bytes() - before[1],
        syncs[0] if syncs else None,
        results,
    )


def _run(store: Store, urls: list[str], case: Case, seconds: int) -> list[LoadResult]:
    """Run the load, with the clients divided among the URLs."""
    script = store.script(case.kind, case.value_bytes, case.keys)
    with ThreadPoolExecutor(len(urls)) as pool:
        share = max(1, case.clients // len(urls))
        return list(pool.map(lambda url: run_wrk(url, script, 1, share, seconds), urls))


def _cpu_seconds(store: Store) -> float:
    return sum(map(cpu_seconds, store.node_processes()))


def _loopback_bytes() -> int:
    found = re.search(r"lo:\s*(\d+)", Path("/proc/net/dev").read_text())
    return int(found[1]) if found else 0


@contextlib.contextmanager
def _counted_syncs(store: Store) -> Iterator[list[int]]:
    """Yield a list that receives the nodes' sync count after the block, if perf is available."""
    counted: list[int] = []
    if shutil.which("perf") is None:
        yield counted
        return
    threads = ",".join(
        thread.name
        for process in store.node_processes()
        for each in (process, *children_of(process))
        for thread in Path(f"/proc/{each}/task").iterdir()
    )
    perf = subprocess.Popen(
        ["perf", "stat", "-x;", "-e", _SYNCS, "-t", threads],
        stderr=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        text=True,
    )
    try:
        yield counted
    finally:
        perf.send_signal(2)
        output = perf.communicate()[1]
        found = re.findall(r"^(\d+);", output, re.MULTILINE)
        if found:
            counted.append(sum(map(int, found)))
