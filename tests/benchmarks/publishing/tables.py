"""Turns benchmark results into the tables of the performance page."""

from __future__ import annotations

from statistics import median
from typing import TYPE_CHECKING

from tests.benchmarks.frontends import Throughput
from tests.benchmarks.growth import BASELINE, KINDS, ROWS
from tests.benchmarks.harness.cases import WAN_CASES, Case
from tests.benchmarks.harness.report import ETCD, OURS, Report

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from tests.benchmarks.publishing.jobs import Result

_KINDS = {"write": "writes", "read": "reads", "lease": "lease reads"}


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a Markdown table."""
    lines = [head, ["---"] * len(head), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines).replace("|  |", "| |")


def number(value: float) -> str:
    """Format a value with at most three significant digits."""
    if value < 1:
        return f"{value:.2f}"
    if value < 100:
        return f"{value:.1f}"
    return f"{float(f'{value:.3g}'):,.0f}"


def merged(results: Mapping[str, Result]) -> Report:
    """Merge the results of several jobs."""
    report = Report()
    for result in results.values():
        report.merge(result.data)
    return report


def comparison(results: Mapping[str, Result]) -> str:
    """Tabulate request rates, their ratio, and the CPU time per request of both stores."""
    report = merged(results)
    rows = []
    for case, stores in report.cases.items():
        both = stores[OURS], stores[ETCD]
        rates = [number(median(run.rate for run in runs)) for runs in both]
        spent = [number(1000 * median(run.cpu_seconds for run in runs)) for runs in both]
        rows.append([case.short_name, *rates, f"{median(report.ratios(case)):.2f}", *spent])
    return table(["per second", OURS, ETCD, "ratio", "µs", "etcd µs"], rows)


def latency(results: Mapping[str, Result]) -> str:
    """Tabulate the median latency of a single client."""
    report = merged(results)
    rows = []
    for case, stores in report.cases.items():
        if case.clients == 1:
            latencies = [
                f"{median(run.p50_ms for run in stores[name]):.2f}" for name in (OURS, ETCD)
            ]
            ratio = f"{median(report.ratios(case, 'p50_ms')):.2f}"
            rows.append([str(case).removesuffix(", 1 client"), *latencies, ratio])
    return table(["median latency (ms)", OURS, ETCD, "ratio"], rows)


def more_cores(results: Mapping[str, Result]) -> str:
    """Tabulate a node's throughput on one core, on two, and on two with frontends."""
    rows = [
        [case, *(number(each.rate) for each in setups)] for case, setups in _throughputs(results)
    ]
    return table(["per second", "1 core", "2 cores", "2 + frontends"], rows)


def frontend_cpu(results: Mapping[str, Result]) -> str:
    """Tabulate the CPU time per request of the main process and the frontends."""
    rows = [
        [case, *map(number, (two.main_us, frontends.main_us, frontends.frontend_us))]
        for case, (_, two, frontends) in _throughputs(results)
    ]
    return table(["CPU µs per request", "no frontends", "main", "frontends"], rows)


def _throughputs(results: Mapping[str, Result]) -> Iterator[tuple[str, list[Throughput]]]:
    for case, nodes in results["frontends"].data.items():
        yield case, [Throughput(*each) for each in nodes]


def lifecycle(results: Mapping[str, Result]) -> str:
    """Tabulate the measurements that are not request rates."""
    report = merged(results)
    return table(
        ["", OURS, ETCD],
        (
            [what, *(number(median(stores[name])) for name in (OURS, ETCD))]
            for what, stores in report.lifecycle.items()
        ),
    )


def wan(results: Mapping[str, Result]) -> str:
    """Tabulate the median latency between distant members."""
    report = merged(results)
    rows = []
    for case in WAN_CASES:
        if case.target != "leader":
            continue
        latencies = [
            f"{median(run.p50_ms for run in report.cases[each][name]):.0f}"
            for each in (case, case._replace(target="follower"))
            for name in (OURS, ETCD)
        ]
        what = "write" if case.kind == "write" else "linearizable read"
        rows.append([f"{what}, {case.clients} client{'s' * (case.clients > 1)}", *latencies])
    return table(["median latency (ms)", "leader", ETCD, "follower", ETCD], rows)


def growth(results: Mapping[str, Result]) -> str:
    """Tabulate throughput relative to the baseline, memory, and restart time."""
    rows = []
    for name, result in results.items():
        row, report = ROWS[name.removeprefix("growth-")], result.report()
        shares = []
        for kind in KINDS:
            runs = report.cases[Case(kind, 64)]
            pairs = zip(runs[OURS], runs[BASELINE], strict=True)
            shares.append(
                f"{100 * median(our.rate / baseline.rate for our, baseline in pairs):.0f}%"
            )
        memory, seconds = (median(stores[OURS]) for stores in report.lifecycle.values())
        rows.append([row.name, *shares, f"{memory:.0f} MiB", f"{seconds:.1f} s"])
    return table(["", *(_KINDS[kind] for kind in KINDS), "memory", "restart"], rows)
