"""A follower commits what it and the leader have stored, and no client sees an older state."""

from __future__ import annotations

import pytest

from anchor.node.membership.auto_replace import required_index
from anchor.raft import AppendEntriesResponse, FreeSpace
from tests.support.node.replicas import (
    ELECTION_TICKS,
    IDS,
    Client,
    World,
    change_permissions,
    put,
    world_with_permissions,
)


@pytest.fixture
def world() -> World:
    """Return a cluster whose leader, n1, makes offers."""
    return world_with_permissions()


def lose_acknowledgements(world: World) -> None:
    leader = world.replicas["n1"]
    receive = leader.receive
    leader.receive = lambda message: type(message) is AppendEntriesResponse or receive(message)


def write(world: World, via: str) -> Client:
    client = put(world.replicas[via], b"k")
    world.run()
    return client


def read(world: World, via: str, *, lease: bool = False) -> Client:
    client = Client(1e9)
    world.replicas[via].read(client, lease=lease)
    world.run()
    return client


def run_and_sweep(world: World, ticks: int) -> None:
    for _ in range(ticks):
        for replica in world.replicas.values():
            replica.sweep(0.0)
        world.tick()


def test_a_write_and_a_read_on_the_followers_need_no_acknowledgement(world):
    lose_acknowledgements(world)
    assert write(world, "n2").outcomes
    assert world.replicas["n1"].machine.get(b"k") is None
    assert read(world, "n3").outcomes == [None]
    assert world.replicas["n3"].machine.get(b"k") is not None


@pytest.mark.parametrize("value_bytes", [1, 500], ids=["decoded", "cached"])
def test_the_leader_is_the_first_to_apply_a_change_of_permissions(world, value_bytes):
    lose_acknowledgements(world)
    put(world.replicas["n2"], b"same batch", bytes(value_bytes))
    change = change_permissions(world.replicas["n2"], 1)
    world.run()
    assert not write(world, "n3").outcomes
    assert not change.outcomes
    del world.replicas["n1"].receive
    world.tick(10)
    assert change.outcomes


def test_a_lost_disk_is_replaced_only_after_the_others_have_what_it_committed(world):
    lose_acknowledgements(world)
    assert write(world, "n2").outcomes
    assert required_index(world.replicas["n1"].raft, "n2") == world.replicas["n2"].raft.commit_index


@pytest.mark.parametrize("lease", [False, True])
@pytest.mark.parametrize("via", IDS)
@pytest.mark.parametrize("fault", ["hung", "full"])
def test_reads_work_while_no_follower_can_store_an_offered_entry(world, fault, via, lease):
    for follower in ("n2", "n3"):
        if fault == "hung":
            world.slow_disks.add(follower)
        else:
            world.replicas[follower].raft.set_free_space(FreeSpace.VOTES_ONLY)
    leader = world.replicas["n1"].raft
    lose_acknowledgements(world)
    assert not write(world, "n2").outcomes
    del world.replicas["n1"].receive
    assert leader.commit_bound > leader.commit_index
    first = read(world, via, lease=lease)
    run_and_sweep(world, ELECTION_TICKS)
    assert first.outcomes == read(world, via, lease=lease).outcomes == [None]


def test_a_read_completes_if_a_new_leader_lacks_the_entry_that_it_waits_for(world):
    reader = world.replicas["n3"]
    client = Client(1e9)
    reader.read(client)
    reader.work()
    _, _, number, _, _ = world.read_requests.pop()
    reader.read_confirmed(number, reader.raft.last_log_index + 100)
    world.cut = {"n1"}
    run_and_sweep(world, 4 * ELECTION_TICKS)
    assert client.outcomes == [None]


def test_a_lower_read_index_does_not_release_a_wait_for_a_given_entry(world):
    follower, client = world.replicas["n3"], Client(1e9)
    follower.await_applied(client, follower.raft.last_log_index + 50)
    test_a_read_completes_if_a_new_leader_lacks_the_entry_that_it_waits_for(world)
    assert not client.outcomes
