"""Which writes a node accepts at a full quota, and what bounds them."""

from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from anchor.conventions import rollouts
from anchor.conventions.jobs import KEY_SUFFIX
from anchor.fsm import DeleteRange, Lifetime, Put, StateMachine, Transaction, Write, encode_command
from anchor.node.diskspace.alarms import NOSPACE, Alarm
from anchor.node.diskspace.monitor import DiskSpaceMonitor
from anchor.node.diskspace.quota_reserve import IN_FLIGHT_SECONDS, QuotaReserve
from anchor.node.events import Events
from anchor.storage import RocksState
from tests.support.fsm.entries import entry_of
from tests.support.storage.builders import with_protocol

MIB = 1 << 20
QUOTA_BYTES = 8 * MIB
NOISE = Random(1).randbytes(MIB)


def expiring(key, value_bytes=1000):
    return Write(key, NOISE[:value_bytes], lifetime=Lifetime(60_000))


class FullNode:
    """A state and its monitor, whose measured size and time the test sets."""

    def __init__(self, state):
        self.now, self.machine, directory = 0.0, StateMachine(state), SimpleNamespace(state=state)
        reserve = QuotaReserve(directory, self.machine, QUOTA_BYTES, lambda: self.now)
        self.space = DiskSpaceMonitor(
            directory, QUOTA_BYTES, Events(), data_bytes=lambda: self.size, quota_reserve=reserve
        )
        self.resize(QUOTA_BYTES + 3 * MIB)
        self.apply(Write(b"flag", b"1"), Write(b"noise", NOISE), Write(b"zeros", bytes(MIB)))

    def resize(self, size_bytes):
        self.size = size_bytes
        self.space.measure_data()

    def apply(self, *writes):
        self.machine.apply([entry_of(self.machine.applied_index + 1, *writes, has_revisions=True)])

    def error(self, command):
        return str(self.space.admit_or_reject(encode_command(command)) or "")

    def fill(self, pattern):
        """Return the writes that are admitted while none of them is applied."""
        writes = (expiring(pattern % number) for number in range(1200))
        return [each for each in writes if not self.error(each)]


@pytest.fixture
def node(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        state.write(with_protocol(7))
        yield FullNode(state)


@pytest.mark.costly
@pytest.mark.parametrize(
    "command",
    [
        Write(b"flag", b"false"),
        Write(b"noise", NOISE[::-1]),
        Write(b"zeros", b"edited".ljust(MIB, b"\0")),
        Transaction(success=(Put(b"noise", None),)),
        expiring(b"leader"),
        Write(b"job" + KEY_SUFFIX, b"{}"),
        Write(rollouts.proven_key(b"shop/", "sync", "shop/"), b"{}"),
        Write(b"shop/" + rollouts.ATTEMPTS + b"1f", b"{}"),
        Write(b"instance-states/services/web/a:1/maintenance", b"{}"),
    ],
)
def test_overwrites_and_coordination_work_until_an_alarm_or_the_hard_limit(node, command):
    assert not node.error(command)
    node.space.set_alarms([Alarm(NOSPACE, 1)])
    assert "NOSPACE" in node.error(command)
    node.space.set_alarms([])
    node.resize(QUOTA_BYTES + 16 * MIB)
    assert "only deletions" in node.error(command)


@pytest.mark.parametrize(
    "command",
    [
        Write(b"new", b""),
        Write(b"flag", bytes(65)),
        Write(b"zeros", NOISE),
        expiring(b"large", 20_000),
        Transaction(success=(DeleteRange(b"noise"), Put(b"new", b""))),
        Transaction((), (Put(b"flag", b"0"),), (Transaction(success=(Put(b"new", b""),)),)),
    ],
)
def test_new_data_is_rejected(node, command):
    assert "delete some keys" in node.error(command)


@pytest.mark.costly
@pytest.mark.parametrize("pattern", [b"team/%d", b"/team/%d/a", b"%d"])
def test_a_filler_with_expiring_keys_leaves_room_for_others(node, pattern):
    assert MIB / 5 < len(node.fill(pattern)) * 1000 < MIB / 4
    for key in (b"lock/1", b"/lock/1", b"job.ticks"):
        assert not node.error(expiring(key))


def test_concurrent_writes_cannot_overdraw_the_reserve(node):
    assert 0.8 * MIB < len(node.fill(b"%d/a")) * 1000 < MIB
    assert "used up" in node.error(expiring(b"lock/1"))
    assert not node.error(Write(b"flag", b"0"))
    node.resize(0)
    node.resize(QUOTA_BYTES)
    assert not node.error(expiring(b"lock/1"))


def test_a_repeated_write_is_charged_once(node):
    assert not any(node.error(expiring(b"a", 10_000)) for _ in range(100))


def test_growth_in_small_steps_adds_up(node):
    for noise_bytes in range(100_000, MIB, 100_000):
        write = Write(b"zeros", NOISE[:noise_bytes].ljust(MIB, b"\0"))
        if node.error(write):
            break
        node.apply(write)
    assert noise_bytes == 300_000


@pytest.mark.costly
def test_a_charge_lasts_as_long_as_its_key(node):
    writes = node.fill(b"team/a%d")
    node.apply(*writes)
    node.now += IN_FLIGHT_SECONDS
    assert not node.fill(b"team/b%d")
    node.apply(*(Write(each.key, None) for each in writes))
    assert len(node.fill(b"team/b%d")) == len(writes)


@pytest.mark.costly
def test_locks_with_ever_new_keys_do_not_use_up_the_reserve(node):
    for number in range(2000):
        lock = expiring(b"locks/%d" % number)
        assert not node.error(lock)
        node.apply(lock)
        node.machine.flush()
        node.now += 120
        node.apply(Write(lock.key, None))


def test_a_small_transaction_cannot_make_the_node_read_many_large_values(node):
    puts = tuple(Put(b"large/%d" % number, b"") for number in range(10))
    node.apply(*(Write(each.key, NOISE) for each in puts))
    assert "split" in node.error(Transaction(success=puts))
    assert not node.error(Transaction(success=puts[:8]))


def test_a_single_value_of_any_size_can_be_replaced(node):
    node.apply(Write(b"huge", NOISE * 9))
    assert not node.error(Write(b"huge", b""))
