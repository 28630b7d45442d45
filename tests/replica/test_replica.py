"""What a replica does between core, log and state machine, every step taken by hand."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from anchor.fsm import Result, encode_batch, encode_delete, encode_put
from anchor.raft import FreeSpace, Role
from anchor.replica.errors import DiskFull
from tests.replica.replicas import IDS, World, delete, put
from tests.replica.test_writes import Client

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.raft import Entry
    from anchor.replica.replica import Replica


def version(client: Client) -> int:
    """The version of the key after this client's write, which must have been answered once."""
    (outcome,) = client.outcomes
    assert isinstance(outcome, Result)
    return outcome.version


@pytest.mark.parametrize("via", IDS)
def test_a_write_through_any_member_is_applied_by_all(via: str) -> None:
    """Leader or not, the member that took it answers, and all have it."""
    world = World()
    world.elect("n1")
    client = put(world.replicas[via], b"k")
    world.run()
    assert version(client) == 1
    world.tick(10)
    for replica in world.replicas.values():
        found = replica.machine.get(b"k")
        assert found is not None
        assert found.value == b"v"
    assert len({replica.machine.digest for replica in world.replicas.values()}) == 1


def test_a_follower_need_not_wait_for_a_heartbeat() -> None:
    """Its forwarded write is answered as soon as it is committed: no tick passes."""
    world = World()
    world.elect("n1")
    client = put(world.replicas["n2"], b"k")
    world.run()
    assert client.outcomes


def test_nothing_is_acknowledged_before_a_majority_has_it_on_disk() -> None:
    """Two slow disks of three, the leader's among them, hold a write back."""
    world = World()
    world.elect("n1")
    world.slow_disks = {"n1", "n2"}
    client = put(world.replicas["n1"], b"k")
    world.run()
    assert client.outcomes == []
    world.slow_disks = {"n1"}
    world.run()
    assert client.outcomes == []  # committed by the others, but the leader has it on no disk yet
    world.slow_disks = set()
    world.run()
    assert version(client) == 1


def test_a_slow_disk_of_a_minority_holds_nobody_up() -> None:
    """Two of three are enough, and the slow member still answers heartbeats."""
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


def test_a_write_rides_through_a_change_of_leader() -> None:
    """Handed to a leader that vanishes, it is handed to the next, and applied once."""
    world = World()
    world.elect("n1")
    world.cut = {"n1"}
    client = put(world.replicas["n2"], b"k")
    world.run()
    assert client.outcomes == []
    world.replicas["n2"].connection_lost()
    world.tick(200)
    assert version(client) == 1


def test_a_write_sent_twice_is_applied_once() -> None:
    """The log holds both copies; the state machine counts one."""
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


def test_a_leader_cut_off_leaves_its_clients_writes_to_its_successor() -> None:
    """Appended by a leader nobody heard, written through the next one after all."""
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


def test_a_read_on_a_follower_sees_every_write_answered_before() -> None:
    """It waits until it has applied what the leader had committed when it was asked."""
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


def test_a_read_of_a_cut_off_leader_waits() -> None:
    """It may not answer from what it has, and answers once it has asked its successor."""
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


def test_a_lease_read_needs_no_messages() -> None:
    """The leader answers from its lease while it lasts, and asks when it does not."""
    world = World()
    leader = world.elect("n2")
    world.tick(10)
    reader = Client(1e9)
    leader.read(reader, lease=True)
    assert reader.outcomes == [None]
    assert not world.wire
    leader.tick(1000)  # it was paused: the lease is over
    late = Client(1e9)
    leader.read(late, lease=True)
    assert late.outcomes == []
    world.run()
    assert late.outcomes == [None]


def test_a_lease_is_not_trusted_where_others_wait_for_less_long() -> None:
    """They could have elected another leader before it ends: the read takes a round of messages."""
    world = World()
    leader = world.elect("n2")
    world.tick(10)
    assert leader.lease_covers_now()
    leader.trusts_leases = False
    assert not leader.lease_covers_now()
    reader = Client(1e9)
    answers: list[int | None] = []
    leader.read(reader, lease=True)
    leader.read_index_for("n1", answers.append, lease=True)
    assert (reader.outcomes, answers) == ([], [])
    world.run()
    assert (reader.outcomes, answers) == ([None], [leader.raft.commit_index])


def test_a_lease_read_on_a_follower_asks_the_leader_once() -> None:
    """Which answers from its lease."""
    world = World()
    world.elect("n2")
    world.tick(10)
    reader = Client(1e9)
    world.replicas["n1"].read(reader, lease=True)
    world.run()
    assert reader.outcomes == [None]


def test_refused_writes_are_tried_again_at_the_next_tick() -> None:
    """While leadership is handed over nothing is proposed, and nothing is lost."""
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


def test_what_too_many_full_disks_refuse_is_answered_at_once() -> None:
    """Nothing was done, and another try would not help: no need to wait for the time to be up."""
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
def test_where_too_many_disks_are_full_what_makes_room_goes_through(via: str) -> None:
    """Also what was gathered together with values, which are refused."""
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
    assert {each.machine.get(b"k") for each in world.replicas.values()} == {None}


def test_a_leader_whose_disk_is_full_answers_what_it_has_not_proposed() -> None:
    """What gathers while the last round is on its way is in nobody's hands yet."""
    world = World()
    leader = world.elect("n1")
    leader.raft.set_free_space(FreeSpace.VOTES_ONLY)
    client = put(leader, b"k")
    world.run()
    assert isinstance(client.error, DiskFull)


def busy_follower(world: World) -> Replica:
    """Have a follower that writes one entry, and has heard that the one before is committed."""
    leader, follower = world.elect("n1"), world.replicas["n2"]
    put(leader, b"first")
    world.run()
    assert follower.machine.get(b"first") is None  # nobody has told it
    world.slow_disks = {"n2", "n3"}
    world.prompt_disks = {"n2"}
    put(leader, b"second")
    world.run()
    return follower


def test_a_follower_acknowledges_before_it_applies() -> None:
    """The leader waits for its disk, and nobody for its state."""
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
def test_a_follower_whose_disk_stalls_applies_what_a_client_waits_for(*, lease: bool) -> None:
    """It has that on disk already."""
    world = World()
    follower = busy_follower(world)
    client = Client()
    follower.read(client, lease=lease)
    world.run()
    assert client.outcomes == [None]
    assert follower.machine.get(b"first") is not None


def test_a_leader_prepares_what_it_proposed_while_others_write_it() -> None:
    """Once it has told them; a follower has other things to do."""
    world = World()
    world.elect("n1")
    prepared: list[tuple[str, int, int]] = []
    for member_id, replica in world.replicas.items():

        def prepare(entries: Sequence[Entry], who: str = member_id) -> None:
            prepared.extend((who, each.index, len(world.wire)) for each in entries)

        replica.machine.prepare = prepare  # type: ignore[method-assign,assignment]
    client = put(world.replicas["n1"], b"k")
    world.replicas["n1"].work()
    last_index = world.replicas["n1"].raft.last_log_index
    assert prepared == [("n1", last_index, 2)]
    world.run()
    assert client.outcomes
    assert len(prepared) == 1


def test_a_leader_prepares_no_more_than_is_committed_together() -> None:
    """If less is, it has to begin anew."""
    world = World()
    world.elect("n1")
    leader = world.replicas["n1"]
    prepared: list[Entry] = []
    leader.machine.prepare = prepared.extend  # type: ignore[method-assign,assignment]
    large = encode_batch(0, 0, [encode_put(b"k", bytes(leader.raft.options.max_append_bytes // 2))])
    first_index = leader.raft.propose([large, large]).first_index
    leader.work()
    assert [entry.index for entry in prepared] == [first_index]


def test_a_follower_with_clients_applies_at_once() -> None:
    """Their writes are answered by it, once it has applied them."""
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


def test_a_follower_applies_later_but_not_much() -> None:
    """However long its disk takes, stale reads are not of long ago."""
    world = World()
    follower = busy_follower(world)
    world.tick()
    assert follower.machine.get(b"first") is not None


def test_who_leads_next_has_applied_all_it_put_off() -> None:
    """Its own reads see what its predecessor answered."""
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
