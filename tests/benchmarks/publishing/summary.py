"""The README's table, which has a few rows of each comparison with etcd."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.benchmarks.comparison.results import ETCD, OURS, number
from tests.benchmarks.publishing.tables import label, listed, paragraph, table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.benchmarks.comparison.results import Row
    from tests.benchmarks.publishing.saved import Setup

SECTIONS = "workloads", "distance", "failover", "footprint"
RATES = "put-1", "put", "get"
COSTS = {  # the title, the figure and the unit of each row in which less is better
    "put-follower at 10 ms": ("Put on a follower, zones 10 ms apart", "p50_ms", " ms"),
    "put-leader at 10 ms": ("Put on the leader, zones 10 ms apart", "p50_ms", " ms"),
    "killed": ("Failover after the leader crashes", "value", " s"),
    "frozen": ("Failover after the leader freezes", "value", " s"),
    "idle-rss": ("Memory (RSS) of an empty member", "value", " MiB"),
    "loaded-rss": ("Memory (RSS) with a million small keys", "value", " MiB"),
}


def tabulate(workloads: Sequence[Row], others: Sequence[Row]) -> str:
    """Tabulate the chosen rows, and the workload in which anchor compares worst."""
    worst = min(workloads, key=lambda row: row.ratio())
    note = f" (anchor's worst of {len(workloads)} workloads)"
    lines = [
        _line(row, label(row) + (note if row is worst else ""), "rate", "/s")
        for row in workloads
        if row.name in RATES or row is worst
    ]
    lines += [_line(row, *COSTS[row.name]) for row in others if row.name in COSTS]
    return table(["Median", OURS, ETCD], lines)


def _line(row: Row, title: str, figure: str, unit: str) -> list[str]:
    return [title, *(number(row.median(store, figure)) + unit for store in (OURS, ETCD))]


def conditions(setups: Sequence[Setup]) -> str:
    """State the versions, the processors and the limits of the comparison."""
    ours = listed((setup.version for setup in setups), "or")
    theirs = listed((setup.etcd for setup in setups), "or")
    cores = listed((setup.machine.partition(" with ")[0] for setup in setups), "or")
    return paragraph(
        f"anchor {ours} and etcd {theirs} each ran three members, which shared {cores} with "
        "etcd's Go client; the zones were simulated. An anchor node serves on one core, while etcd "
        "can use all, so etcd should gain on larger hosts, which are unmeasured."
    )
