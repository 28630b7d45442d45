"""Failover with and without the probe of a silent leader.

``python -m tests.simulation.scenarios.test_failover SEEDS`` prints the comparison.
"""

from __future__ import annotations

import random
import sys
from contextlib import nullcontext
from statistics import mean
from typing import NamedTuple
from unittest.mock import patch

import pytest

from tests.simulation.scenarios.scenario import scripted
from tests.simulation.world.node import Node
from tests.support.scale import scaled

TIMEOUT_MS = 1000.0
FOREVER_MS = 4000.0


class Outcome(NamedTuple):
    """What one fault of the leader caused."""

    elections: int
    write_ms: float  # from the fault until a write through a follower is acknowledged


def fail_leader(
    fault: str, for_ms: float, seed: int, *, probes: bool, lease: bool = False, **plan
) -> Outcome:
    without_probes = patch.object(Node, "probe")
    with nullcontext() if probes else without_probes, scripted(seed, **plan) as scenario:
        rng, nodes = random.Random(seed), scenario.cluster.nodes.values()
        for node in nodes:  # so that their ticks do not coincide
            node.jump_clock(rng.uniform(0, 50))
        leader = scenario.establish_leader("n1")
        if lease:
            scenario.take_lease(leader)
        scenario.run_for(rng.uniform(200, 300))
        term, began_ms = leader.raft.term, leader.now_ms
        begin, end = {
            "kill": (leader.crash, leader.start),
            "silence": (lambda: scenario.connect("n2 n3 n4 n5"), scenario.connect_all),
            "pause": (leader.pause, leader.resume),
        }[fault]
        begin()
        scenario.cluster.later(for_ms, end)
        scenario.add_client().put_all(scenario, "n3", "after the fault")
        return Outcome(max(node.raft.term for node in nodes) - term, leader.now_ms - began_ms)


@pytest.mark.parametrize("fault", ["kill", "silence"])
@pytest.mark.parametrize("voters", [3, 5])
def test_a_leader_without_a_lease_is_replaced_within_the_timeout(fault: str, voters: int) -> None:
    outcome = fail_leader(fault, FOREVER_MS, 0, probes=True, voters=voters)
    assert outcome.elections == 1
    assert outcome.write_ms < {"kill": 0.1, "silence": 0.6}[fault] * TIMEOUT_MS


@pytest.mark.parametrize("fault", ["kill", "silence"])
@pytest.mark.parametrize("voters", [3, 5])
def test_a_leader_with_a_lease_is_replaced_after_one_timeout(fault: str, voters: int) -> None:
    outcome = fail_leader(fault, FOREVER_MS, 0, probes=True, lease=True, voters=voters)
    assert outcome.elections == 1
    assert 0.8 * TIMEOUT_MS < outcome.write_ms < 1.1 * TIMEOUT_MS


@pytest.mark.parametrize("seed", range(scaled(4)))
def test_probes_do_not_change_what_a_pause_of_the_leader_causes(seed: int) -> None:
    outcomes = {fail_leader("pause", 1200.0, seed, probes=probes) for probes in (False, True)}
    assert len(outcomes) == 1


def test_a_leader_that_dies_during_a_pause_is_replaced_after_one_timeout() -> None:
    with scripted() as scenario:
        leader = scenario.establish_leader("n1")
        leader.pause()
        scenario.run_for(0.6 * TIMEOUT_MS)
        leader.crash()
        scenario.until(scenario.established_leader, within_ms=0.5 * TIMEOUT_MS)


def test_a_partition_shorter_than_the_lease_causes_no_election() -> None:
    assert fail_leader("silence", 750.0, 0, probes=True, lease=True).elections == 0


def compare(seeds: int) -> None:
    cases = [("kill", FOREVER_MS, {}), ("kill", FOREVER_MS, {"voters": 5})]
    cases += [("kill", FOREVER_MS, {"distance_ms": 50.0})]
    cases += [("silence", ms, {}) for ms in (FOREVER_MS, 750.0, 1200.0)]
    cases += [("pause", ms, {}) for ms in (750.0, 1200.0, 1600.0)]
    for fault, for_ms, plan in cases:
        for probes in (False, True):
            runs = [fail_leader(fault, for_ms, s, probes=probes, **plan) for s in range(seeds)]
            times = [run.write_ms for run in runs]
            print(
                f"{fault} for {for_ms:.0f} ms {plan or ''} {'with' if probes else 'without'} "
                f"probes: {sum(run.elections for run in runs)} elections in {seeds} runs, "
                f"first write after {mean(times):.0f} ms (at most {max(times):.0f})"
            )


if __name__ == "__main__":
    compare(int(sys.argv[1]))
