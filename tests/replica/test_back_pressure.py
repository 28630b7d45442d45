"""Back-pressure with slow disks and large values, and the work limit of one ``work`` call."""

from __future__ import annotations

import pytest

from anchor.fsm import CloseSession, DeleteRange, Result, Transaction, encode_command, encode_put
from anchor.fsm.apply.history import LARGE_DELETION_KEYS
from anchor.raft import Options, Role
from anchor.replica import replica as replica_module
from anchor.replica.back_pressure import BULK_BACKLOG, FULL_BACKLOG, STUCK_ELECTION_TIMEOUTS
from anchor.replica.errors import Overloaded
from anchor.replica.replica import HUNG_ELECTION_TIMEOUTS, MAX_WORK_BYTES, Replica
from anchor.replica.writes import MAX_ROUND_BYTES, WriteQueue
from tests.support.node.replicas import IDS, Client, World, delete, done, put

LARGE = bytes(1 << 20)
TIMEOUT_TICKS = Options().election_timeout_ticks


def led_by_n1() -> World:
    """Return a cluster in which n1 leads and changes have revisions."""
    world = World()
    put(world.elect("n1"), b"first")
    world.tick(10)
    return world


def set_backlog(world: World, member_id: str, level: float) -> None:
    """Set a member's backlog, and let the member notice it."""
    world.loads[member_id].level = level
    world.replicas[member_id].sweep(0.0)


def is_resigning(leader: Replica) -> bool:
    """Whether the leader has stepped down or is transferring its leadership."""
    return leader.raft.role is not Role.LEADER or leader.raft.transferring_to is not None


def succeeded(client: Client) -> bool:
    """Whether the client has received a result."""
    return [type(outcome) for outcome in client.outcomes] == [Result]


@pytest.mark.parametrize(("behind", "via"), [("n1", "n1"), ("n1", "n2"), ("n2", "n2")])
def test_bulk_writes_wait_for_the_backlog_and_small_ones_do_not(behind: str, via: str) -> None:
    """The backlog may be that of the leader or of the node that received the writes."""
    world = led_by_n1()
    set_backlog(world, behind, BULK_BACKLOG)
    bulk = [put(world.replicas[via], b"%d" % number, LARGE) for number in range(8)]
    for _ in range(3):
        small = put(world.replicas[via], b"small")
        world.tick(7)
        assert succeeded(small)
    assert not any(client.outcomes for client in bulk)
    set_backlog(world, behind, 0)
    world.tick(TIMEOUT_TICKS)
    assert all(map(succeeded, bulk))


@pytest.mark.parametrize("via", ["n1", "n2"])
def test_a_write_that_waits_for_its_whole_timeout_is_overloaded(via: str) -> None:
    """The error guarantees that nothing was written."""
    world = led_by_n1()
    set_backlog(world, "n1", BULK_BACKLOG)
    client = put(world.replicas[via], b"k", LARGE)
    world.tick(TIMEOUT_TICKS)
    world.replicas[via].sweep(client.deadline)
    assert isinstance(client.error, Overloaded)
    set_backlog(world, "n1", 0)
    world.tick(TIMEOUT_TICKS)
    assert world.replicas["n1"].machine.get(b"k") is None


def test_the_leaders_clients_do_not_starve_those_of_a_follower() -> None:
    """When the backlog ends, a follower that was rejected is served first."""
    world = led_by_n1()
    put(world.replicas["n1"], b"earlier", LARGE)
    world.run()
    set_backlog(world, "n1", BULK_BACKLOG)
    own, forwarded = put(world.replicas["n1"], b"a", LARGE), put(world.replicas["n2"], b"b", LARGE)
    world.run()
    set_backlog(world, "n1", 0)
    world.tick(12)
    assert (succeeded(forwarded), succeeded(own)) == (True, False)
    world.tick(12)
    assert succeeded(own)


@pytest.mark.system
@pytest.mark.parametrize("fault", ["hung sync", "full backlog"])
def test_a_follower_that_cannot_write_receives_one_window_and_then_catches_up(fault: str) -> None:
    """It keeps answering heartbeats, and the others go on without it."""
    world = led_by_n1()
    leader, follower = world.replicas["n1"], world.replicas["n3"]
    last_index = follower.raft.last_log_index
    if fault == "hung sync":
        world.slow_disks = {"n3"}
    else:
        set_backlog(world, "n3", FULL_BACKLOG)
    clients = [put(leader, b"%d" % number, LARGE) for number in range(20)]
    world.tick(2 * TIMEOUT_TICKS)
    assert all(map(succeeded, clients))
    assert follower.raft.last_log_index - last_index <= Options().max_inflight_bytes // len(LARGE)
    assert follower.machine.get(b"0") is None
    assert leader.raft.progress["n3"].recently_active
    world.slow_disks = set()
    set_backlog(world, "n3", 0)
    world.tick(10)
    assert follower.machine.digest == leader.machine.digest


def test_a_hung_follower_does_not_collect_responses_forever(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Until its new term is durable, each heartbeat adds a response that waits for the disk."""
    monkeypatch.setattr(replica_module, "MAX_HELD_READYS", 5)
    world = led_by_n1()
    world.slow_disks = {"n3"}
    world.replicas["n1"].raft.transfer_leadership("n2")
    world.tick(TIMEOUT_TICKS - 5)
    follower = world.replicas["n3"]
    assert follower.begin_sync()
    follower.end_sync()
    assert len(world.wire) == 5


def test_a_leader_with_a_full_backlog_accepts_nothing_and_finally_resigns() -> None:
    """Its heartbeats continue meanwhile."""
    world = led_by_n1()
    leader = world.replicas["n1"]
    set_backlog(world, "n1", FULL_BACKLOG)
    clients = [put(leader, b"a"), put(world.replicas["n2"], b"b")]
    world.tick(STUCK_ELECTION_TIMEOUTS * TIMEOUT_TICKS)
    leader.sweep(0.0)
    assert not is_resigning(leader)
    assert not any(client.outcomes for client in clients)
    world.tick()
    leader.sweep(0.0)
    assert is_resigning(leader)


@pytest.mark.parametrize(("slow", "timeouts"), [({"n1"}, 1), (set(IDS), HUNG_ELECTION_TIMEOUTS)])
def test_a_leader_resigns_early_only_if_other_disks_are_faster(
    slow: set[str], timeouts: int
) -> None:
    """Otherwise every new leader would resign too, and nothing would ever be written."""
    world = led_by_n1()
    leader = world.replicas["n1"]
    world.slow_disks = world.prompt_disks = slow
    put(leader, b"k")
    world.run()
    world.tick(timeouts * TIMEOUT_TICKS)
    leader.sweep(0.0)
    assert not is_resigning(leader)
    world.tick()
    leader.sweep(0.0)
    assert is_resigning(leader)


def test_small_entries_that_delete_large_values_are_applied_over_several_calls() -> None:
    """A follower that catches up receives all of them in one message."""
    world = led_by_n1()
    leader, follower = world.replicas["n1"], world.replicas["n3"]
    keys = [b"%d" % number for number in range(8)]
    for key in keys:
        put(leader, key, LARGE)
    world.tick(10)
    set_backlog(world, "n3", FULL_BACKLOG)
    world.loads["n1"].sizes = dict.fromkeys(keys, len(LARGE))
    for key in keys:
        delete(leader, key)
    world.tick(10)
    set_backlog(world, "n3", 0)
    has_more = True
    while has_more:
        before_bytes = follower.machine.work_bytes
        has_more = follower.work()
        assert follower.machine.work_bytes - before_bytes <= MAX_WORK_BYTES + len(LARGE)
    assert follower.machine.digest == leader.machine.digest


def test_batches_and_rounds_count_the_values_that_they_replace() -> None:
    """One entry with all deletions would become one history record with all values."""
    queue = WriteQueue(7, max_rounds=1, replaced_bytes=lambda _: len(LARGE))
    for number in range(100):
        queue.add(encode_put(b"%d" % number, b"v"), b"%d" % number, Client())
    batches = queue.take_due("leader")
    assert {len(batch.commands) for batch in batches} == {1}
    assert len(batches) <= MAX_ROUND_BYTES // len(LARGE)


def test_a_bulk_write_fails_as_overloaded_once_a_round_would_outlast_its_timeout() -> None:
    """If it were sent, its outcome would be unknown."""
    queue, command, client = WriteQueue(7, max_rounds=1), encode_put(b"k", LARGE), Client(10.0)
    queue.add(command, b"k", Client())
    (batch,) = queue.take_due("leader")
    queue.add(command, b"k", client)
    queue.expire(0.0, lambda: True)
    queue.expire(3.0, lambda: True)
    queue.applied(done(batch))
    queue.expire(6.9, lambda: True)
    assert not client.outcomes
    queue.expire(7.0, lambda: True)
    assert isinstance(client.error, Overloaded)


def test_each_closed_session_gets_an_entry_of_its_own() -> None:
    """Each may delete megabytes."""
    queue = WriteQueue(7)
    for session in (1, 2, 3):
        queue.add(encode_command(CloseSession(session)), None, Client())
    assert len(queue.take_due("leader")) == 3


def test_a_small_write_passes_a_full_queue_and_a_round_of_bulk_writes() -> None:
    """A lease renewal is such a write."""
    queue = WriteQueue(7, max_rounds=1, max_waiting_bytes=8 * len(LARGE))
    command = encode_put(b"k", LARGE)
    queue.add(command, b"k", Client())
    assert len(queue.take_due("leader")) == 1
    for _ in range(6):
        queue.add(command, b"k", Client())
    with pytest.raises(Overloaded):
        queue.add(command, b"k", Client())
    small = encode_put(b"small", b"v")
    queue.add(small, b"small", Client())
    assert [batch.commands for batch in queue.take_due("leader")] == [[small]]


def test_a_large_deletion_finishes_without_further_input() -> None:
    """A member that pauses within an entry asks to be called again."""
    world = led_by_n1()
    leader = world.replicas["n1"]
    keys = [b"k%d" % number for number in range(LARGE_DELETION_KEYS)]
    leader.writes.add_batch([encode_put(key, b"") for key in keys], Client())
    world.tick(10)
    client = Client()
    command = encode_command(Transaction(success=(DeleteRange(b"k", b"l"),)))
    leader.writes.add_transaction(command, None, client)
    world.run()
    assert succeeded(client)
    world.tick(10)
    assert [replica.machine.get_first(b"k") for replica in world.replicas.values()] == [None] * len(
        IDS
    )
