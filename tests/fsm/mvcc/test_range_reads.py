"""Range reads at recent revisions, and the records that a revision replaced."""

from __future__ import annotations

import random

import pytest

from anchor.fsm import (
    FROM_KEY,
    DeleteRange,
    Put,
    Range,
    Transaction,
    Write,
    decode_value,
    written_keys,
)
from anchor.fsm.mvcc.recent_changes import RecentChanges
from anchor.fsm.reads import MAX_RANGE_BYTES, MAX_RANGE_KEYS, MIN_SCAN_KEYS
from tests.support.fsm.mvcc import Member
from tests.support.fsm.stores import DictStore
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

KEYS = [b"a", b"b", b"b\0", b"c", b"\xff"]


def _operation(rng: random.Random, key: bytes) -> Put | DeleteRange:
    return Put(key, b"%d" % rng.randrange(9)) if rng.random() < 0.6 else DeleteRange(key)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(20)))
def test_ranges_and_replaced_records_match_the_state_at_each_revision(
    seed: int, *, separates: bool
) -> None:
    """They are read from memory or from the store."""
    rng, state = random.Random(seed), dict[bytes, bytes]()
    member = Member(DictStore(separates=separates))
    machine = member.machine
    machine.recent = RecentChanges(0, max_changes=20, get=member.store.get)
    member.execute(Write(b"first", None))
    states, replaced = {machine.revision: dict(state)}, {}
    for _ in range(60):
        operations = [_operation(rng, key) for key in rng.sample(KEYS, rng.randint(1, 3))]
        member.execute(Transaction((), tuple(operations)))
        if machine.revision in states:
            continue
        changed = [each.key for each in operations if isinstance(each, Put) or each.key in state]
        replaced[machine.revision] = [(key, state.get(key)) for key in changed]
        for each in operations:
            if isinstance(each, Put) and each.value is not None:
                state[each.key] = each.value
            else:
                state.pop(each.key, None)
        states[machine.revision] = dict(state)
    served = 0
    for revision, expected in states.items():
        found = machine.get_range((b"b", b"d"), revision)
        if found is not None:
            served += 1
            values = [(key, decode_value(record).value) for key, record in found]
            assert values == sorted(each for each in expected.items() if b"b" <= each[0] < b"d")
            page = machine.get_range((b"b", None), revision, MIN_SCAN_KEYS)
            assert page == machine.get_range((b"b", None), revision)
    assert 5 < served < len(states)
    for revision, previous in replaced.items():
        records = machine.replaced_at(revision)
        assert [(k, v and decode_value(v).value) for k, v in records] == previous


def test_a_future_revision_has_no_replaced_records() -> None:
    member = Member()
    member.put(b"a")
    assert member.machine.replaced_at(3) == []
    member.machine.recent = RecentChanges(9)
    assert member.machine.replaced_at(3) == []


def test_get_range_declines_too_many_keys_or_bytes() -> None:
    member = Member()
    member.execute(*(Write(b"%d" % number, b"") for number in range(MAX_RANGE_KEYS + 1)))
    member.execute(Write(b"large", bytes(MAX_RANGE_BYTES)))
    machine = member.machine
    assert machine.get_range((b"", b"a"), machine.revision) is None
    assert machine.get_range((b"a", None), machine.revision) is None
    assert machine.get_range((b"m", None), machine.revision) == []


def test_written_keys_covers_both_branches_and_nested_transactions() -> None:
    """It is None if a range is deleted."""
    inner = Transaction((), (Put(b"a", b""), Range(b"r")), (DeleteRange(b"b"),))
    assert written_keys(Transaction((), (inner,), (Put(b"c", b""),))) == frozenset(
        (b"a", b"b", b"c")
    )
    all_of_them = Transaction((), (DeleteRange(b"a", FROM_KEY),))
    assert written_keys(Transaction((), (inner, all_of_them))) is None


def test_a_copy_of_the_recent_changes_ignores_later_ones() -> None:
    """A read snapshot undoes the changes between its revision and the one that is read."""
    member = Member()
    member.execute(Write(b"a", b"1"))
    machine, revision = member.machine, member.machine.revision
    member.execute(Write(b"a", b"2"))
    member.execute(Write(b"a", b"3"))
    copy = machine.recent.copy_after(revision)
    member.execute(Write(b"b", b"later"))
    assert copy.since == revision
    assert copy.previous_records(revision) == {b"ka": machine.record_as_of(b"a", revision)}
