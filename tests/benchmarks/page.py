"""``python -m tests.benchmarks.page``: regenerate the manual's performance page and its chart.

The jobs take about 45 minutes in all. After each one, the tables and sentences between the page's
markers and the chart are rewritten. Results from the same machine and version are reused, so an
interrupted run resumes. If a job cannot run here, its old results stay on the page. ``python -m
tests.benchmarks.page growth`` measures one section only.

Use a quiet machine. ``--prepare`` only loads the large data sets, which does not need a quiet
machine; they take 10 GB of disk until they are measured.
"""

from __future__ import annotations

import argparse
import re
import sys
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tests.benchmarks.publishing import sentences, tables
from tests.benchmarks.publishing.chart import draw
from tests.benchmarks.publishing.jobs import JOBS, ROOT, CannotRunError, Results
from tests.benchmarks.publishing.machine import describe

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from tests.benchmarks.publishing.jobs import Result

PAGE, CHART = ROOT / "anchor/manual/performance.md", ROOT / "examples/speed.svg"
DIRECTORY = Path("/var/tmp/anchor-benchmarks")  # noqa: S108 - must survive a reboot
MACHINE = "machine"
_MARKED = re.compile(r"(?<=<!-- measured: )([\w-]+)( -->\n)(.*?)(\n *<!-- end -->)", re.DOTALL)


class Section(NamedTuple):
    """A generated section of the page, and the jobs whose results it needs.

    A table with one row per job is written as soon as any result exists.
    """

    write: Callable[[Mapping[str, Result]], str]
    jobs: tuple[str, ...]
    has_row_per_job: bool = False


GROWTH = tuple(name for name in JOBS if name.startswith("growth-"))
SECTIONS = {
    "http": Section(tables.comparison, ("writes", "reads")),
    "native-protocols": Section(tables.comparison, ("own-protocols",)),
    "latency": Section(tables.latency, ("writes", "reads", "etcd-puts", "etcd-ranges")),
    "more-cores": Section(tables.more_cores, ("frontends",)),
    "frontend-cpu": Section(tables.frontend_cpu, ("frontends",)),
    "lifecycle": Section(tables.lifecycle, ("moments",)),
    "etcd-api": Section(tables.comparison, ("etcd-puts", "etcd-ranges")),
    "wan": Section(tables.wan, ("far-writes", "far-reads")),
    "growth": Section(tables.growth, GROWTH, has_row_per_job=True),
    "sessions": Section(sentences.sessions, ("sessions-16", "sessions-64")),
    "backups": Section(sentences.backups, ("backups",)),
    "upgrade": Section(sentences.upgrade, ("upgrade",)),
    "image": Section(sentences.image, ("image",)),
}
CHART_JOBS = ("writes", "reads", "own-protocols", "etcd-puts", "etcd-ranges")


def render_page(page: str, sections: Mapping[str, str], machine: str) -> str:
    """Return the page with these sections replaced.

    The other sections stay, and are labelled with their machine if that is a different one.
    """
    before = next((found[3] for found in _MARKED.finditer(page) if found[1] == MACHINE), "")
    now = textwrap.fill(f"Measured on {machine}.", sentences.WIDTH)

    def put(found: re.Match[str]) -> str:
        name, opened, text, closed = found.groups()
        if name == MACHINE:
            text = now
        elif name in sections:
            text = sections[name]
        elif before not in {"", now} and "Measured on" not in text:
            text += f"\n\n{before}"
        return f"{name}{opened}{text}{closed}"

    return _MARKED.sub(put, page)


def render_sections(results: Mapping[str, Result]) -> dict[str, str]:
    """Render every section for which the required results exist."""
    rendered = {}
    for name, section in SECTIONS.items():
        available = {job: results[job] for job in section.jobs if job in results}
        if len(available) == len(section.jobs) or (available and section.has_row_per_job):
            rendered[name] = section.write(available)
    return rendered


def write_all(results: Mapping[str, Result], machine: str) -> None:
    """Write the page and the chart."""
    sections = render_sections(results)
    PAGE.write_text(render_page(PAGE.read_text(), sections, machine))
    if results.keys() >= set(CHART_JOBS):
        CHART.write_text(draw(tables.merged({name: results[name] for name in CHART_JOBS})))


def jobs_of(names: Sequence[str]) -> list[str]:
    """Return the jobs of the named sections or jobs, or all jobs if no name is given."""
    found = [SECTIONS[name].jobs if name in SECTIONS else (name,) for name in names or JOBS]
    return list(dict.fromkeys(job for jobs in found for job in jobs))


def main() -> int:
    """Run the missing jobs and print their sections. Return 1 if a job could not run."""
    parser = argparse.ArgumentParser(description=__doc__)
    names = ", ".join(dict.fromkeys([*SECTIONS, *JOBS]))
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"one of {names}")
    parser.add_argument("--force", action="store_true", help="rerun jobs that have results")
    parser.add_argument("--prepare", action="store_true", help="see above")
    parser.add_argument("--list", action="store_true", help="only list the stored results")
    parser.add_argument("--directory", type=Path, default=DIRECTORY, help="for the results")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - SECTIONS.keys() - JOBS.keys():
        parser.error(f"there is no {', '.join(unknown)}")
    machine, jobs = describe(), jobs_of(arguments.names)
    stored = Results(arguments.directory, machine)
    available = {name: result for name in JOBS if (result := stored.get(name))}
    if arguments.list:
        for name in jobs:
            duration = f"{available[name].seconds:.0f} s" if name in available else "missing"
            print(f"{name:20} {duration}")
        return 0
    failed = 0
    for name in jobs:
        if name in available and not arguments.force:
            continue
        try:
            if arguments.prepare:
                stored.prepare(name)
                continue
            available[name] = stored.measure(name)
            print(f"{name}: {available[name].seconds:.0f} s", flush=True)
        except CannotRunError as error:
            failed += 1
            print(f"{name}: the page keeps its old results: {error}", flush=True)
        write_all(available, machine)
    for section, text in render_sections(available).items():
        if not set(jobs).isdisjoint(SECTIONS[section].jobs):
            print(f"\n{text}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
