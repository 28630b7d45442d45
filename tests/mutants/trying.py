"""What runs inside a copy of the sources: ``python -m tests.mutants.trying NAME RUNS [random]``.

It simulates the world in which the mutant of that name is to be seen, with one seed after the
other, until a run fails as it shall, and says as JSON what came of it. If ``random``, each run is
in a world of its own, and any failure will do.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from tests.mutants.mutant import Simulated
from tests.mutants.table import MUTANTS
from tests.simulation.plan import generate_plan
from tests.simulation.simulation import Simulation, SimulationFailed

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.simulation.plan import Plan


class Tries(NamedTuple):
    """What came of some runs: ``seed`` is that of the one that failed as it shall, if any did."""

    runs: int
    seed: int | None
    failure: str
    others: dict[str, int]  # what else was denied, and how often


def failure_of(plan: Plan) -> SimulationFailed | None:
    """Run a plan once."""
    try:
        Simulation(plan).run()
    except SimulationFailed as failure:
        return failure
    return None


def try_plans(plans: Iterable[Plan], claim: str) -> Tries:
    """Go on until a run denies this claim."""
    runs, others = 0, Counter[str]()
    for plan in plans:
        runs += 1
        failure = failure_of(plan)
        if failure is None:
            continue
        if claim in failure.claim:
            return Tries(runs, plan.seed, str(failure).splitlines()[0], others)
        others[failure.claim] += 1
    return Tries(runs, None, "", others)


def main(name: str, runs: str, *how: str) -> None:
    """Try one mutant."""
    check, seeds = MUTANTS[name].check, range(int(runs))
    if how:
        tries = try_plans(map(generate_plan, seeds), "")
    else:
        assert isinstance(check, Simulated)
        plan = check.plan
        plans = (replace(plan, seed=plan.seed + seed) for seed in seeds)
        tries = try_plans(plans, check.claim)
    print(json.dumps(tries))


if __name__ == "__main__":
    main(*sys.argv[1:])
