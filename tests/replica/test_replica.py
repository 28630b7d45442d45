"""The replica between the Raft core, the log and the state machine, driven step by step."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from anchor.fsm import Result, encode_batch, encode_delete, encode_put
from anchor.raft import Entry, FreeSpace, Role
from anchor.replica.errors import DiskFull
from anchor.replica.replica import Replica
from tests.support.node.replicas import IDS, Client, World, delete, put


def version(client: Client) -> int:
    """Return the key's version from the client's only result."""
    (outcome,) = client.outcomes
    assert isinstance(outcome, Result)
    return outcome.version


@pytest.mark.parametrize("via", IDS)
def test_write_through_any_member_is_applied_by_all(via: str) -> None:
    world = World()
    world.elect("n1")
    client = put(world.replicas[via], b"k")
    world.run()
    assert version(client) == 1
    world.tick(10)
    for replica in world.replicas.values():
        record = replica.machine.get(b"k")
        assert record is not None
        assert record.value == b"v"
    assert len({replica.machine.digest for replica in world.replicas.values()}) == 1


def test_forwarded_write_completes_without_waiting_for_a_heartbeat() -> None:
    world = World()
    world.elect("n1")
    client = put(world.replicas["n2"], b"k")
    world.run()
    assert client.outcomes


def test_commit_update_gets_no_response() -> None:
    world = World()
    leader, follower = world.elect("n1"), world.replicas["n2"]
    put(leader, b"k")
    world.run()
    leader.raft.notify_on_commit("n2", leader.raft.commit_index)
    leader.work()
    follower.receive(world.wire.pop())
    follower.work()
    assert follower.machine.get(b"k") is not None
    assert not world.wire


def test_forwarded_read_needs_no_heartbeat_round_among_three_voters() -> None:
    world = World()
    leader = world.elect("n1")
    put(leader, b"k")
    world.run()
    indexes: list[int | None] = []
    leader.read_index_for("n2", indexes.append, lease=False, term=leader.raft.term)
    assert indexes == [leader.raft.last_log_index]


def test_write_is_acknowledged_only_when_durable_on_a_majority_and_locally() -> None:
    world = World()
    world.elect("n1")
    world.slow_disks = {"n1", "n2"}
    client = put(world.replicas["n1"], b"k")
    world.run()
    assert client.outcomes == []
    world.slow_disks = {"n1"}
    world.run()
    assert client.outcomes == []  # committed, but not yet on the leader's disk
    world.slow_disks = set()
    world.run()
    assert version(client) == 1


def test_slow_disk_in_a_minority_delays_no_write_and_causes_no_election() -> None:
    world = World()
    world.elect("n1")
    world.slow_disks = {"n3"}
    client = put(world.replicas["n1"], b"k")
    world.run()
    assert version(client) == 1
    term = world.leader().raft.term
    world.tick(300)
    assert world.leader().raft.term == term
    assert world.replicas["n1"].raft.progress["n3"].recently_active


def test_write_is_resent_to_a_new_leader_and_applied_once() -> None:
    world = World()
    world.elect("n1")
    world.cut = {"n1"}
    client = put(world.replicas["n2"], b"k")
    world.run()
    assert client.outcomes == []
    world.replicas["n2"].connection_lost()
    world.tick(200)
    assert version(client) == 1


def test_write_that_is_in_the_log_twice_is_applied_once() -> None:
    world = World()
    world.elect("n1")
    follower = world.replicas["n2"]
    client = put(follower, b"k")
    follower.work()
    copy = world.forwarded[0]
    world.forwarded.append(copy)
    world.run()
    second = put(follower, b"k")
    world.run()
    assert version(client) == 1
    assert version(second) == 2


def test_partitioned_leader_completes_its_writes_through_its_successor() -> None:
    world = World()
    old = world.elect("n1")
    world.cut = {"n1"}
    client = put(old, b"k")
    world.run()
    world.tick(200)
    assert client.outcomes == []
    world.cut = set()
    world.tick(20)
    assert old.raft.role is Role.FOLLOWER
    assert version(client) == 1


def test_follower_read_sees_all_acknowledged_writes() -> None:
    world = World()
    world.elect("n1")
    put(world.replicas["n1"], b"k")
    world.run()
    follower = world.replicas["n3"]
    reader = Client(1e9)
    follower.read(reader)
    world.run()
    assert reader.outcomes == [None]
    assert follower.machine.get(b"k") is not None


def test_partitioned_leader_serves_a_read_only_through_its_successor() -> None:
    world = World()
    old = world.elect("n1")
    world.cut = {"n1"}
    world.tick(200)
    writer = put(world.leader(), b"k")
    world.run()
    assert version(writer) == 1
    reader = Client(1e9)
    old.read(reader)
    world.run()
    assert reader.outcomes == []
    world.cut = set()
    world.tick(20)
    assert reader.outcomes == [None]
    assert old.machine.get(b"k") is not None


def test_lease_read_needs_no_messages_until_the_lease_expires() -> None:
    world = World()
    leader = world.elect("n2")
    world.tick(10)
    first, reader = Client(1e9), Client(1e9)
    leader.read(first, lease=True)
    assert first.outcomes == []  # its round starts the lease
    world.run()
    leader.read(reader, lease=True)
    assert first.outcomes == reader.outcomes == [None]
    assert not world.wire
    leader.tick(1000)  # a pause, after which the lease has expired
    late = Client(1e9)
    leader.read(late, lease=True)
    assert late.outcomes == []
    world.run()
    assert late.outcomes == [None]


def test_untrusted_lease_falls_back_to_read_index() -> None:
    """A peer with a shorter election timeout could elect a leader within the lease."""
    world = World()
    leader = world.elect("n2")
    leader.raft.use_lease()
    world.tick(10)
    assert leader.lease_covers_now()
    leader.trusts_leases = False
    assert not leader.lease_covers_now()
    reader = Client(1e9)
    indexes: list[int | None] = []
    leader.read(reader, lease=True)
    leader.read_index_for("n1", indexes.append, lease=True)
    assert (reader.outcomes, indexes) == ([], [])
    world.run()
    assert (reader.outcomes, indexes) == ([None], [leader.raft.commit_index])


def test_other_requests_take_no_lease() -> None:
    world = World()
    leader = world.elect("n2")
    for replica in world.replicas.values():
        put(replica, b"k")
        replica.read(Client(1e9))
    world.tick(10)
    assert not leader.raft.lease_valid()


def test_lease_read_on_a_follower_uses_the_leaders_lease() -> None:
    world = World()
    world.elect("n2")
    world.tick(10)
    reader = Client(1e9)
    world.replicas["n1"].read(reader, lease=True)
    world.run()
    assert reader.outcomes == [None]


def test_writes_rejected_during_a_transfer_are_retried() -> None:
    world = World()
    leader = world.elect("n1")
    world.cut = {"n2"}
    leader.raft.transfer_leadership("n2")
    client = put(world.replicas["n3"], b"k")
    world.run()
    assert client.outcomes == []
    world.cut = set()
    world.tick(200)
    assert version(client) == 1


def test_write_fails_at_once_if_a_majority_of_disks_is_full() -> None:
    world = World()
    leader = world.elect("n1")
    raft = leader.raft
    raft.propose_configuration(replace(raft.configuration, protocol_version=2))
    world.run()
    world.tick(10)
    for member_id in ("n2", "n3"):
        world.replicas[member_id].raft.set_free_space(FreeSpace.VOTES_ONLY)
    world.tick(10)
    client = put(leader, b"k")
    world.run()
    assert isinstance(client.error, DiskFull)
    assert not len(leader.writes)
    for member_id in ("n2", "n3"):
        world.replicas[member_id].raft.set_free_space(FreeSpace.PLENTY)
    world.tick(10)
    again = put(leader, b"k")
    world.tick(10)
    assert [type(outcome) for outcome in again.outcomes] == [Result]


@pytest.mark.parametrize("via", IDS)
def test_deletion_succeeds_on_full_disks_even_if_batched_with_rejected_puts(via: str) -> None:
    world = World()
    leader = world.elect("n1")
    put(leader, b"k")
    world.run()
    for member_id in ("n2", "n3"):
        world.replicas[member_id].raft.set_free_space(FreeSpace.LOW)
    world.tick(10)
    replica = world.replicas[via]
    value, deletion = put(replica, b"more"), delete(replica, b"k")
    replica.writes.add_batch([encode_delete(b"x"), encode_put(b"x", b"v")], whole := Client(1e9))
    world.tick(10)
    assert isinstance(value.error, DiskFull)
    assert isinstance(whole.error, DiskFull)
    assert [type(outcome) for outcome in deletion.outcomes] == [Result]
    assert {item.machine.get(b"k") for item in world.replicas.values()} == {None}


def test_leader_with_a_full_disk_rejects_queued_writes() -> None:
    world = World()
    leader = world.elect("n1")
    leader.raft.set_free_space(FreeSpace.VOTES_ONLY)
    client = put(leader, b"k")
    world.run()
    assert isinstance(client.error, DiskFull)


def busy_follower(world: World) -> Replica:
    """Return a follower that is syncing one entry and knows that the previous one is committed."""
    leader, follower = world.elect("n1"), world.replicas["n2"]
    put(leader, b"first")
    world.run()
    assert follower.machine.get(b"first") is None  # it does not know the commit index yet
    world.slow_disks = {"n2", "n3"}
    world.prompt_disks = {"n2"}
    put(leader, b"second")
    world.run()
    return follower


def test_follower_acknowledges_before_it_applies() -> None:
    world = World()
    follower = busy_follower(world)
    assert follower.machine.get(b"first") is None
    follower.end_sync()
    assert [message.sender for message in world.wire] == ["n2"]
    assert follower.machine.get(b"first") is None
    follower.work()
    assert follower.machine.get(b"first") is not None
    world.slow_disks = world.prompt_disks = set()
    world.tick(10)
    assert len({replica.machine.digest for replica in world.replicas.values()}) == 1


@pytest.mark.parametrize("lease", [False, True])
def test_follower_with_a_stalled_disk_applies_entries_that_a_read_waits_for(*, lease: bool) -> None:
    world = World()
    follower = busy_follower(world)
    client = Client()
    follower.read(client, lease=lease)
    world.run()
    assert client.outcomes == [None]
    assert follower.machine.get(b"first") is not None


def test_members_with_waiting_clients_prepare_entries_after_sending() -> None:
    world = World()
    world.elect("n1")
    prepared: list[tuple[str, int, int]] = []
    for member_id, replica in world.replicas.items():

        def prepare(entries: Sequence[Entry], member: str = member_id) -> None:
            prepared.extend((member, item.index, len(world.wire)) for item in entries)

        replica.machine.prepare = prepare  # type: ignore[method-assign,assignment]
    client = put(world.replicas["n1"], b"k")
    world.replicas["n1"].work()
    last_index = world.replicas["n1"].raft.last_log_index
    assert prepared == [("n1", last_index, 2)]
    world.run()
    assert client.outcomes
    assert len(prepared) == 1
    put(world.replicas["n2"], b"k")
    world.run()
    assert [member for member, _, _ in prepared[1:]] == ["n1", "n2"]


def test_leader_prepares_no_more_than_commits_together() -> None:
    world = World()
    world.elect("n1")
    leader = world.replicas["n1"]
    prepared: list[Entry] = []
    leader.machine.prepare = prepared.extend  # type: ignore[method-assign,assignment]
    large = encode_batch(0, 0, [encode_put(b"k", bytes(leader.raft.options.max_append_bytes // 2))])
    first_index = leader.raft.propose([large, large]).first_index
    leader.work()
    assert [entry.index for entry in prepared] == [first_index]


def test_follower_with_pending_writes_applies_at_once() -> None:
    world = World()
    world.elect("n1")
    world.slow_disks = {"n2"}
    world.prompt_disks = {"n2"}
    follower = world.replicas["n2"]
    client = put(follower, b"k")
    world.run()
    follower.end_sync()
    put(world.replicas["n1"], b"another")
    world.run()
    assert version(client) == 1


def test_follower_postpones_applying_by_at_most_one_tick() -> None:
    """This bounds the age of stale reads on a slow disk."""
    world = World()
    follower = busy_follower(world)
    world.tick()
    assert follower.machine.get(b"first") is not None


def test_new_leader_applies_its_postponed_entries_before_reading() -> None:
    world = World()
    follower = busy_follower(world)
    world.slow_disks, world.prompt_disks, world.cut = set(), set(), {"n1"}
    follower.end_sync()
    world.tick(200)
    leader = world.leader()
    client = Client()
    leader.read(client)
    world.run()
    assert client.outcomes == [None]
    assert leader.machine.get(b"first") is not None
