"""Traces of real cores satisfy the specification. ``python -m tests.tla`` checks more."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.simulation.plan import generate_plan
from tests.tla import clusters, worlds
from tests.tla.checker import NoCheckerError, explain, programs, strays

if TYPE_CHECKING:
    from pathlib import Path

SEEDS = (9, 13, 16)  # lost disks, membership changes, snapshots, leadership transfers


@pytest.fixture(autouse=True)
def _checker() -> None:
    try:
        programs()
    except NoCheckerError as error:
        pytest.skip(str(error))


def test_simulated_cores_keep_to_the_rules() -> None:
    some = [worlds.record(generate_plan(seed)) for seed in SEEDS]
    for number in strays(some):
        pytest.fail(f"seed {SEEDS[number]}:\n{explain(some[number])}", pytrace=False)


def test_real_nodes_keep_to_the_rules(tmp_path: Path) -> None:
    """The leader is killed and its successor is paused, while clients write."""
    lines = clusters.record(tmp_path, rounds=1, writes=5)
    assert sum(line.does == "become leader" for line in lines) >= 3, "no failover happened"
    if strays([lines]):
        pytest.fail(explain(lines), pytrace=False)
