"""``python -m tests.mutants``: applies each mutant and checks that it is caught."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.mutants.checking import Verdict, check_mutant, pytest_arguments, try_runs
from tests.mutants.mutant import Mutant, Tested
from tests.mutants.sources import ROOT, copy_sources
from tests.mutants.table import MUTANTS

WIDTH = max(map(len, MUTANTS))


def main() -> int:
    """Run the command line. Return 1 if a mutant survives."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="list the mutants and exit")
    parser.add_argument("--only", nargs="+", choices=MUTANTS, metavar="NAME", default=[*MUTANTS])
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument(
        "--random",
        type=int,
        metavar="RUNS",
        help="report how many random simulations, up to RUNS, it takes to catch each mutant",
    )
    arguments = parser.parse_args()
    mutants = [MUTANTS[name] for name in arguments.only]
    if arguments.list:
        for mutant in mutants:
            print(f"{mutant.name:{WIDTH}}  {mutant.description}")
        return 0
    run: Callable[[Mutant], Verdict] = report
    if arguments.random:
        run = partial(report_random, runs=arguments.random)
    elif not check_tests(mutants):
        return 1
    with ThreadPoolExecutor(arguments.jobs) as pool:
        verdicts = list(pool.map(run, mutants))
    caught = [verdict.is_caught for verdict in verdicts if not verdict.is_skipped]
    print(f"{sum(caught)} of {len(caught)} caught, {len(verdicts) - len(caught)} skipped")
    return 0 if all(caught) or arguments.random else 1


def check_tests(mutants: Sequence[Mutant]) -> bool:
    """Return whether the mutants' tests pass on the unmodified code."""
    tests = [mutant.check.test for mutant in mutants if isinstance(mutant.check, Tested)]
    if not tests:
        return True
    finished = subprocess.run(
        [sys.executable, "-m", *pytest_arguments(tests)], cwd=ROOT, check=False
    )
    return finished.returncode == 0


def report(mutant: Mutant) -> Verdict:
    """Check one mutant and print the verdict."""
    started = time.monotonic()
    verdict = check_mutant(mutant)
    outcome = "SKIPPED" if verdict.is_skipped else "SURVIVED"
    detail = verdict.detail if verdict.is_caught else f"{outcome}: {verdict.detail}"
    took_seconds = time.monotonic() - started
    print(f"{mutant.name:{WIDTH}} {took_seconds:5.1f} s  {detail}", flush=True)
    return verdict


def report_random(mutant: Mutant, runs: int) -> Verdict:
    """Run random simulations on one mutant and print the result."""
    with tempfile.TemporaryDirectory(prefix="anchor-mutant-") as name:
        copy_sources(Path(name), mutant)
        result = try_runs(mutant.name, runs, Path(name), random=True)
    detail = "survived" if result.seed is None else f"run {result.runs}: {result.failure}"
    print(f"{mutant.name:{WIDTH}}  {textwrap.shorten(detail, 120)}", flush=True)
    return Verdict(is_caught=result.seed is not None, detail=detail)


if __name__ == "__main__":
    sys.exit(main())
