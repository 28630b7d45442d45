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

from tests.benchmarks import sentences, tables
from tests.benchmarks.chart import draw
from tests.benchmarks.machine import describe
from tests.benchmarks.pieces import PIECES, ROOT, CannotRunError, Results

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from tests.benchmarks.pieces import Result

PAGE, CHART = ROOT / "anchor/manual/performance.md", ROOT / "examples/speed.svg"
DIRECTORY = Path("/var/tmp/anchor-benchmarks")  # noqa: S108 - must survive a reboot
MACHINE = "machine"
_MARKED = re.compile(r"(?<=<!-- measured: )([\w-]+)( -->\n)(.*?)(\n *<!-- end -->)", re.DOTALL)


class Part(NamedTuple):
    """A generated section of the page, and the jobs whose results it needs.

    A table with one row per job is written as soon as any result exists.
    """

    write: Callable[[Mapping[str, Result]], str]
    pieces: tuple[str, ...]
    has_row_for_each: bool = False


GROWTH = tuple(name for name in PIECES if name.startswith("growth-"))
PARTS = {
    "http": Part(tables.beside_etcd, ("writes", "reads")),
    "native-protocols": Part(tables.beside_etcd, ("own-protocols",)),
    "latency": Part(tables.alone, ("writes", "reads", "etcd-puts", "etcd-ranges")),
    "more-cores": Part(tables.more_cores, ("fronts",)),
    "frontend-cpu": Part(tables.owner, ("fronts",)),
    "lifecycle": Part(tables.moments, ("moments",)),
    "etcd-api": Part(tables.beside_etcd, ("etcd-puts", "etcd-ranges")),
    "wan": Part(tables.far_apart, ("far-writes", "far-reads")),
    "growth": Part(tables.growth, GROWTH, has_row_for_each=True),
    "sessions": Part(sentences.sessions, ("sessions-16", "sessions-64")),
    "backups": Part(sentences.backups, ("backups",)),
    "upgrade": Part(sentences.upgrade, ("upgrade",)),
    "image": Part(sentences.image, ("image",)),
}
DRAWN = ("writes", "reads", "own-protocols", "etcd-puts", "etcd-ranges")


def written(page: str, parts: Mapping[str, str], machine: str) -> str:
    """Return the page with these sections replaced.

    The other sections stay, and are labelled with their machine if that is a different one.
    """
    before = next((found[3] for found in _MARKED.finditer(page) if found[1] == MACHINE), "")
    now = textwrap.fill(f"Measured on {machine}.", sentences.WIDTH)

    def put(found: re.Match[str]) -> str:
        name, opened, text, closed = found.groups()
        if name == MACHINE:
            text = now
        elif name in parts:
            text = parts[name]
        elif before not in {"", now} and "Measured on" not in text:
            text += f"\n\n{before}"
        return f"{name}{opened}{text}{closed}"

    return _MARKED.sub(put, page)


def parts_of(results: Mapping[str, Result]) -> dict[str, str]:
    """Render every section for which the required results exist."""
    written = {}
    for name, part in PARTS.items():
        there = {piece: results[piece] for piece in part.pieces if piece in results}
        if len(there) == len(part.pieces) or (there and part.has_row_for_each):
            written[name] = part.write(there)
    return written


def write_all(results: Mapping[str, Result], machine: str) -> None:
    """Write the page and the chart."""
    parts = parts_of(results)
    PAGE.write_text(written(PAGE.read_text(), parts, machine))
    if results.keys() >= set(DRAWN):
        CHART.write_text(draw(tables.whole({name: results[name] for name in DRAWN})))


def pieces_of(names: Sequence[str]) -> list[str]:
    """Return the jobs of the named sections or jobs, or all jobs if no name is given."""
    found = [PARTS[name].pieces if name in PARTS else (name,) for name in names or PIECES]
    return list(dict.fromkeys(piece for pieces in found for piece in pieces))


def main() -> int:
    """Run the missing jobs and print their sections. Return 1 if a job could not run."""
    parser = argparse.ArgumentParser(description=__doc__)
    names = ", ".join(dict.fromkeys([*PARTS, *PIECES]))
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"one of {names}")
    parser.add_argument("--force", action="store_true", help="rerun jobs that have results")
    parser.add_argument("--prepare", action="store_true", help="see above")
    parser.add_argument("--list", action="store_true", help="only list the stored results")
    parser.add_argument("--directory", type=Path, default=DIRECTORY, help="for the results")
    asked = parser.parse_args()
    if unknown := set(asked.names) - PARTS.keys() - PIECES.keys():
        parser.error(f"there is no {', '.join(unknown)}")
    machine, pieces = describe(), pieces_of(asked.names)
    kept = Results(asked.directory, machine)
    there = {name: result for name in PIECES if (result := kept.get(name))}
    if asked.list:
        for name in pieces:
            print(f"{name:20} {f'{there[name].seconds:.0f} s' if name in there else 'missing'}")
        return 0
    failed = 0
    for name in pieces:
        if name in there and not asked.force:
            continue
        try:
            if asked.prepare:
                kept.prepare(name)
                continue
            there[name] = kept.measure(name)
            print(f"{name}: {there[name].seconds:.0f} s", flush=True)
        except CannotRunError as error:
            failed += 1
            print(f"{name}: the page keeps its old results: {error}", flush=True)
        write_all(there, machine)
    for part, text in parts_of(there).items():
        if not set(pieces).isdisjoint(PARTS[part].pieces):
            print(f"\n{text}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
