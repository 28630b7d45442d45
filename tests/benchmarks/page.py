"""``python -m tests.benchmarks.page``: generate the published figures from the saved results.

This rewrites the text between the markers of the manual and the READMEs, and the chart.
It measures nothing: a benchmark's ``--save`` updates ``results`` and then does the same.
"""

from __future__ import annotations

import argparse
import re
from pathlib import Path

from tests.benchmarks.comparison.results import Row
from tests.benchmarks.publishing import (
    chart,
    commands,
    deployments,
    overload,
    saved,
    summary,
    tables,
)
from tests.support.cluster.processes import ROOT

PAGES = [
    ROOT / f"{each}.md"
    for each in ("anchor/manual/performance", "README", "tests/benchmarks/README")
]
CHART = ROOT / "examples/speed.svg"
OVERLOAD_PLOT = ROOT / "examples/overload.svg"
TABLES = {  # the formatter of each published section
    "disks": deployments.disk_rates,
    "workloads": tables.rates,
    "failover": tables.gaps,
    "clients": tables.waits,
    "footprint": tables.values,
    "distance": tables.latencies,
    "production": deployments.production,
    "overload": overload.tabulate,
    "commands": commands.tabulate,
}
EXCERPTS = {  # further tables, each with its section and its formatter
    "disk-ratios": ("disks", deployments.disk_ratios),
    "groups": ("workloads", tables.groups),
    "costs": ("workloads", tables.costs),
}
NOT_MEASURED = "This has not been measured yet."
MARKED = re.compile(r"(<!-- measured: ([\w-]+) -->\n)(.*?)(<!-- end -->)", re.DOTALL)


def blocks() -> dict[str, str]:
    """Return the text for each marker. The tests check that all results share one setup."""
    setups = {section: setup for section in TABLES for _, setup in saved.load(section)}
    found = dict.fromkeys([*TABLES, *EXCERPTS, "summary", "machine", "runs"], NOT_MEASURED)
    if not setups:
        return found
    found |= {section: TABLES[section](_rows(section)) for section in setups}
    for marker, (section, tabulate) in EXCERPTS.items():
        if section in setups:
            found[marker] = tabulate(_rows(section))
    runs = ([f"`{name}`", tables.runs(_rows(name), setup)] for name, setup in setups.items())
    rates, costs = _rows(*summary.RATE_SECTIONS), _rows(*summary.COST_SECTIONS)
    setup, *_ = setups.values()
    short = summary.overall(rates), summary.rates(rates), summary.costs(costs)
    return found | {
        "summary": "\n\n".join((*short, summary.conditions(setup))),
        "machine": tables.conditions(setup),
        "runs": tables.table(["Section", "Runs of each row and store"], runs),
    }


def _rows(*sections: str) -> list[Row]:
    return [row for section in sections for row, _ in saved.load(section)]


def render() -> dict[Path, str]:
    """Return the content of each generated file."""
    texts = blocks()

    def fill(match: re.Match[str]) -> str:
        return f"{match[1]}{texts[match[2]]}\n{match[4]}" if match[2] in texts else match[0]

    files = {path: MARKED.sub(fill, path.read_text()) for path in PAGES}
    files[OVERLOAD_PLOT] = overload.plot(_rows("overload"))
    return files | {CHART: chart.draw(_rows("workloads"))}


def write() -> None:
    """Write the generated files."""
    for path, content in render().items():
        path.write_text(content)


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    write()
