"""Runs inside a mutated copy: ``python -m tests.mutants.simulate NAME RUNS [random]``.

It runs the named mutant's plan with successive seeds until one violates the expected claim, and
prints the result as JSON. With ``random``, each run uses a random plan and any failure counts.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from tests.mutants.mutant import Simulated
from tests.mutants.table import MUTANTS
from tests.simulation.plan import Plan, generate_plan
from tests.simulation.simulation import Simulation, SimulationFailed


class SearchResult(NamedTuple):
    """The result of several runs. ``seed`` is that of the run with the expected failure, if any."""

    runs: int
    seed: int | None
    failure: str
    others: dict[str, int]  # other violated claims, with their counts


def failure_of(plan: Plan) -> SimulationFailed | None:
    """Run a plan and return its failure, or None."""
    try:
        Simulation(plan).run()
    except SimulationFailed as failure:
        return failure
    return None


def try_plans(plans: Iterable[Plan], claim: str) -> SearchResult:
    """Run the plans until one violates ``claim``."""
    runs, others = 0, Counter[str]()
    for plan in plans:
        runs += 1
        failure = failure_of(plan)
        if failure is None:
            continue
        if claim in failure.claim:
            return SearchResult(runs, plan.seed, str(failure).splitlines()[0], others)
        others[failure.claim] += 1
    return SearchResult(runs, None, "", others)


def main(name: str, runs: str, *mode: str) -> None:
    """Simulate one mutant and print the result."""
    check, seeds = MUTANTS[name].check, range(int(runs))
    if mode:
        result = try_plans(map(generate_plan, seeds), "")
    else:
        assert isinstance(check, Simulated)
        plan = check.plan
        plans = (replace(plan, seed=plan.seed + seed) for seed in seeds)
        result = try_plans(plans, check.claim)
    print(json.dumps(result))


if __name__ == "__main__":
    main(*sys.argv[1:])
