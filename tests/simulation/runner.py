"""Runs many seeds in parallel processes.

This is separate from ``__main__.py``, which spawned workers cannot import.
"""

from __future__ import annotations

import gc
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

from tests.simulation.plan import generate_plan
from tests.simulation.report.explain import explain, replay_command, report_run
from tests.simulation.report.shrinking import NO_REDUCTION, Reduction, failure_of
from tests.simulation.simulation import Simulation
from tests.simulation.witness_plan import generate_witness_plan

SEEDS_PER_BATCH = 20  # seeds per worker task
GC_THRESHOLD = 50_000  # allocations; with the default, the collector takes 6% of the time


class BatchResult(NamedTuple):
    """The result of a batch of seeds."""

    counts: Counter[str]
    simulated_ms: float
    cpu_seconds: float
    failures: list[str]
    checksums: dict[int, int]


def run_seeds(
    seeds: range, reduction: Reduction = NO_REDUCTION, *, brief: bool = True, witness: bool = False
) -> BatchResult:
    """Run seeds sequentially."""
    counts: Counter[str] = Counter()
    simulated_ms, began = 0.0, time.process_time()
    failures, checksums = [], {}
    generate = generate_witness_plan if witness else generate_plan
    for seed in seeds:
        plan = reduction.apply(generate(seed))
        simulation = Simulation(plan)
        failure = failure_of(simulation)
        if failure is not None and brief:
            failures.append(f"{failure}\n  replay: {replay_command(plan, reduction)}")
        elif failure is not None and reduction == NO_REDUCTION:
            failures.append(explain(plan, failure))
        elif failure is not None:
            failures.append(report_run(generate(seed), reduction))
        counts += simulation.counts
        simulated_ms += simulation.cluster.agenda.now_ms
        checksums[seed] = simulation.cluster.trace.checksum
    return BatchResult(counts, simulated_ms, time.process_time() - began, failures, checksums)


def run_in_parallel(
    run: Callable[[range], BatchResult], seeds: range, jobs: int
) -> Iterator[BatchResult]:
    """Run seeds in ``jobs`` processes and yield the batch results in order."""
    batches = [
        seeds[start : start + SEEDS_PER_BATCH] for start in range(0, len(seeds), SEEDS_PER_BATCH)
    ]
    workers = min(jobs, len(batches) or 1)
    with ProcessPoolExecutor(
        workers, initializer=gc.set_threshold, initargs=(GC_THRESHOLD,)
    ) as pool:
        try:
            yield from pool.map(run, batches)
        finally:
            pool.shutdown(cancel_futures=True)  # the caller may have stopped iterating early
