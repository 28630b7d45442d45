"""The simulation's slice for every day; ``python -m tests.simulation`` runs more."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.simulation.explaining import explain
from tests.simulation.plan import generate_plan
from tests.simulation.shrinking import failure_of
from tests.simulation.simulation import Simulation

SEEDS = 400
SEEDS_PER_TEST = 25
COVERAGE_SEEDS = 50  # the first ones; what happens in them is counted

# A simulation in which nothing goes wrong, or nothing gets done, would prove nothing.
MAX_RUNS = 300
EXPECTED_EVENTS = [
    "configuration undone",
    "etcd: delete_range done",
    "etcd: put unknown",
    "etcd: range done",
    "etcd: txn done",
    "etcd: txn refused",
    "joint configuration",
    "key ended",
    "leader elected",
    "lease kept",
    "lock: had",
    "lock: lost",
    "lock: refused by its token",
    "log overwritten",
    "old copy noticed",
    "members changed",
    "promoted",
    "put done",
    "put unknown",
    "read at once",
    "replayed",
    "rounds overlap",
    "session ended",
    "snapshot installed",
    "transaction done",
    "transaction refused",
    "transaction unknown",
    "transfer",
    "watch ended: compacted",
]


def check_seed(seed: int) -> Counter[str]:
    """Whatever goes wrong, no promise is broken, and it is well soon after; count what happened."""
    simulation = Simulation(generate_plan(seed))
    failure = failure_of(simulation)
    if failure is not None:
        pytest.fail(explain(generate_plan(seed), failure), pytrace=False)
    return simulation.counts


@pytest.mark.parametrize("first", range(COVERAGE_SEEDS, SEEDS, SEEDS_PER_TEST))
def test_random_runs_violate_no_invariant(first: int) -> None:
    """Nor do those of the next test."""
    for seed in range(first, first + SEEDS_PER_TEST):
        check_seed(seed)


@pytest.mark.long
def test_random_runs_cover_all_expected_events_and_make_progress() -> None:
    """Soon, and get something done in spite of it."""
    counts: Counter[str] = Counter()
    for seed in range(MAX_RUNS):
        counts += check_seed(seed)
        if seed + 1 >= COVERAGE_SEEDS and all(counts[event] for event in EXPECTED_EVENTS):
            break
    assert [event for event in EXPECTED_EVENTS if not counts[event]] == []
    assert counts["put done"] > 20 * (seed + 1)


def test_seed_gives_the_same_run_in_any_process() -> None:
    """Nothing depends on the order of a set, an object's address or the global chance."""
    script = (
        "from tests.simulation.plan import draw\n"
        "from tests.simulation.simulation import Simulation\n"
        "for seed in range(8):\n"
        "    cluster = Simulation(draw(seed)).run().cluster\n"
        "    digests = [node.replica.machine.digest for node in cluster.nodes.values()]\n"
        "    print(cluster.trace.checksum, *digests)\n"
    )
    checksums = {
        subprocess.run(
            [sys.executable, "-c", script],
            check=True,
            capture_output=True,
            text=True,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(checksums) == 1
