"""Traces of real cores satisfy the specification. ``python -m tests.tla`` checks more."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mutants.plans import EARLY_COMMITS
from tests.simulation.plan import generate_plan
from tests.simulation.witness_plan import generate_witness_plan
from tests.tla import clusters, simulations
from tests.tla.checker import explain, invalid_traces
from tests.tla.traces import witness_events

pytestmark = pytest.mark.extended

SEEDS = (9, 13, 16)  # lost disks, membership changes, snapshots, leadership transfers
WITNESS_SEEDS = (2, 7, 8, 66, 70)  # four voters, a lost host, joint changes, a replaced witness
WITNESS_EVENTS = {
    "degradation",
    "become leader with witness",
    "commit with holders",
    "serve read with holders",
    "use lease with holders",
    "restoration",
}


def test_simulation_traces_satisfy_the_specification() -> None:
    traces = [simulations.record(generate_plan(seed)) for seed in SEEDS]
    for number in invalid_traces(traces):
        pytest.fail(f"seed {SEEDS[number]}:\n{explain(traces[number])}", pytrace=False)


def test_early_commits_satisfy_the_specification() -> None:
    trace = simulations.record(EARLY_COMMITS)
    assert {"offer", "commit early", "serve read"} <= {step.action for step in trace}
    if invalid_traces([trace]):
        pytest.fail(explain(trace), pytrace=False)


def test_real_cluster_traces_satisfy_the_specification(tmp_path: Path) -> None:
    """The leader is killed and its successor is paused, while clients write."""
    trace = clusters.record(tmp_path, rounds=1, writes=5)
    assert sum(line.action == "become leader" for line in trace) >= 3, "no failover happened"
    if invalid_traces([trace]):
        pytest.fail(explain(trace), pytrace=False)


def test_traces_with_a_witness_satisfy_the_specification(tmp_path: Path) -> None:
    """A real pair and the simulations share one run of TLC, whose start takes seconds."""
    simulated = {
        f"seed {seed}": simulations.record(generate_witness_plan(seed)) for seed in WITNESS_SEEDS
    }
    pair = clusters.record_pair(tmp_path, rounds=1, writes=3)
    names, traces = [*simulated, "the real pair"], [*simulated.values(), pair]
    for number in invalid_traces(traces):
        pytest.fail(f"{names[number]}:\n{explain(traces[number])}", pytrace=False)
    assert set(witness_events(pair)) == WITNESS_EVENTS
    assert set().union(*map(witness_events, simulated.values())) == WITNESS_EVENTS
