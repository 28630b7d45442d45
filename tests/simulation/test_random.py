"""A small set of random runs. ``python -m tests.simulation`` runs more."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.simulation.plan import generate_plan
from tests.simulation.report.explain import explain
from tests.simulation.report.shrinking import failure_of
from tests.simulation.simulation import Simulation
from tests.support.plugins.seeds import FIRST_SEED

pytestmark = pytest.mark.system

SEEDS = 300
SEEDS_PER_TEST = 25
COVERAGE_SEEDS = 50  # the first seeds are run by the coverage test

# Runs without faults or without progress would prove nothing, so these events must occur.
MAX_RUNS = 300
EXPECTED_EVENTS = [
    "configuration undone",
    "early commit",
    "etcd: delete_range done",
    "etcd: put unknown",
    "etcd: range done",
    "etcd: txn done",
    "etcd: txn rejected",
    "joint configuration",
    "key expired",
    "leader elected",
    "lease request done",
    "lock: acquired",
    "lock: loss noticed",
    "lock: loss raised",
    "lock: lost",
    "lock: write fenced off",
    "log overwritten",
    "rollback detected",
    "members changed",
    "promoted",
    "put done",
    "put unknown",
    "read served locally",
    "renewal done",
    "renewal fell back",
    "replayed",
    "rounds overlap",
    "semaphore: shared",
    "session expired",
    "snapshot installed",
    "tick: claimed",
    "tick: outage",
    "transaction done",
    "transaction rejected",
    "transaction unknown",
    "transfer",
    "upgrade",
    "watch ended: compacted",
]


def check_seed(offset: int) -> Counter[str]:
    """Run a seed, fail the test on any violation, and return the event counts."""
    seed = FIRST_SEED + offset
    simulation = Simulation(generate_plan(seed))
    failure = failure_of(simulation)
    if failure is not None:
        pytest.fail(explain(generate_plan(seed), failure), pytrace=False)
    return simulation.counts


@pytest.mark.extended
@pytest.mark.parametrize("first", range(COVERAGE_SEEDS, SEEDS, SEEDS_PER_TEST))
def test_random_runs_violate_no_invariant(first: int) -> None:
    for seed in range(first, first + SEEDS_PER_TEST):
        check_seed(seed)


def test_a_client_reaches_distant_members_that_it_lists_after_silent_nodes() -> None:
    check_seed(203503138 - FIRST_SEED)


@pytest.mark.long
def test_random_runs_cover_all_expected_events_and_make_progress() -> None:
    counts: Counter[str] = Counter()
    for seed in range(MAX_RUNS):
        counts += check_seed(seed)
        if seed + 1 >= COVERAGE_SEEDS and all(counts[event] for event in EXPECTED_EVENTS):
            break
    assert [event for event in EXPECTED_EVENTS if not counts[event]] == []
    assert counts["put done"] > 20 * (seed + 1)


def test_seed_gives_the_same_run_in_any_process() -> None:
    """No run depends on set order, object addresses or the global random generator."""
    script = (
        "from tests.simulation.plan import generate_plan\n"
        "from tests.simulation.simulation import Simulation\n"
        "for seed in range(8):\n"
        "    cluster = Simulation(generate_plan(seed)).run().cluster\n"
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
