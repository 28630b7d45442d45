"""``python -m tests.tla``: validates traces of simulations and real clusters with TLC.

Every recorded step must be allowed by ``Raft.tla``. Prints the number of steps, and where each
invalid trace departs from the specification.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from tests.tla import clusters, worlds
from tests.tla.checker import explain, strays

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tests.tla.lines import Lines

LINES_AT_ONCE = 40_000  # TLC needs a few kilobytes per step


def together(named: Iterable[tuple[str, Lines]]) -> Iterable[dict[str, Lines]]:
    """Group traces into batches of a size that TLC can handle."""
    some: dict[str, Lines] = {}
    for name, lines in named:
        some[name] = lines
        if sum(map(len, some.values())) >= LINES_AT_ONCE:
            yield some
            some = {}
    if some:
        yield some


def recorded(seeds: range, clusters_: int, rounds: int) -> Iterable[tuple[str, Lines]]:
    """Run and record the clusters and simulations, one at a time."""
    for number in range(clusters_):
        with tempfile.TemporaryDirectory(prefix="anchor-tla-") as directory:
            yield f"cluster {number + 1}", clusters.record(Path(directory), rounds, writes=20)
    for seed, plan in worlds.drawn(seeds).items():
        yield f"seed {seed}", worlds.record(plan)


def main(words: Sequence[str] | None = None) -> int:
    """Run the command line. Return 1 if any trace is invalid."""
    parser = argparse.ArgumentParser(prog="python -m tests.tla", description=__doc__)
    parser.add_argument("--seeds", default="0:100", help="simulation seeds, END not included")
    parser.add_argument("--clusters", type=int, default=1, help="three-node clusters")
    parser.add_argument("--rounds", type=int, default=5, help="leader kills and pauses per cluster")
    parser.add_argument("--workers", type=int, default=1, help="TLC threads")
    arguments = parser.parse_args(words)
    seeds = range(*map(int, arguments.seeds.split(":")))
    steps = done = astray = 0
    for some in together(recorded(seeds, arguments.clusters, arguments.rounds)):
        names = list(some)
        for number in strays(list(some.values()), workers=arguments.workers):
            astray += 1
            print(f"{names[number]}:\n{explain(some[names[number]])}\n")
        done += len(some)
        steps += sum(map(len, some.values()))
        print(f"{done} traces, {steps} steps, {astray} invalid", flush=True)
    return 1 if astray else 0


if __name__ == "__main__":
    sys.exit(main())
