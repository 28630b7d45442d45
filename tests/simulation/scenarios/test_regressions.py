"""Regression tests for product bugs that the simulation found, each with its minimal plan.

The plans are spelled out because the plan for a seed changes with the plan generator.
"""

from __future__ import annotations

import pytest

from tests.simulation.faults.admin import LeadershipTransfer
from tests.simulation.faults.basic import Partition
from tests.simulation.faults.lost_disk import LostDisk, propose_replacement
from tests.simulation.plan import Plan
from tests.simulation.scenarios.scenario import scripted
from tests.simulation.simulation import Simulation
from tests.simulation.workloads.requests import Deduplication
from tests.support.scale import scaled


@pytest.mark.system
def test_two_disks_are_replaced_in_sequence() -> None:
    """The second replacement used to reject its leader forever.

    The log that it received named the leader's incarnation from before the leader's own
    replacement.
    """
    faults = (
        LostDisk(1000.0, "n1", 200.0),
        LeadershipTransfer(3500.0, "n1"),
        LostDisk(4000.0, "n2", 200.0),
    )
    counts = Simulation(Plan(0, fault_phase_ms=6000.0, faults=faults)).run().counts
    assert counts["disk replaced"] == 2


@pytest.mark.system
def test_disk_is_replaced_while_another_member_is_partitioned() -> None:
    """The returning member used to reject the leader, whose old incarnation it knew."""
    faults = (
        Partition(500.0, "n5", 5000.0),
        LostDisk(1000.0, "n1", 200.0),
        LeadershipTransfer(4000.0, "n1"),
    )
    counts = Simulation(Plan(0, voters=5, fault_phase_ms=5000.0, faults=faults)).run().counts
    assert counts["disk replaced"] == 1


def test_replacement_does_not_vote_as_its_previous_incarnation() -> None:
    """It used to be elected without the old disk's entries, which lost committed writes.

    It had received a snapshot whose configuration still listed the old incarnation as a voter.
    """
    with scripted() as scenario:
        leader, writer = scenario.establish_leader("n1"), scenario.add_client()
        behind, lost = scenario.node("n3"), scenario.node("n2")
        behind.crash()
        writer.put_all(scenario, "n1", "in the snapshot")
        leader.compact()
        writer.put_all(scenario, "n1", "on a disk that is lost")
        lost.crash()
        lost.lose_disk()
        lost.start()
        leader.do(lambda: propose_replacement(leader, lost))
        scenario.until(lambda: lost.replica.machine.applied_index)
        leader.crash()
        behind.start()
        scenario.run_for(5000.0)
        assert scenario.established_leader() is None
        leader.start()
        scenario.until(scenario.established_leader)


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_session_survives_use_right_after_a_leader_pause(seed: int) -> None:
    """The session used to expire: the leader stamped the use before updating its clock."""
    with scripted(seed, session_ttl_ms=1000) as scenario:
        leader, writer = scenario.establish_leader("n1"), scenario.add_client(Deduplication.SESSION)
        writer.open_session("n1")
        scenario.until(lambda: writer.session)
        leader.pause()
        scenario.run_for(900.0)
        writer.put("n1", "first")
        scenario.run_for(10.0)
        leader.resume()
        scenario.until(writer.response)
        scenario.run_for(200.0)
        writer.put_all(scenario, "n1", "second")
        assert scenario.counts["session expired"] == 0
