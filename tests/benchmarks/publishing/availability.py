"""The tables of the availability benchmark."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from statistics import median
from typing import TypeAlias

from tests.availability.outcomes import FALSELY_READY, FALSELY_UNREADY, TARGETS
from tests.availability.runner import RELEASE
from tests.benchmarks.comparison.results import ETCD, OURS, Row
from tests.benchmarks.publishing.tables import paragraph, table

Columns: TypeAlias = list[tuple[str, str]]  # each is a group and a store

STORES = OURS, RELEASE, ETCD
GROUPS = {  # the kinds of a group have the same target
    "Calls": ("put",),
    "Streams": ("watch", "config", "lock", "sync"),
    "Wrong readiness": (FALSELY_READY, FALSELY_UNREADY),
}
COLUMNS = [
    (g, store) for g in GROUPS for store in STORES if (g, store) != ("Wrong readiness", ETCD)
]
NOISE_SECONDS = 1  # election timeouts are random


def each_case(rows: Sequence[Row]) -> str:
    """Tabulate the longest gaps of every case."""
    return _table([_line(row.name, [row], max, COLUMNS) for row in rows], COLUMNS)


def published(rows: Sequence[Row]) -> str:
    """Tabulate the summary without the earlier release."""
    return _overview(rows, [(group, store) for group, store in COLUMNS if store != RELEASE])


def summary(rows: Sequence[Row]) -> str:
    """Tabulate the summary with the earlier release, and list what got worse since then."""
    text = _overview(rows, COLUMNS)
    if not {OURS, RELEASE} <= rows[0].samples.keys():
        return text
    worse = ", ".join(f"`{row.name}`" for row in rows if _is_worse(row)) or "none"
    note = f"Cases that are over {NOISE_SECONDS} s worse than with {RELEASE}: {worse}."
    return f"{text}\n\n{paragraph(note)}"


def _overview(rows: Sequence[Row], columns: Columns) -> str:
    """Tabulate the cases that have a title, and the statistics of all."""
    misses = [
        sum(each > _target(group) for each in times)
        if (times := _times(rows, group, store))
        else ""
        for group, store in columns
    ]
    lines: list[Sequence[object]] = [
        *(_line(row.title, [row], max, columns) for row in rows if row.title),
        _line(f"**Median of all {len(rows)} cases**", rows, median, columns),
        _line("**Longest**", rows, max, columns),
        ["**Cases above the target**", *misses],
    ]
    return _table(lines, columns)


def _is_worse(row: Row) -> bool:
    return any(
        ours > released + NOISE_SECONDS
        for group in GROUPS
        for ours in _times([row], group, OURS)
        for released in _times([row], group, RELEASE)
    )


def _target(group: str) -> float:
    return TARGETS[GROUPS[group][0]]


def _times(rows: Sequence[Row], group: str, store: str) -> list[float]:
    """Return the group's longest time in each of the rows that measured it."""
    runs = (run for row in rows for run in row.samples.get(store, ()))
    measured = ([run[kind] for kind in GROUPS[group] if kind in run] for run in runs)
    return [max(times) for times in measured if times]


def _line(
    title: str, rows: Sequence[Row], combine: Callable[[list[float]], float], columns: Columns
) -> list[str]:
    cells = (_times(rows, *column) for column in columns)
    return [title, *(f"{combine(times):.1f}" if times else "" for times in cells)]


def _table(lines: Sequence[Sequence[object]], columns: Columns) -> str:
    header = ["Seconds", *(f"{g}: {store}" if store == OURS else store for g, store in columns)]
    targets = ["**Target**", *(_target(g) if store == OURS else "" for g, store in columns)]
    return table(header, [targets, *lines])
