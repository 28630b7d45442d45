"""What a leader does about followers that cannot connect to it."""

from types import SimpleNamespace

import pytest

from anchor.node.detectors.one_way_paths import RETRY_TIMEOUTS, OneWayGuard
from anchor.node.events import Events
from tests.support.node.replicas import World


def guarded_leader(lost):
    """``lost`` has the followers that n1 reaches, each with the members that it has lost."""
    world = World()
    raft = world.elect("n1").raft
    transport = SimpleNamespace(
        connected=lost.__contains__, lost_by=lost.get, is_one_way=lambda i: "n1" in lost[i]
    )
    return world, raft, OneWayGuard(raft, transport, Events())


def test_leader_that_no_follower_reaches_transfers_the_leadership():
    world, raft, guard = guarded_leader({"n2": ["n1"], "n3": ["n1"]})
    guard.poll()
    world.tick(2)
    assert raft.leader_id == "n2"


@pytest.mark.parametrize(
    "lost",
    [
        pytest.param({"n2": [], "n3": []}, id="no fault"),
        pytest.param({"n2": ["n1"], "n3": []}, id="a quorum can forward"),
        pytest.param({"n2": ["n1"]}, id="the other follower is down"),
        pytest.param({"n2": ["n1"], "n3": ["n1", "n2"]}, id="the followers' path is one-way too"),
    ],
)
def test_leader_stays_unless_a_successor_would_serve_a_quorum(lost):
    _, raft, guard = guarded_leader(lost)
    guard.poll()
    assert raft.transferring_to is None


def test_failing_transfers_leave_most_of_the_time_for_writes():
    world, raft, guard = guarded_leader({"n2": ["n1"], "n3": ["n1"]})
    world.replicas["n2"].raft.abstains = True
    timeout_ticks, blocked_ticks = raft.options.election_timeout_ticks, 0
    for _ in range(2 * RETRY_TIMEOUTS * timeout_ticks):
        guard.poll()
        blocked_ticks += raft.transferring_to is not None
        world.tick(1)
    assert blocked_ticks == 2 * timeout_ticks
