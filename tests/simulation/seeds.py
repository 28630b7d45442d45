"""Many seeds, on several processors.

Not in ``__main__.py``: a process that is started anew, as on macOS and from Python 3.14 on, cannot
import that.
"""

from __future__ import annotations

import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from typing import TYPE_CHECKING, NamedTuple

from tests.simulation.explaining import explain, replay_of, story_of
from tests.simulation.plan import draw
from tests.simulation.shrinking import WHOLE, Reduction, failure_of
from tests.simulation.simulation import Simulation

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

SEEDS_AT_ONCE = 20  # of one process


class Outcome(NamedTuple):
    """What came of some seeds."""

    seen: Counter[str]
    simulated_ms: float
    took_seconds: float
    failures: list[str]
    checksums: dict[int, int]


def run_seeds(seeds: range, reduction: Reduction = WHOLE, *, brief: bool = True) -> Outcome:
    """Run these, one after the other."""
    seen: Counter[str] = Counter()
    simulated_ms, began = 0.0, time.process_time()
    failures, checksums = [], {}
    for seed in seeds:
        plan = reduction.of(draw(seed))
        simulation = Simulation(plan)
        failure = failure_of(simulation)
        if failure is not None and brief:
            failures.append(f"{failure}\n  replay: {replay_of(seed, reduction)}")
        elif failure is not None and reduction == WHOLE:
            failures.append(explain(plan, failure))
        elif failure is not None:
            failures.append(story_of(draw(seed), reduction))
        seen += simulation.seen
        simulated_ms += simulation.cluster.agenda.now_ms
        checksums[seed] = simulation.cluster.trace.checksum
    return Outcome(seen, simulated_ms, time.process_time() - began, failures, checksums)


def outcomes_of(run: Callable[[range], Outcome], seeds: range, jobs: int) -> Iterator[Outcome]:
    """Run them on so many processors; gives what came of each part, in order."""
    parts = [seeds[start : start + SEEDS_AT_ONCE] for start in range(0, len(seeds), SEEDS_AT_ONCE)]
    with ProcessPoolExecutor(min(jobs, len(parts) or 1)) as pool:
        try:
            yield from pool.map(run, parts)
        finally:
            pool.shutdown(cancel_futures=True)  # whoever stops listening needs no more of them
