"""The tables of the comparisons on emulated disks and with the setup for production."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.benchmarks.comparison.results import ETCD, FLUSHES, OURS
from tests.benchmarks.publishing.tables import both, interval, label, table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.benchmarks.comparison.results import Row


def file_system(row: Row) -> str:
    """Return the file system of a row on emulated disks, or else an empty string."""
    return row.name.partition(" on ")[2]


def disk_rates(rows: Sequence[Row]) -> str:
    """Tabulate the rates, the range of the runs' ratios, and the flushes per request."""
    lines = (
        [
            row.title,
            row.clients,
            file_system(row),
            *both(row, "rate"),
            interval(row.ratios()),
            *both(row, FLUSHES),
        ]
        for row in rows
    )
    head = ["Per second", "Clients", "File system", OURS, ETCD, "Range", "Flushes", ETCD]
    return table(head, lines)


def disk_ratios(rows: Sequence[Row]) -> str:
    """Tabulate the ratios of the rates, with a column for each file system."""
    lines: dict[str, list[str]] = {}
    for row in rows:
        lines.setdefault(label(row), []).append(f"{row.ratio():.2f}")
    head = ["Ratio with 1 ms per write", *dict.fromkeys(map(file_system, rows))]
    return table(head, ([title, *cells] for title, cells in lines.items()))


def production(rows: Sequence[Row]) -> str:
    """Tabulate the rates and the CPU time per request, each with its ratio."""
    lines = (
        [
            label(row),
            *both(row, "rate"),
            f"{row.ratio():.2f}",
            *both(row, "cpu_us"),
            f"{row.ratio('cpu_us'):.2f}",
        ]
        for row in rows
    )
    return table(["Per second", OURS, ETCD, "Ratio", "CPU µs", ETCD, "CPU ratio"], lines)
