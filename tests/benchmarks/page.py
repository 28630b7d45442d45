"""``python -m tests.benchmarks.page``: generate the published figures from the saved results.

This rewrites the text between the markers of the manual and the READMEs, and the chart.
It measures nothing: a benchmark's ``--save`` updates ``results`` and then does the same.
"""

from __future__ import annotations

import argparse
import re
from pathlib import Path

from tests.benchmarks.publishing import chart, deployments, overload, saved, summary, tables
from tests.support.cluster.processes import ROOT

PAGES = [
    ROOT / f"{each}.md"
    for each in ("anchor/manual/guarantees", "README", "tests/benchmarks/README")
]
CHART = ROOT / "examples/speed.svg"
OVERLOAD_PLOT = ROOT / "examples/overload.svg"
TABLES = {  # the formatter of each published section
    "workloads": tables.rates,
    "failover": tables.gaps,
    "clients": tables.waits,
    "footprint": tables.values,
    "distance": tables.latencies,
    "disks": deployments.disk_rates,
    "production": deployments.production,
    "overload": overload.tabulate,
}
MARKED = re.compile(r"(<!-- measured: ([\w-]+) -->\n)(.*?)(<!-- end -->)", re.DOTALL)


def blocks() -> dict[str, str]:
    """Return the text for each marker."""
    all_setups = (setup for section in TABLES for _, setup in saved.load(section))
    found = dict.fromkeys([*TABLES, "disk-ratios"], "This has not been measured yet.")
    found |= {"summary": _summary(), "machine": tables.machine(all_setups)}
    for section, tabulate in TABLES.items():
        if not (entries := saved.load(section)):
            continue
        rows, setups = zip(*entries, strict=True)
        caption = tables.origin(rows, setups)
        found[section] = f"{tabulate(rows)}\n\n{caption}"
        if section == "workloads":
            found["costs"] = tables.costs(rows)
            found["groups"] = f"{tables.groups(rows)}\n\n{caption}"
        if section == "disks":
            found["disk-ratios"] = f"{deployments.disk_ratios(rows)}\n\n{caption}"
    return found


def _summary() -> str:
    sections = [saved.load(section) for section in summary.SECTIONS]
    workloads, *others = ([row for row, _ in entries] for entries in sections)
    on_disks = saved.load("disks")
    table = summary.tabulate(
        workloads, [row for row, _ in on_disks], [row for rows in others for row in rows]
    )
    setups = [setup for entries in sections for _, setup in entries]
    return f"{table}\n\n{summary.conditions(setups, [setup for _, setup in on_disks])}"


def render() -> dict[Path, str]:
    """Return the content of each generated file."""
    texts = blocks()

    def fill(match: re.Match[str]) -> str:
        return f"{match[1]}{texts[match[2]]}\n{match[4]}" if match[2] in texts else match[0]

    files = {path: MARKED.sub(fill, path.read_text()) for path in PAGES}
    files[OVERLOAD_PLOT] = overload.plot([row for row, _ in saved.load("overload")])
    return files | {CHART: chart.draw([row for row, _ in saved.load("workloads")])}


def write() -> None:
    """Write the generated files."""
    for path, content in render().items():
        path.write_text(content)


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    write()
