"""The past as a leader sees to it: when changes are counted, and when they are forgotten."""

from __future__ import annotations

from dataclasses import replace

from anchor.fsm import Compact, revision_by_clock
from anchor.settings import HISTORY_PROTOCOL
from tests.replica.replicas import WALL_CLOCK_SECONDS, World, put


def sweep(world: World) -> None:
    """Let all members look whether anything is due."""
    for replica in world.replicas.values():
        replica.sweep(0.0)
    world.run()
    world.tick(10)


def revisions(world: World) -> set[tuple[int, int]]:
    """What the newest revision is for each member, and the oldest."""
    machines = [replica.machine for replica in world.replicas.values()]
    return {(machine.revision, machine.compacted) for machine in machines}


def test_a_leader_begins_to_count_though_nobody_writes() -> None:
    """One entry says so, and no other does."""
    world = World()
    leader = world.elect("n1")
    last = leader.raft.last_log_index
    for _ in range(3):
        sweep(world)
    assert leader.raft.last_log_index == last + 1
    assert revisions(world) == {(1, 1)}


def test_nothing_is_counted_until_all_members_know_of_it() -> None:
    """Older ones could not read it."""
    world = World(protocol_version=HISTORY_PROTOCOL - 1)
    leader = world.elect("n1")
    put(world.replicas["n2"], b"a")
    sweep(world)
    last = leader.raft.last_log_index
    sweep(world)
    assert revisions(world) == {(0, 0)}
    assert leader.raft.last_log_index == last


def test_an_upgraded_cluster_begins_to_count_where_its_leaders_clock_is() -> None:
    """It may be of a backup, and others of the same one have counted before."""
    world = World(protocol_version=HISTORY_PROTOCOL - 1)
    leader = world.elect("n1")
    put(leader, b"a")
    world.run()
    agreed = replace(leader.raft.configuration, protocol_version=HISTORY_PROTOCOL)
    leader.raft.propose_configuration(agreed)
    world.run()
    sweep(world)
    begin = revision_by_clock(WALL_CLOCK_SECONDS)
    assert revisions(world) == {(begin, begin)}


def test_all_forget_by_the_limits_of_who_leads() -> None:
    """Once for each time that something is beyond them."""
    world = World()
    leader = world.elect("n1")
    for replica in world.replicas.values():
        replica.auto_compactor.limits = Compact(kept_ms=1, kept_revisions=1000)
    leader.auto_compactor.limits = Compact(kept_ms=1, kept_revisions=2)
    for _ in range(9):
        put(leader, b"a")
        world.run()
        world.tick(10)
    last = leader.raft.last_log_index
    sweep(world)
    assert revisions(world) == {(10, 8)}
    sweep(world)
    assert leader.raft.last_log_index == last + 1


def test_nothing_more_is_proposed_while_the_last_is_under_way() -> None:
    """A leader without a quorum would fill its log."""
    world = World()
    leader = world.elect("n1")
    world.cut = {"n2", "n3"}
    last = leader.raft.last_log_index
    for _ in range(3):
        leader.sweep(0.0)
        world.run()
    assert leader.raft.last_log_index == last + 1
