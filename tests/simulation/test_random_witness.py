"""A small set of random runs with a witness. ``python -m tests.simulation --witness`` runs more."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation.report.explain import explain
from tests.simulation.report.shrinking import failure_of
from tests.simulation.simulation import Simulation
from tests.simulation.witness_plan import generate_witness_plan
from tests.support.plugins.seeds import FIRST_SEED

QUICK_SEEDS = 4  # for the default tier
COVERAGE_SEEDS = 25
MAX_RUNS = 300
EXPECTED_EVENTS = [
    "lock: acquired",
    "read served locally",
    "witness: commit on half of the disks",
    "witness: conflict",
    "witness: degraded",
    "witness: elected",
    "witness: final failover",
    "witness: joint commit while degraded",
    "witness: late swap applied",
    "witness: late swap rejected",
    "witness: replaced",
    "witness: response lost",
    "witness: restored",
    "witness: seen as unreachable",
    "witness: vote refused",
]


def check_seed(offset):
    plan = generate_witness_plan(FIRST_SEED + offset)
    simulation = Simulation(plan)
    failure = failure_of(simulation)
    if failure is not None:
        pytest.fail(explain(plan, failure), pytrace=False)
    return simulation.counts


def test_first_runs_with_a_witness_violate_no_invariant():
    counts = sum(map(check_seed, range(QUICK_SEEDS)), Counter())
    assert counts["witness: degraded"]


@pytest.mark.system
def test_runs_with_a_witness_cover_all_expected_events():
    counts = Counter()
    for runs in range(1, MAX_RUNS):
        counts += check_seed(QUICK_SEEDS + runs - 1)
        if runs >= COVERAGE_SEEDS and all(counts[event] for event in EXPECTED_EVENTS):
            break
    assert [event for event in EXPECTED_EVENTS if not counts[event]] == []
    assert counts["witness: commit on half of the disks"] > runs
