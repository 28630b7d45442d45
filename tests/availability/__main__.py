"""Measures how long applications wait during lasting faults. Needs root.

    python -m tests.availability regressions 'leader-peer-in-*/tls'

Without a pattern, each fault runs in one setup, which the seed chooses. '*' runs it in all of them.
tests/availability/cases.py explains the names. Exits with 1 if this checkout misses a target.
Use a machine that you can restart: two runs of all faults may have made theirs unresponsive.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.availability import runner
from tests.availability.cases import Case, each_fault_once, matching
from tests.availability.deployment import Store
from tests.benchmarks.comparison.results import ETCD, OURS


def measure(cases: Sequence[Case], options: argparse.Namespace, logs: Path) -> list[Case]:
    """Run the cases with each store and print each outcome. Return those that anchor missed."""
    stores = [runner.fetch(name) for name in options.stores]
    missed = []

    def run(store: Store, batch: Sequence[Case]) -> None:
        for case, outcome in zip(
            batch, runner.run(store, batch, options.seconds, logs), strict=True
        ):
            worst, failures = outcome.worst(), outcome.failures()
            if failures and store.name == OURS:
                missed.append(case)
            times = " ".join(f"{kind}={worst[kind]:.1f}" for kind in sorted(worst))
            heading = (
                f"{'MISS' if failures else 'ok'} {case} {store.name}: {times} ({outcome.context})"
            )
            print("\n    ".join([heading, *failures]), flush=True)

    batches = runner.batches(dict.fromkeys(cases))  # several patterns can match a case
    pool = ThreadPoolExecutor(options.jobs)
    try:
        for job in [pool.submit(run, store, batch) for batch in batches for store in stores]:
            job.result()
    finally:
        pool.shutdown(cancel_futures=True)
    return missed


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    stores = OURS, runner.RELEASE, ETCD
    parser.add_argument("patterns", nargs="*", help="shell patterns of cases, or 'regressions'")
    parser.add_argument("--list", action="store_true", help="only print the names of the cases")
    parser.add_argument("--sample", type=int, metavar="N", help="run only N of the cases")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--stores", nargs="+", choices=stores, default=[OURS])
    parser.add_argument("--jobs", type=int, default=3, help="clusters at once (default 3)")
    parser.add_argument("--seconds", type=float, default=12, help="of each fault (default 12)")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keep the logs there")
    options = parser.parse_args()
    if unknown := [pattern for pattern in options.patterns if not matching(pattern)]:
        parser.error(f"no case matches {', '.join(unknown)}; see --list '*'")
    return options


def main() -> int:
    """Print the outcome of each case, and return the exit code."""
    options = _parse()
    cases = [case for pattern in options.patterns for case in matching(pattern)]
    cases = cases or each_fault_once(options.seed)
    if options.sample:
        cases = random.Random(options.seed).sample(cases, min(options.sample, len(cases)))
    if options.list:
        print(*cases, sep="\n")
        return 0
    with tempfile.TemporaryDirectory() as temporary:
        logs = options.logs or Path(temporary)
        logs.mkdir(parents=True, exist_ok=True)
        missed = measure(cases, options, logs)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
