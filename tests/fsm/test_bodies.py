"""Large values are stored once, read only on demand, and deleted with their last reference."""

import random
from contextlib import nullcontext

import pytest

from anchor.fsm import (
    CloseSession,
    Compact,
    Comparison,
    DeleteRange,
    Lifetime,
    MalformedStateError,
    OpenSession,
    Put,
    Relation,
    StateMachine,
    Target,
    Transaction,
    Write,
    bodies,
    decode_value,
    no_history_suffix,
)
from anchor.fsm.mvcc.records import history_key, referenced_bodies
from tests.support.fsm.entries import entry_of
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.random_log import Original
from tests.support.fsm.revocations import LEASE, entry, purge_all
from tests.support.fsm.separation import check_separated_member, misplaced_bodies
from tests.support.fsm.stores import DictStore
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

OLD, NEW = (letter * bodies.MIN_SEPARATED_BYTES for letter in (b"o", b"n"))


class Records(dict):
    """Counts the reads of bodies."""

    body_reads = 0

    def get(self, key):
        self.body_reads += key.startswith(bodies.BODY_PREFIX)
        return super().get(key)


def with_large_value(lifetime=None):
    """Return a machine whose key ``a`` has had ``OLD`` since revision 2, and its records."""
    records = Records()
    machine = StateMachine(DictStore(records, separates=True))
    machine.apply([entry(1, OpenSession(10**6, 7, 10, 1), Write(b"a", OLD, lifetime=lifetime))])
    return machine, records


def stored_bodies(records):
    assert misplaced_bodies(records) == (set(), set())
    return sorted(decode_value(records[key]).value for key in records if key[:1] == b"\0")


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(8)))
def test_separation_changes_no_result_and_no_read(seed):
    with purging_all_sessions() if seed % 2 else nullcontext():
        rng, original = random.Random(seed), Original()
        for _ in range(120):
            original.step(rng)
        check_separated_member(original.log, seed)


UNCHANGED = Comparison(b"a", Target.MOD_REVISION, Relation.EQUAL, 2)
REPLACEMENTS = {
    "put": Write(b"a", NEW),
    "lease": Write(b"a", NEW, lifetime=LEASE),
    "ttl": Write(b"a", NEW, lifetime=Lifetime(5000)),
    "delete": Write(b"a", None),
    "swap": Transaction((UNCHANGED,), (Put(b"a", NEW),)),
    "same lifetime": Transaction((UNCHANGED,), (Put(b"a", NEW, keeps_lifetime=True),)),
    "transaction": Transaction(success=(DeleteRange(b"a"), Put(b"b", b"", LEASE))),
}


@pytest.mark.parametrize("lifetime", [None, LEASE, Lifetime(5000)])
@pytest.mark.parametrize("name", REPLACEMENTS)
def test_replacing_a_value_neither_reads_nor_copies_it(name, lifetime):
    machine, records = with_large_value(lifetime)
    machine.apply([entry(2, REPLACEMENTS[name])])
    assert (machine.revision, records.body_reads) == (3, 0)
    assert sum(OLD in record for record in records.values()) == 1
    assert machine.get_as_of(b"a", 2).value == OLD


def test_a_transaction_compares_and_keeps_the_whole_value():
    machine, _ = with_large_value()
    is_old = Comparison(b"a", Target.VALUE, Relation.EQUAL, OLD)
    machine.apply([entry(2, Transaction((is_old,), (Put(b"a", None),)))])
    assert (machine.get(b"a").value, machine.revision) == (OLD, 3)


def test_trimming_the_history_deletes_the_replaced_value():
    machine, records = with_large_value()
    machine.apply([entry(2, Write(b"a", NEW)), entry(3, Write(b"b", b""))])
    assert stored_bodies(records) == [NEW, OLD]
    machine.apply([entry(4, Compact(4))])
    assert stored_bodies(records) == [NEW]


@pytest.mark.parametrize("at_once", [False, True])
@pytest.mark.parametrize("suffix", [b"", no_history_suffix()])
def test_recent_changes_keep_a_value_whose_body_is_deleted(suffix, at_once):
    machine, records = with_large_value()
    log = [entry(2, Write(b"a", NEW), suffix=suffix), entry(3, Write(b"b", b""))]
    log.append(entry(4, Compact(4)))
    for entries in [log] if at_once else [[each] for each in log]:
        machine.apply(entries)
    assert stored_bodies(records) == [NEW]
    assert machine.get_as_of(b"a", 2).value == OLD


def test_a_purge_leaves_no_body_and_a_range_deletion_none_after_compaction():
    machine, records = with_large_value()
    machine.apply([entry(2, Write(b"b", NEW, lifetime=LEASE))])
    with purging_all_sessions():
        deletion = Transaction(success=(DeleteRange(b"a", b"b"),))
        machine.apply([entry(3, deletion, CloseSession(1))])
        purge_all(machine)
    assert stored_bodies(records) == [OLD]
    assert [machine.get_as_of(key, 3).value for key in (b"a", b"b")] == [OLD, NEW]
    machine.apply([entry(4, Compact(5))])
    assert stored_bodies(records) == []


def test_a_write_before_revisions_are_enabled_deletes_the_old_body():
    """It can follow the configuration with protocol 7, if it was proposed before that committed."""
    store = DictStore(separates=True)
    machine = StateMachine(store)
    for index, value in enumerate((OLD, NEW), 1):
        machine.apply([entry_of(index, Write(b"a", value))])
    assert (machine.revision, stored_bodies(store.records)) == (0, [NEW])


def test_requeueing_a_key_deletes_its_body_of_protocol_5():
    store = DictStore()  # Like this store, RocksDB returns such a record whole.
    machine, renewal = StateMachine(store), Write(b"a", OLD, lifetime=Lifetime(5000))
    machine.apply([entry(1, renewal), entry(2, renewal, clock_ms=4000)])
    store.records[bodies.old_body_key(b"ka")] = store.records[b"ka"]
    store.separates = True
    machine.apply([entry(3, clock_ms=7000)])
    assert stored_bodies(store.records) == [OLD]


def test_both_formats_of_stubs_have_the_header():
    _, records = with_large_value()
    header = bytes(bodies.decode_stub(records[b"ka"])[:])
    assert bodies.header_of_stub(records[b"ka"]) == header
    assert bodies.header_of_stub(bytes([bodies.OLD_STUB_FORMAT]) + header) == header
    names = bodies.body_keys(b"ka", header + OLD)
    assert [*map(bodies.is_old_body_key, names)] == [False, True]


def test_damaged_references_are_reported():
    machine, records = with_large_value()
    machine.apply([entry(2, Write(b"a", NEW))])
    record = records[history_key(3)]
    del records[referenced_bodies(record)[0]]
    with pytest.raises(MalformedStateError, match="the value of the key b'a' is missing"):
        machine.get_as_of(b"a", 2)
    with pytest.raises(MalformedStateError, match="references of a history record"):
        referenced_bodies(record[:-4] + b"\xff" * 4)
