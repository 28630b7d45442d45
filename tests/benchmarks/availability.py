"""Measures how long applications wait during lasting faults, beside 0.8.0 and etcd. Needs root.

    python -m tests.benchmarks.availability --save
    python -m tests.benchmarks.availability regressions 'leader-peer-in-*/tls' --stores anchor

Without a pattern, each fault runs in one setup, which the seed chooses. '*' runs it in all of them.
tests/availability/cases.py explains the names. Exits with 1 if this checkout misses a target.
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
from tests.availability.cases import REGRESSIONS, Case, each_fault_once, matching
from tests.availability.deployment import Store
from tests.benchmarks import page
from tests.benchmarks.comparison.clusters import Etcd
from tests.benchmarks.comparison.results import OURS, Row
from tests.benchmarks.publishing import availability, saved


def measure(cases: Sequence[Case], options: argparse.Namespace, logs: Path) -> list[Row]:
    """Run the cases with each store, and print each outcome at once."""
    stores = [runner.fetch(name) for name in options.stores]
    rows = {case: Row(str(case), REGRESSIONS.get(case, ""), 0, {}) for case in cases}

    def run(store: Store, batch: Sequence[Case]) -> None:
        for case, outcome in zip(
            batch, runner.run(store, batch, options.seconds, logs), strict=True
        ):
            worst, failures = outcome.worst(), outcome.failures()
            rows[case].samples[store.name] = [worst | {"failures": len(failures)}]
            times = " ".join(f"{kind}={worst[kind]:.1f}" for kind in sorted(worst))
            heading = (
                f"{'MISS' if failures else 'ok'} {case} {store.name}: {times} ({outcome.context})"
            )
            print("\n    ".join([heading, *failures]), flush=True)

    pool = ThreadPoolExecutor(options.jobs)
    try:
        for job in [pool.submit(run, s, batch) for batch in runner.batches(rows) for s in stores]:
            job.result()
    finally:
        pool.shutdown(cancel_futures=True)
    return list(rows.values())


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    stores = availability.STORES
    parser.add_argument("patterns", nargs="*", help="shell patterns of cases, or 'regressions'")
    parser.add_argument("--list", action="store_true", help="only print the names of the cases")
    parser.add_argument("--sample", type=int, metavar="N", help="run only N of the cases")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--stores", nargs="+", choices=stores, default=stores)
    parser.add_argument("--jobs", type=int, default=3, help="clusters at once (default 3)")
    parser.add_argument("--seconds", type=float, default=12, help="of each fault (default 12)")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keep the logs there")
    parser.add_argument("--save", action="store_true", help="replace the published table")
    options = parser.parse_args()
    if unknown := [pattern for pattern in options.patterns if not matching(pattern)]:
        parser.error(f"no case matches {', '.join(unknown)}; see --list '*'")
    if options.save and set(options.stores) != set(stores):
        parser.error("--save needs all stores")
    return options


def main() -> int:
    """Print a row for each case and a summary, and return the exit code."""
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
        rows = measure(cases, options, logs)
    print(f"\n{availability.each_case(rows)}\n\n{availability.summary(rows)}")
    if options.save:
        setup = saved.Setup.current(Etcd.newest().version(), 1, options.seconds)
        saved.save("availability", rows, setup)
        page.write()
    return int(any(row.median(OURS, "failures") for row in rows if OURS in row.samples))


if __name__ == "__main__":
    sys.exit(main())
