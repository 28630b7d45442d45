"""History is released if that keeps a majority writing, and never for a minority."""

from types import SimpleNamespace

import pytest

from anchor.fsm import (
    DeleteRange,
    Lifetime,
    OpenSession,
    Transaction,
    Write,
    encode_command,
    session_id,
)
from anchor.node.diskspace import history_trim
from anchor.node.diskspace.history_trim import HistoryTrimmer
from anchor.node.events import Events
from anchor.node.inspection import Report
from anchor.raft import FreeSpace
from anchor.replica import auto_compaction
from anchor.replica.errors import NoLeader
from tests.support.node.replicas import IDS, TICK_MS, Client, World, delete, put, submit

# Spare bytes, beside a history of about 12,000 bytes.
ROOMY, TIGHT, FULL, OVERFULL = 1_000_000, 2000, -15_000, -50_000


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(history_trim, "MIN_KEPT_BYTES", 1000)
    monkeypatch.setattr(auto_compaction, "FULL_DISK_GROWTH_BYTES", 1000)


def with_history():
    world = World()
    leader = world.elect("n1")
    for _ in range(40):
        put(leader, b"k", bytes(200))
        world.run()
    return world, leader


class Disks:
    """The trimmers of a cluster that n1 leads. A member with None as its spare bytes is silent.

    The space of the removed history is not freed.
    """

    def __init__(self, *spare_bytes):
        self.world, self.leader = with_history()
        self.spare_bytes = dict(zip(IDS, spare_bytes, strict=True))
        self.events, self.now, self.requests = Events(), 0, 0
        self.trimmers = [self._trimmer(i) for i in IDS if self.spare_bytes[i] is not None]

    def _trimmer(self, member_id):
        replica = self.world.replicas[member_id]
        space = SimpleNamespace(
            status=lambda: self._status(member_id),
            free_bytes=0,
            table_bytes=0,
            accepts_deletions=True,
        )
        return HistoryTrimmer(
            replica,
            space,
            self,
            self.events,
            dead_bytes=lambda: replica.machine.trimmed_history()[0],
            clock=lambda: self.now,
        )

    def _status(self, member_id):
        return {"free_bytes": 90_000 + self.spare_bytes[member_id], "reserve_bytes": 80_000}

    def collect(self, *_request):
        self.requests += 1
        return [
            Report(i, None if size is None else {"disk": self._status(i)})
            for i, size in self.spare_bytes.items()
        ]

    def run(self, polls=3, interval_seconds=1):
        for _ in range(polls):
            self.now += interval_seconds
            for trimmer in self.trimmers:
                if trimmer.is_due():
                    trimmer.check_majority()
            self.world.tick(10)


@pytest.mark.parametrize(
    "spare_bytes",
    [(TIGHT, TIGHT, TIGHT), (ROOMY, TIGHT, TIGHT), (FULL, TIGHT, ROOMY), (TIGHT, ROOMY, OVERFULL)],
)
def test_the_history_gets_half_of_the_space_that_a_majority_has_for_it(spare_bytes):
    disks = Disks(*spare_bytes)
    half_bytes = (disks.leader.machine.history_bytes() + TIGHT) // 2
    disks.run()
    assert half_bytes - 500 < disks.leader.machine.history_bytes() <= half_bytes
    assert disks.events.counts["disk"]


@pytest.mark.parametrize(
    "spare_bytes",
    [(FULL, ROOMY, ROOMY), (ROOMY, TIGHT, ROOMY), (OVERFULL, OVERFULL, OVERFULL)],
    ids=["the leader", "a follower", "too full for any history to matter"],
)
def test_the_history_stays_if_no_majority_gains_from_its_loss(spare_bytes):
    disks = Disks(*spare_bytes)
    disks.run()
    assert (disks.leader.machine.compacted, disks.events.counts["disk"]) == (1, 0)


def test_the_newest_history_stays_on_full_disks():
    disks = Disks(FULL, FULL, FULL)
    disks.run()
    assert 500 < disks.leader.machine.history_bytes() <= 1000


def test_the_history_stays_if_large_tables_would_keep_the_reserve_too_high():
    disks = Disks(FULL, FULL, FULL)
    for trimmer in disks.trimmers:
        trimmer._space.table_bytes = 1 << 30
    disks.run()
    assert disks.leader.machine.compacted == 1


def test_nodes_with_enough_space_send_no_requests():
    disks = Disks(ROOMY, ROOMY, ROOMY)
    disks.run()
    assert not disks.requests


def test_a_silent_voter_counts_for_the_majority_as_long_as_a_reboot_takes():
    disks = Disks(ROOMY, TIGHT, None)
    disks.run(polls=2, interval_seconds=86_400)  # two unrelated shortages
    disks.run(polls=4, interval_seconds=60)
    assert disks.leader.machine.compacted == 1
    disks.run(polls=1, interval_seconds=60)
    assert disks.leader.machine.compacted > 1


def test_a_large_excess_is_released_without_waiting_for_the_next_poll(monkeypatch):
    monkeypatch.setattr(history_trim, "URGENT_EXCESS_BYTES", 1000)
    monkeypatch.setattr("anchor.fsm.apply.history.MAX_TRIMMED_RECORDS", 2)
    disks = Disks(TIGHT, TIGHT, TIGHT)
    leader, trimmer = disks.leader, disks.trimmers[0]
    trimmer.check_majority()
    leader.writes.fail_all(NoLeader, "no leader")
    assert not leader.writes

    trimmer.check_majority()
    disks.world.run()
    assert 0 < leader.machine.history_bytes() - trimmer.max_bytes() <= 1000


@pytest.mark.parametrize(
    ("full", "deleted_bytes", "is_kept"),
    [(["n1"], 2000, True), (["n2"], 2000, True), (IDS, 200, True), (["n2", "n3"], 2000, False)],
)
def test_the_history_stays_unless_much_is_deleted_while_most_disks_are_full(
    full, deleted_bytes, is_kept
):
    disks = Disks(*[OVERFULL if i in full else ROOMY for i in IDS])
    world, leader = disks.world, disks.leader
    put(leader, b"first", bytes(deleted_bytes))
    world.run()
    for member_id in full:
        world.replicas[member_id].raft.set_free_space(FreeSpace.LOW)
    for key in b"first", b"k", b"absent":
        disks.run(polls=1)
        delete(leader, key)
        world.run()
    assert leader.machine.get(b"k") is None
    assert leader.machine.compacted == (1 if is_kept else leader.machine.revision)
    assert disks.events.counts["disk"] == (0 if is_kept else 1)


@pytest.mark.parametrize(("lease_bytes", "is_kept"), [(200, True), (2000, False)])
def test_only_a_large_lease_expires_without_history_on_full_disks(lease_bytes, is_kept):
    world, leader = with_history()
    submit(world, "n1", OpenSession(2000, 1, 10, 7))
    write = Write(b"leased", bytes(lease_bytes), lifetime=Lifetime(session=session_id(7)))
    leader.write(encode_command(write), write.key, Client(1e9))
    world.run()
    assert leader.machine.get(b"leased")
    for replica in world.replicas.values():
        replica.raft.set_free_space(FreeSpace.LOW)
    world.tick(4000 // TICK_MS)
    leader.propose_expiry()
    world.run()
    assert leader.machine.get(b"leased") is None
    assert leader.machine.compacted == (1 if is_kept else leader.machine.revision)


@pytest.mark.parametrize(("keys", "is_kept"), [(2, True), (40, False)])
def test_a_large_range_is_not_copied_to_the_history_on_full_disks(keys, is_kept):
    world, leader = with_history()
    for number in range(keys):
        put(leader, b"a%d" % number, bytes(200))
    world.run()
    for replica in world.replicas.values():
        replica.raft.set_free_space(FreeSpace.LOW)
    world.tick(10)
    leader.write(encode_command(Transaction((), (DeleteRange(b"a", b"b"),))), None, Client(1e9))
    world.run()
    assert leader.machine.get(b"a0") is None
    assert leader.machine.compacted == (1 if is_kept else leader.machine.revision)


def test_a_large_deletion_costs_the_history_only_if_it_runs():
    disks = Disks(OVERFULL, OVERFULL, OVERFULL)
    world, leader, deletion = disks.world, disks.leader, (DeleteRange(b"a", b"b"),)
    put(leader, b"a", bytes(2000))
    world.run()
    for replica in world.replicas.values():
        replica.raft.set_free_space(FreeSpace.LOW)
    disks.run()
    leader.write(encode_command(Transaction((), (), deletion)), None, Client(1e9))
    world.run()
    delete(leader, b"k")
    disks.run()
    assert (leader.machine.get(b"k"), leader.machine.compacted) == (None, 1)
    leader.write(encode_command(Transaction((), deletion)), None, Client(1e9))
    disks.run()
    assert (leader.machine.compacted, disks.events.counts["disk"]) == (leader.machine.revision, 1)


def test_each_shortage_lets_the_history_grow_again():
    world, leader = with_history()
    for _ in range(5):
        for space, change in (FreeSpace.LOW, delete), (FreeSpace.PLENTY, put):
            for replica in world.replicas.values():
                replica.raft.set_free_space(space)
            world.tick(10)
            change(leader, b"k")
            world.run()
        put(leader, b"k", bytes(500))
        world.run()
    assert leader.machine.compacted == 1


def test_a_node_warns_once_a_minute():
    disks = Disks(TIGHT, OVERFULL, ROOMY)
    del disks.trimmers[1:]
    for _ in range(10):
        put(disks.leader, b"k", bytes(200))
        disks.run(polls=1)
    disks.run(polls=12, interval_seconds=10)
    _, last = disks.events.after(0)
    assert f"to revision {disks.leader.machine.compacted}," in last.message


def test_a_loss_is_reported_although_the_shortage_ends_between_two_polls():
    disks = Disks(ROOMY, ROOMY, ROOMY)
    put(disks.leader, b"a", bytes(2000))
    disks.run()
    deletion = encode_command(Transaction((), (DeleteRange(b"a"),)))
    for space in FreeSpace.LOW, FreeSpace.PLENTY:
        for replica in disks.world.replicas.values():
            replica.raft.set_free_space(space)
        disks.world.tick(10)
        disks.leader.write(deletion, None, Client(1e9))
        disks.world.run()
    disks.run()
    assert disks.events.counts["disk"] == 1
