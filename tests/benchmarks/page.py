"""``python -m tests.benchmarks.page``: the manual's page on performance, its chart, all anew.

It measures piece by piece, which takes three quarters of an hour in all, and writes what it has
after each: tables and sentences between their marks in the page and in the README, and the chart.
What was measured on this machine before is not measured again, so an interrupted run goes on. A
piece that cannot run here leaves the figures that are there. ``python -m tests.benchmarks.page
growth`` does so with one part alone.

Give it a quiet machine. ``--prepare`` loads large stores, which needs none: that takes time, and
10 GB of disk until they are measured.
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

PAGE, README, CHART = (
    ROOT / name for name in ("anchor/manual/performance.md", "README.md", "examples/speed.svg")
)
DIRECTORY = Path("/var/tmp/anchor-benchmarks")  # noqa: S108 - it shall outlive a restart
MACHINE = "machine"
_MARKED = re.compile(r"(?<=<!-- measured: )([\w-]+)( -->\n)(.*?)(\n *<!-- end -->)", re.DOTALL)


class Part(NamedTuple):
    """A part of a page that is written here, of the results of these pieces.

    If it is a table with a row for each, those that are there will do.
    """

    write: Callable[[Mapping[str, Result]], str]
    pieces: tuple[str, ...]
    has_row_for_each: bool = False


GROWTH = tuple(name for name in PIECES if name.startswith("growth-"))
PARTS = {
    "headline": Part(sentences.headline, ("writes", "reads")),
    "beside-etcd": Part(tables.beside_etcd, ("writes", "reads")),
    "own-protocols": Part(tables.beside_etcd, ("own-protocols",)),
    "alone": Part(tables.alone, ("writes", "reads", "etcd-puts", "etcd-ranges")),
    "more-cores": Part(tables.more_cores, ("fronts",)),
    "owner": Part(tables.owner, ("fronts",)),
    "moments": Part(tables.moments, ("moments",)),
    "etcd-api": Part(tables.beside_etcd, ("etcd-puts", "etcd-ranges")),
    "far-apart": Part(tables.far_apart, ("far-writes", "far-reads")),
    "growth": Part(tables.growth, GROWTH, has_row_for_each=True),
    "sessions": Part(sentences.sessions, ("sessions-16", "sessions-64")),
    "backups": Part(sentences.backups, ("backups",)),
    "upgrade": Part(sentences.upgrade, ("upgrade",)),
    "image": Part(sentences.image, ("image",)),
}
DRAWN = ("writes", "reads", "own-protocols", "etcd-puts", "etcd-ranges")


def written(page: str, parts: Mapping[str, str], machine: str) -> str:
    """Put these parts in their places; others stay, and say so if they are of another machine."""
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
    """Write all parts for which there is what they take."""
    written = {}
    for name, part in PARTS.items():
        there = {piece: results[piece] for piece in part.pieces if piece in results}
        if len(there) == len(part.pieces) or (there and part.has_row_for_each):
            written[name] = part.write(there)
    return written


def write_all(results: Mapping[str, Result], machine: str) -> None:
    """Write the pages and the chart."""
    parts = parts_of(results)
    for path in (PAGE, README):
        path.write_text(written(path.read_text(), parts, machine))
    if results.keys() >= set(DRAWN):
        CHART.write_text(draw(tables.whole({name: results[name] for name in DRAWN})))


def pieces_of(names: Sequence[str]) -> list[str]:
    """Give the pieces of these parts; each may be named itself too. All, if nothing is named."""
    found = [PARTS[name].pieces if name in PARTS else (name,) for name in names or PIECES]
    return list(dict.fromkeys(piece for pieces in found for piece in pieces))


def main() -> int:
    """Measure what is missing, and print what is written of it; 1 if something could not be."""
    parser = argparse.ArgumentParser(description=__doc__)
    names = ", ".join(dict.fromkeys([*PARTS, *PIECES]))
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {names}")
    parser.add_argument("--anew", action="store_true", help="measure again what is there")
    parser.add_argument("--prepare", action="store_true", help="see above")
    parser.add_argument("--list", action="store_true", help="say what is there; measure nothing")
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
        if name in there and not asked.anew:
            continue
        try:
            if asked.prepare:
                kept.prepare(name)
                continue
            there[name] = kept.measure(name)
            print(f"{name}: {there[name].seconds:.0f} s", flush=True)
        except CannotRunError as error:
            failed += 1
            print(f"{name}: the page keeps its old figures: {error}", flush=True)
        write_all(there, machine)
    for part, text in parts_of(there).items():
        if not set(pieces).isdisjoint(PARTS[part].pieces):
            print(f"\n{text}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
