"""The choice of the next leader, if the operator names none."""

import pytest

from tests.node.membership.harness import membership_of, run_during
from tests.support.node.replicas import World


def successor(world, round_trips):
    membership = membership_of(world, "n1")
    membership.coordinator.transport.round_trips = round_trips
    run_during(world, lambda: membership.leader_transfer.transfer_to_best(5))
    return world.leader().raft.id


@pytest.mark.parametrize(
    ("round_trips", "nearest"),
    [({"n2": 0.001, "n3": 0.08}, "n2"), ({"n2": 0.08, "n3": 0.03}, "n3"), ({"n2": 0.001}, "n2")],
)
def test_the_nearest_voter_takes_over(round_trips, nearest):
    world = World()
    world.elect("n1")
    assert successor(world, round_trips) == nearest


@pytest.mark.parametrize(("slow_disks", "expected"), [({"n2"}, "n3"), ({"n1", "n2"}, "n2")])
def test_the_nearest_voter_may_lack_only_uncommitted_entries(slow_disks, expected):
    world = World()
    raft = world.elect("n1").raft
    world.slow_disks = slow_disks
    raft.propose_configuration(raft.configuration)
    world.run()
    assert raft.progress["n2"].match_index < raft.progress["n3"].match_index
    membership = membership_of(world, "n1")
    membership.coordinator.transport.round_trips = {"n2": 0.001, "n3": 0.08}
    assert membership.leader_transfer._best_candidate() == expected
