"""Each check of runs with a witness detects a deliberately injected bug."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace

import pytest

from anchor.raft import WitnessRecord
from anchor.raft.witness.holders import Holders
from tests.simulation import witness_recovery
from tests.simulation.scenarios.witness_scenario import degrade, with_witness, write
from tests.simulation.simulation import SimulationFailed
from tests.simulation.world.witness import WitnessStorage


@contextmanager
def expect_violation(claim):
    with pytest.raises(SimulationFailed) as caught, with_witness() as scenario:
        yield scenario
    assert caught.value.claim == claim


@pytest.mark.parametrize(
    ("failed", "survivor", "claim"),
    [
        ("n2", "n1", "committed without the recorded holders"),
        ("n1", "n2", "elected without a quorum"),
    ],
)
def test_swap_that_was_never_stored_is_detected(monkeypatch, failed, survivor, claim):
    monkeypatch.setattr(WitnessStorage, "_swap", lambda *_, **__: True)
    with expect_violation(claim) as scenario:
        degrade(scenario, failed, survivor)


def test_commit_on_one_disk_after_the_restoration_is_detected(monkeypatch):
    with expect_violation("committed without the recorded holders") as scenario:
        degrade(scenario)
        monkeypatch.setattr(Holders, "_choose", lambda _: None)
        scenario.node("n2").start()
        scenario.until(lambda: scenario.counts["witness: restored"])
        scenario.node("n2").crash()
        write(scenario, "n1", "on one disk")


def test_record_that_moves_backwards_is_detected(monkeypatch):
    with_holders = WitnessRecord.with_holders
    with expect_violation("the floor decreased") as scenario:
        degrade(scenario)
        monkeypatch.setattr(
            WitnessRecord, "with_holders", lambda *args: replace(with_holders(*args), floor=(0, 0))
        )


def test_cluster_that_stays_degraded_is_detected(monkeypatch):
    with expect_violation("no full redundancy") as scenario:
        degrade(scenario)
        monkeypatch.setattr(witness_recovery, "RESTORATION_TIMEOUTS", 3)
        monkeypatch.setattr(Holders, "_due_holders", lambda _: None)
