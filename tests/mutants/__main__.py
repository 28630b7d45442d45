"""``python -m tests.mutants``: breaks the code in all the ways there are; each has to be seen."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tests.mutants.judging import Verdict, judge, pytest_of, try_runs
from tests.mutants.mutant import Mutant, Tested
from tests.mutants.sources import ROOT, copy_sources
from tests.mutants.table import MUTANTS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

WIDTH = max(map(len, MUTANTS))


def main() -> int:
    """Do what the arguments ask for."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="only say what there is")
    parser.add_argument("--only", nargs="+", choices=MUTANTS, metavar="NAME", default=[*MUTANTS])
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument(
        "--random",
        type=int,
        metavar="RUNS",
        help="find out which of them random simulations see, and how soon, with so many at most",
    )
    arguments = parser.parse_args()
    mutants = [MUTANTS[name] for name in arguments.only]
    if arguments.list:
        for mutant in mutants:
            print(f"{mutant.name:{WIDTH}}  {mutant.breaks}")
        return 0
    look: Callable[[Mutant], Verdict] = look_at
    if arguments.random:
        look = partial(look_at_random, runs=arguments.random)
    elif not check_tests(mutants):
        return 1
    with ThreadPoolExecutor(arguments.jobs) as pool:
        verdicts = list(pool.map(look, mutants))
    caught = [verdict.is_caught for verdict in verdicts if not verdict.is_skipped]
    print(f"{sum(caught)} of {len(caught)} seen, {len(verdicts) - len(caught)} skipped")
    return 0 if all(caught) or arguments.random else 1


def check_tests(mutants: Sequence[Mutant]) -> bool:
    """Run the tests that are to see mutants on the code as it is."""
    tests = [mutant.check.test for mutant in mutants if isinstance(mutant.check, Tested)]
    if not tests:
        return True
    finished = subprocess.run([sys.executable, "-m", *pytest_of(tests)], cwd=ROOT, check=False)
    return finished.returncode == 0


def look_at(mutant: Mutant) -> Verdict:
    """Judge one, and say so in a line."""
    began = time.monotonic()
    verdict = judge(mutant)
    outcome = "SKIPPED" if verdict.is_skipped else "NOT SEEN"
    said = verdict.said if verdict.is_caught else f"{outcome}: {verdict.said}"
    took_seconds = time.monotonic() - began
    print(f"{mutant.name:{WIDTH}} {took_seconds:5.1f} s  {said}", flush=True)
    return verdict


def look_at_random(mutant: Mutant, runs: int) -> Verdict:
    """Let random simulations look at one, and say in a line what they saw."""
    with tempfile.TemporaryDirectory(prefix="anchor-mutant-") as name:
        copy_sources(Path(name), mutant)
        tries = try_runs(mutant.name, runs, Path(name), random=True)
    said = "not seen" if tries.seed is None else f"run {tries.runs}: {tries.failure}"
    print(f"{mutant.name:{WIDTH}}  {textwrap.shorten(said, 120)}", flush=True)
    return Verdict(is_caught=tries.seed is not None, said=said)


if __name__ == "__main__":
    sys.exit(main())
