"""Records a simulation of a mutated core: ``python -m tests.tla.record_mutant MUTANT RUNS``.

It runs inside a mutated copy of the sources, and prints the trace of the first run in which the
simulation detects the fault.
"""

from __future__ import annotations

import json
import sys
from dataclasses import replace

from tests.mutants.mutant import Simulated
from tests.mutants.table import MUTANTS
from tests.tla.simulations import record_with_failure


def main(name: str, runs: str) -> int:
    """Try successive seeds. Return 1 if none exposes the fault."""
    check = MUTANTS[name].check
    assert isinstance(check, Simulated)
    for seed in range(int(runs)):
        trace, failure = record_with_failure(replace(check.plan, seed=check.plan.seed + seed))
        if failure is not None and check.claim in failure.claim:
            print(json.dumps(trace))
            return 0
    return 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
