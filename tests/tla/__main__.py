"""``python -m tests.tla``: validates traces of simulations and real clusters with TLC.

Every recorded step must be allowed by ``Raft.tla`` or one of its extensions. Prints the
number of steps, and where each invalid trace departs from the specification.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.tla import clusters, simulations
from tests.tla.checker import explain, invalid_traces
from tests.tla.traces import Trace, witness_events

MAX_STEPS_PER_RUN = 40_000  # TLC needs a few kilobytes per step


def batches(named: Iterable[tuple[str, Trace]]) -> Iterable[dict[str, Trace]]:
    """Group traces into batches of a size that TLC can handle."""
    batch: dict[str, Trace] = {}
    for name, trace in named:
        batch[name] = trace
        if sum(map(len, batch.values())) >= MAX_STEPS_PER_RUN:
            yield batch
            batch = {}
    if batch:
        yield batch


def record_all(
    seeds: range, clusters_: int, rounds: int, *, witness: bool
) -> Iterable[tuple[str, Trace]]:
    """Run and record the clusters and simulations, one at a time."""
    record_cluster = clusters.record_pair if witness else clusters.record
    for number in range(clusters_):
        with tempfile.TemporaryDirectory(prefix="anchor-tla-") as directory:
            yield f"cluster {number + 1}", record_cluster(Path(directory), rounds, writes=20)
    for seed, plan in simulations.covered_plans(seeds, witness=witness).items():
        yield f"seed {seed}", simulations.record(plan)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command line. Return 1 if any trace is invalid."""
    parser = argparse.ArgumentParser(prog="python -m tests.tla", description=__doc__)
    parser.add_argument("--seeds", default="0:100", help="simulation seeds, END not included")
    parser.add_argument("--clusters", type=int, default=1, help="clusters of real processes")
    parser.add_argument("--rounds", type=int, default=5, help="leader kills and pauses per cluster")
    parser.add_argument("--workers", type=int, default=1, help="TLC threads")
    parser.add_argument(
        "--witness",
        action="store_true",
        help="use a witness, and real pairs instead of three nodes",
    )
    arguments = parser.parse_args(argv)
    seeds = range(*map(int, arguments.seeds.split(":")))
    steps = done = invalid = 0
    events: Counter[str] = Counter()
    recorded = record_all(seeds, arguments.clusters, arguments.rounds, witness=arguments.witness)
    for batch in batches(recorded):
        names = list(batch)
        for number in invalid_traces(list(batch.values()), workers=arguments.workers):
            invalid += 1
            print(f"{names[number]}:\n{explain(batch[names[number]])}\n")
        for trace in batch.values():
            events += witness_events(trace)
        done += len(batch)
        steps += sum(map(len, batch.values()))
        print(f"{done} traces, {steps} steps, {invalid} invalid", flush=True)
    for event, count in sorted(events.items()):
        print(f"{event}: {count}")
    return 1 if invalid else 0


if __name__ == "__main__":
    sys.exit(main())
