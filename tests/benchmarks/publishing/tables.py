"""Turns benchmark results into the tables and sentences of the performance page."""

from __future__ import annotations

import re
import textwrap
from statistics import geometric_mean
from typing import TYPE_CHECKING

from tests.benchmarks.comparison.results import DISK, ETCD, OURS, number
from tests.benchmarks.comparison.workloads import GROUPS

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tests.benchmarks.comparison.results import Row
    from tests.benchmarks.publishing.saved import Setup

WIDTH = 80
_STORES = OURS, ETCD


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Format a Markdown table."""
    lines = [head, ["---"] * len(head), *rows]
    return re.sub(" +", " ", "\n".join(f"| {' | '.join(map(str, line))} |" for line in lines))


def paragraph(text: str) -> str:
    """Wrap a paragraph."""
    return textwrap.fill(text, WIDTH, break_on_hyphens=False)


def both(row: Row, figure: str) -> list[str]:
    """Format a figure of anchor and of etcd."""
    return [number(row.typical(store, figure)) for store in _STORES]


def interval(values: Iterable[float]) -> str:
    """Format the lowest and the highest value, or only one if they are printed alike."""
    ordered = sorted(values)
    return " to ".join(dict.fromkeys(map(number, (ordered[0], ordered[-1]))))


def means(rows: Sequence[Row]) -> dict[str, float]:
    """Return the geometric mean of the ratios of each group that has rows."""
    groups = {
        group: [r.ratio() for r in rows if r.name in names] for group, names in GROUPS.items()
    }
    return {group: geometric_mean(ratios) for group, ratios in groups.items() if ratios}


def label(row: Row) -> str:
    """Return a row's title with its number of clients."""
    return f"{row.title}, {row.clients} client{'s' * (row.clients > 1)}"


def conditions(setup: Setup) -> str:
    """State which versions were measured, and on which machine."""
    return paragraph(
        f"All tables show anchor {setup.version} and etcd {setup.etcd}, measured on "
        f"{setup.machine}."
    )


def runs(rows: Sequence[Row], setup: Setup) -> str:
    """State how often and for how long each row was measured."""
    length = f" of {setup.seconds:g} s" if "rate" in rows[0].samples[OURS][0] else ""
    return f"{setup.runs}{length}"


def groups(rows: Sequence[Row]) -> str:
    """Tabulate the mean ratio of each group of workloads, with its lowest and highest."""
    lines = []
    for group, mean in means(rows).items():
        ratios = [row.ratio() for row in rows if row.name in GROUPS[group]]
        cells = (f"{each:.2f}" for each in (mean, min(ratios), max(ratios)))
        lines.append([group.capitalize(), len(ratios), *cells])
    return table(["Group", "Workloads", "Mean ratio", "Lowest", "Highest"], lines)


def rates(rows: Sequence[Row]) -> str:
    """Tabulate the rates and their ratios."""
    lines = [[row.title, row.clients, *both(row, "rate"), f"{row.ratio():.2f}"] for row in rows]
    text = table(["Per second", "Clients", OURS, ETCD, "Ratio"], lines)
    for row in rows:
        if row.name == "mixed":
            ours, theirs = both(row, "listings_per_second")
            sentence = (
                f'In "{row.title}", other clients list all keys while the puts run. anchor '
                f"completed {ours} of those listings per second, and etcd {theirs}."
            )
            text += f"\n\n{paragraph(sentence)}"
    return text


def costs(rows: Sequence[Row]) -> str:
    """Tabulate the range of the runs' ratios, the costs of a request, and its p99 latency."""
    lines = (
        [
            row.title,
            row.clients,
            interval(row.ratios()),
            *both(row, "cpu_us"),
            *(both(row, DISK) if row.has_ratio(DISK) else ("", "")),
            *both(row, "p99_ms"),
        ]
        for row in rows
    )
    head = ["", "Clients", "Range", "CPU µs", ETCD, "KB written", ETCD, "p99 ms", ETCD]
    return table(head, lines)


def gaps(rows: Sequence[Row]) -> str:
    """Tabulate the median of each store's longest gaps, with their range."""
    lines = ([row.title, *(_spread(row, store, "value") for store in _STORES)] for row in rows)
    return table(["Longest gap in writes (s)", *_STORES], lines)


def waits(rows: Sequence[Row]) -> str:
    """Tabulate the median time of each call after each fault, with its range."""
    faults = "killed", "unplugged"
    lines = ([row.title, *(_spread(row, OURS, fault) for fault in faults)] for row in rows)
    return table(["Seconds after the leader is", *faults], lines)


def _spread(row: Row, store: str, figure: str) -> str:
    runs = [run[figure] for run in row.samples[store]]
    return f"{number(row.median(store, figure))} ({number(min(runs))} to {number(max(runs))})"


def values(rows: Sequence[Row]) -> str:
    """Tabulate measurements that are a single figure."""
    return table(["", *_STORES], ([row.title, *both(row, "value")] for row in rows))


def latencies(rows: Sequence[Row]) -> str:
    """Tabulate the median latencies, with a column for each round trip."""
    lines: dict[str, list[str]] = {}
    for row in rows:
        ours, theirs = (number(row.median(store, "p50_ms")) for store in row.samples)
        cells = lines.setdefault(label(row) if row.clients > 1 else row.title, [])
        cells.append(f"{ours} / {theirs}")
    round_trips = dict.fromkeys(f"{row.name.partition(' at ')[2]} apart" for row in rows)
    head = [f"Median ms, {' / '.join(rows[0].samples)}", *round_trips]
    return table(head, ([title, *cells] for title, cells in lines.items()))
