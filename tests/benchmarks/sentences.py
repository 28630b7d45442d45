"""From what a benchmark prints to a sentence of the manual's page on performance."""

from __future__ import annotations

import re
import textwrap
from statistics import median
from typing import TYPE_CHECKING

from tests.benchmarks.cases import Case
from tests.benchmarks.report import OURS
from tests.benchmarks.tables import number

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.benchmarks.pieces import Result

WIDTH, README_WIDTH = 80, 100


def sessions(results: Mapping[str, Result]) -> str:
    """What it costs to write in sessions."""
    few, many = _found(r"\nsession .*\n  ratio: rate ([\d.]+)", results)
    return item(
        f"Of writes in sessions 16 clients do {100 * few:.0f} % as many as of plain ones, and 64, "
        f"who have no processor left, {100 * many:.0f} %: `python -m tests.benchmarks.once`."
    )


def backups(results: Mapping[str, Result]) -> str:
    """What writers notice of a backup."""
    follower, leader = _found(r"writes_per_second: .* ratio ([\d.]+)", results)
    return item(
        f"While a node backs up a million keys, others write {100 * follower:.0f} % as much as "
        f"ever, and {100 * leader:.0f} % if it leads: `python -m tests.benchmarks.backups`."
    )


def upgrade(results: Mapping[str, Result]) -> str:
    """How long pods take to go over to another version."""
    (seconds, gap) = _found(
        r"three pods in ([\d.]+) s; longest gap for writers ([\d.]+) s", results
    )
    return item(
        f"Three pods go over to another version in {seconds:.0f} s, and no writer waits for longer "
        f"than {gap:.1f} s: `python3 -m tests.kubernetes upgrade`."
    )


def image(results: Mapping[str, Result]) -> str:
    """How soon a container answers."""
    (seconds,) = _found(r"first answer: ([\d.]+) s", results)
    return item(
        f"In a container a node gives its first answer {seconds:.1f} s after it was started: "
        "`python -m tests.packaging.image`."
    )


def headline(results: Mapping[str, Result]) -> str:
    """The figures that the README has."""
    rates, ratios = [], []
    for case, piece in ((Case("write", 64), "writes"), (Case("read", 64), "reads")):
        report = results[piece].report()
        rates.append(number(median(run.rate for run in report.cases[case][OURS])))
        ratios.append(f"{median(report.ratios(case)):.1f}")
    cores = results["writes"].machine.partition(" of ")[0]
    return item(
        f"On {cores}, which three nodes share with their 64 clients: {rates[0]} writes, {rates[1]} "
        "linearizable reads a second, each write synced to three disks; "
        f"{' and '.join(dict.fromkeys(ratios))} times what etcd does there over HTTP. "
        "[More figures](anchor/manual/performance.md).",
        README_WIDTH,
    )


def item(text: str, width: int = WIDTH) -> str:
    """Write one of a list."""
    return textwrap.fill(
        text, width, initial_indent="- ", subsequent_indent="  ", break_on_hyphens=False
    )


def _found(pattern: str, results: Mapping[str, Result]) -> list[float]:
    """Give all numbers that the pattern finds in what was printed."""
    said = "\n".join(result.said for result in results.values())
    found = re.findall(pattern, said)
    assert found, said
    return [
        float(each) for match in found for each in (match if isinstance(match, tuple) else [match])
    ]
