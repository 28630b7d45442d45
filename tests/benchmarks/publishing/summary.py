"""The README's tables, which have a few rows of each comparison with etcd.

A row gives the range over all setups in which it was measured, so that no choice of a setup can
favour either store.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tests.benchmarks.comparison.deployments import DISK_ROWS
from tests.benchmarks.comparison.results import ETCD, OURS
from tests.benchmarks.comparison.workloads import GROUPS
from tests.benchmarks.publishing.commands import SHORT_COMMAND
from tests.benchmarks.publishing.tables import interval, label, paragraph, table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.benchmarks.comparison.results import Row
    from tests.benchmarks.publishing.saved import Setup

RATE_SECTIONS = "workloads", "disks", "production"
RATES = "put-1", "put", "txn", "lock", "get-1", "get"
COST_SECTIONS = "distance", "failover", "footprint", "commands"
COSTS = {  # the title, the figure and the unit of each row in which less is better
    "put-follower": ("Put on a follower, members 2 to 60 ms apart", "p50_ms", "ms"),
    "put-leader": ("Put on the leader, members 2 to 60 ms apart", "p50_ms", "ms"),
    "killed": ("Failover after the leader's process is killed", "value", "s"),
    "unplugged": ("Failover after the leader's host is lost", "value", "s"),
    "frozen": ("Failover after the leader freezes", "value", "s"),
    "idle-rss": ("Memory (RSS) of an empty member", "value", "MiB"),
    "loaded-rss": ("Memory (RSS) with a million small keys", "value", "MiB"),
    SHORT_COMMAND: ("Start of a command, as CPU time with TLS", "value", "ms"),
}


def subject(row: Row) -> str:
    """Return what a row measures, without the disk or the distance that its name may add."""
    return re.split(r" (?:on|at) ", row.name)[0]


def overall(rows: Sequence[Row]) -> str:
    """State the lowest and the highest ratio of all writes, and of all reads."""
    writes, reads = (
        interval(row.ratio() for row in rows if subject(row) in names)
        for names in ({*GROUPS["writes"], *DISK_ROWS}, GROUPS["reads"])
    )
    return paragraph(
        f"Depending on the workload and the setup, anchor writes at {writes} times etcd's rate, "
        f"and reads at {reads} times."
    )


def rates(rows: Sequence[Row]) -> str:
    """Tabulate the ratios of the chosen workloads, and of the one with the lowest ratio."""
    worst = subject(min(rows, key=lambda row: row.ratio()))
    workloads = _by_subject(rows)
    lines = []
    for name, setups in workloads.items():
        if name in {*RATES, worst}:
            note = f" (anchor's worst of {len(workloads)} workloads)" if name == worst else ""
            ratios = interval(row.ratio() for row in setups)
            lines.append([f"{label(setups[0])}{note}", ratios, len(setups)])
    return table(["Requests per second", f"{OURS} ÷ {ETCD}", "Setups"], lines)


def costs(rows: Sequence[Row]) -> str:
    """Tabulate each store's medians in those of the chosen rows that have been measured."""
    measured, stores = _by_subject(rows), (OURS, ETCD)
    lines = []
    for name, (title, figure, unit) in COSTS.items():
        if setups := measured.get(name):
            ranges = (interval(row.median(store, figure) for row in setups) for store in stores)
            lines.append([title, *(f"{each} {unit}" for each in ranges)])
    return table(["Less is better", *stores], lines)


def _by_subject(rows: Sequence[Row]) -> dict[str, list[Row]]:
    found: dict[str, list[Row]] = {}
    for row in rows:
        found.setdefault(subject(row), []).append(row)
    return found


def conditions(setup: Setup) -> str:
    """State the versions, the processor and the limits of the comparison."""
    processor = setup.machine.partition(" with ")[0]
    return paragraph(
        f"anchor {setup.version} and etcd {setup.etcd} each ran three members, which shared "
        f"{processor} with etcd's Go client. Rates come from runs of {setup.seconds:g} s in up to "
        "four setups: on a fast virtual disk, on that disk with TLS, a user and anchor's backups, "
        "and on emulated disks with ext4 and with XFS. The distances were simulated. An anchor "
        "node serves on one core, so etcd should gain on larger hosts."
    )
