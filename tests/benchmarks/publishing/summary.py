"""The README's table, which has a few rows of each comparison with etcd."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.benchmarks.comparison.results import ETCD, OURS, number
from tests.benchmarks.publishing.deployments import file_system
from tests.benchmarks.publishing.tables import label, paragraph, table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.benchmarks.comparison.results import Row
    from tests.benchmarks.publishing.saved import Setup

RATE_SECTIONS = "disks", "workloads"
RATES = "put-1 on ext4", "put on ext4", "txn on ext4", "lock on ext4", "get"
COST_SECTIONS = "distance", "failover", "footprint"
COSTS = {  # the title, the figure and the unit of each row in which less is better
    "put-follower at 10 ms": ("Put on a follower, zones 10 ms apart", "p50_ms", " ms"),
    "put-leader at 10 ms": ("Put on the leader, zones 10 ms apart", "p50_ms", " ms"),
    "killed": ("Failover after the leader crashes", "value", " s"),
    "frozen": ("Failover after the leader freezes", "value", " s"),
    "idle-rss": ("Memory (RSS) of an empty member", "value", " MiB"),
    "loaded-rss": ("Memory (RSS) with a million small keys", "value", " MiB"),
}


def tabulate(rates: Sequence[Row], costs: Sequence[Row]) -> str:
    """Tabulate the chosen rows, and the workload with the lowest ratio on any disk."""
    worst = min(rates, key=lambda row: row.ratio(), default=None)
    lines = []
    for row in rates:
        disk = f", {file_system(row)}" if file_system(row) else ""
        note = f" (anchor's worst of {len(rates)} workloads)" if row is worst else ""
        if row.name in RATES or row is worst:
            lines.append(_line(row, f"{label(row)}{disk}{note}", "rate", "/s"))
    lines += [_line(row, *COSTS[row.name]) for row in costs if row.name in COSTS]
    return table(["Median", OURS, ETCD], lines)


def _line(row: Row, title: str, figure: str, unit: str) -> list[str]:
    return [title, *(number(row.median(store, figure)) + unit for store in (OURS, ETCD))]


def conditions(setup: Setup) -> str:
    """State the versions, the processor and the limits of the comparison."""
    processor = setup.machine.partition(" with ")[0]
    return paragraph(
        f"anchor {setup.version} and etcd {setup.etcd} each ran three members, which shared "
        f"{processor} with etcd's Go client. Rows that name a file system had emulated disks with "
        "a journal and 1 ms per write, and the others a fast virtual disk without one. The zones "
        "were simulated. An anchor node serves on one core, so etcd should gain on larger hosts."
    )
