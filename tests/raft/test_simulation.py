"""A quick sample of simulation seeds. ``python -m tests.support.raft.simulation`` runs more."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.support.plugins.seeds import FIRST_SEED
from tests.support.raft.simulation import Simulation

pytestmark = pytest.mark.system

SEEDS_PER_TEST = 10
# Seeds that once exposed a bug, with that bug.
REGRESSION_SEEDS = {
    103: "a member whose own removal was not committed did not campaign",
    135: "a joint configuration could not be decoded",
    185: "a rejection from an old term was taken for a current response",
    204: "replication stalled after a snapshot response was lost",
    218: "pending writes were counted for a log that a snapshot had replaced",
    250: "a leader that had removed itself confirmed a read it had aborted",
    795: "storage was read for entries that a snapshot had replaced",
    895: "the same, triggered by an append with entries",
}


@pytest.mark.parametrize(
    "first",
    [0, *(pytest.param(first, marks=pytest.mark.extended) for first in (10, 20, 30, 40))],
)
def test_invariants_hold_and_the_cluster_converges(first: int) -> None:
    for seed in range(first, first + SEEDS_PER_TEST):
        Simulation(FIRST_SEED + seed).run()


@pytest.mark.parametrize("seed", REGRESSION_SEEDS, ids=str)
def test_regression_seeds(seed: int) -> None:
    Simulation(seed).run()


def test_the_simulation_exercises_faults_and_makes_progress() -> None:
    """A simulation without faults or without commits would prove nothing."""
    seen: Counter[str] = Counter()
    committed = confirmed = terms = 0
    for seed in range(1000, 1012):
        simulation = Simulation(seed).run()
        seen.update(simulation.seen)
        committed += simulation.cluster.invariants.committed.last_index
        confirmed += simulation.cluster.invariants.reads.confirmed
        terms += len(simulation.cluster.invariants.elections.leaders)
    assert committed > 1000
    assert confirmed > 100
    assert terms > 30
    for what in ("crash", "partition", "pause", "compact", "InstallSnapshot", "TimeoutNow"):
        assert seen[what] > 3, what
    assert seen["change"] > 20
    assert seen["lease"] > 200
    assert seen["early commit"] > 20


def test_the_same_seed_is_the_same_run_in_any_process() -> None:
    """Nothing depends on set order, object addresses or the global random generator."""
    script = (
        "from tests.support.raft.simulation import Simulation\n"
        "for seed in (3, 20, 22, 83): print(Simulation(seed).run().trace)\n"
    )
    traces = {
        subprocess.run(
            [sys.executable, "-c", script],
            check=True,
            capture_output=True,
            text=True,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(traces) == 1
