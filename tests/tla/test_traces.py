"""Traces of real cores satisfy the specification. ``python -m tests.tla`` checks more."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.simulation.plan import generate_plan
from tests.tla import clusters, simulations
from tests.tla.checker import NoCheckerError, explain, invalid_traces, programs

if TYPE_CHECKING:
    from pathlib import Path

SEEDS = (9, 13, 16)  # lost disks, membership changes, snapshots, leadership transfers


@pytest.fixture(autouse=True)
def _checker() -> None:
    try:
        programs()
    except NoCheckerError as error:
        pytest.skip(str(error))


def test_simulation_traces_satisfy_the_specification() -> None:
    traces = [simulations.record(generate_plan(seed)) for seed in SEEDS]
    for number in invalid_traces(traces):
        pytest.fail(f"seed {SEEDS[number]}:\n{explain(traces[number])}", pytrace=False)


def test_real_cluster_traces_satisfy_the_specification(tmp_path: Path) -> None:
    """The leader is killed and its successor is paused, while clients write."""
    trace = clusters.record(tmp_path, rounds=1, writes=5)
    assert sum(line.action == "become leader" for line in trace) >= 3, "no failover happened"
    if invalid_traces([trace]):
        pytest.fail(explain(trace), pytrace=False)
