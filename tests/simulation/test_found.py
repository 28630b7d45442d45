"""Regression tests for product bugs that the simulation found, each with its minimal plan.

The plans are spelled out because the plan for a seed changes whenever ``plan.py`` does.
"""

from __future__ import annotations

import pytest

from tests.simulation.faults import Partition
from tests.simulation.lost_disks import LostDisk, propose_replacement
from tests.simulation.operators import LeadershipTransfer
from tests.simulation.plan import Plan
from tests.simulation.requests import Deduplication
from tests.simulation.simulation import Simulation
from tests.simulation.story import scripted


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
    with scripted() as story:
        leader, writer = story.establish_leader("n1"), story.add_client()
        behind, lost = story.node("n3"), story.node("n2")
        behind.crash()
        writer.put_all(story, "n1", "in the snapshot")
        leader.compact()
        writer.put_all(story, "n1", "on a disk that is lost")
        lost.crash()
        lost.lose_disk()
        lost.start()
        leader.do(lambda: propose_replacement(leader, lost))
        story.until(lambda: lost.replica.machine.applied_index)
        leader.crash()
        behind.start()
        story.run_for(5000.0)
        assert story.established_leader() is None
        leader.start()
        story.until(story.established_leader)


@pytest.mark.parametrize("seed", range(3))
def test_session_survives_use_right_after_a_leader_pause(seed: int) -> None:
    """The session used to expire: the leader stamped the use before updating its clock."""
    with scripted(seed, session_ttl_ms=1000) as story:
        leader, writer = story.establish_leader("n1"), story.add_client(Deduplication.SESSION)
        writer.open_session("n1")
        story.until(lambda: writer.session)
        leader.pause()
        story.run_for(900.0)
        writer.put("n1", "first")
        story.run_for(10.0)
        leader.resume()
        story.until(writer.response)
        story.run_for(200.0)
        writer.put_all(story, "n1", "second")
        assert story.counts["session expired"] == 0
