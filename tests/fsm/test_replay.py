"""A backup plus a replay equals the original, at every entry and at every revision."""

import random
from contextlib import nullcontext

import pytest

from anchor.fsm import Compact, LiveKeys, StateMachine, Write
from anchor.fsm.queries import ChangesQuery, HistorySource, read_changes
from anchor.fsm.replay import ReplayMachine, set_compacted
from tests.fsm.expiry_index import check_expiry_index
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.random_log import KEYS, Original, backup_records
from tests.support.fsm.separation import misplaced_bodies
from tests.support.fsm.stores import DictStore
from tests.support.scale import scaled


@pytest.fixture(params=range(scaled(4)))
def rng(request):
    with purging_all_sessions() if request.param % 2 else nullcontext():
        yield random.Random(request.param)


def from_backup(records, compacted, *, separates=False, **options):
    store = DictStore(separates=separates)
    store.write(records)
    set_compacted(store, compacted)
    return store, ReplayMachine(store, **options)


@pytest.mark.system
@pytest.mark.parametrize("keeps_history", [False, True])
def test_backup_and_replay_give_the_original_state_and_digest(rng, keeps_history, separates):
    original, backups = Original(), []
    for step in range(200):
        original.step(rng)
        if step % 25 == 0:
            machine = original.machine
            backups.append((backup_records(original.store), machine.compacted, len(original.log)))
    for records, compacted, count in backups:
        store, machine = from_backup(
            records, compacted, separates=separates, keeps_history=keeps_history
        )
        machine.limit_apply(rng.choice((100, 10**6)))
        assert machine.replay(original.log[count:]) == len(original.log) - count
        assert machine.digest == original.machine.digest
        assert machine.compacted == original.machine.compacted
        assert backup_records(store) == backup_records(original.store)
        assert keeps_history or not [key for key in store.records if key[:1] in b"dgh"]
        assert misplaced_bodies(store.records) == (set(), set())


@pytest.mark.system
def test_replay_stops_at_every_revision(rng):
    original = Original()
    records, start, states = backup_records(original.store), len(original.log), {}
    for _ in range(50):
        before = original.machine.revision
        original.step(rng, compacts=False)
        for revision in range(before + 1, original.machine.revision + 1):
            states[revision] = [original.machine.get_as_of(key, revision) for key in KEYS]
    entries = original.log[start:]
    for revision, expected in states.items():
        store, machine = from_backup(records, 1)
        count = machine.replay(entries, revision)
        if machine.revision < revision:
            machine.replay_part(entries[count], revision)
        restored = DictStore(backup_records(store))
        machine = StateMachine(restored)
        assert machine.revision == revision
        found = [machine.get(key) for key in KEYS]
        assert [each and each[:6] for each in found] == [each and each[:6] for each in expected]
        check_expiry_index(restored.records)


def all_changes(store):
    source = HistorySource(store)
    query = ChangesQuery(((b"", None),), 1, source.revision, 10**6, with_values=True)
    return [change[:4] for change in read_changes(source, query).items]


def test_kept_history_is_complete_despite_compactions_and_full_disks(rng):
    original = Original()
    store, machine = from_backup(backup_records(original.store), 1, keeps_history=True)
    start = len(original.log)
    for _ in range(150):
        original.step(rng)
    machine.replay(original.log[start:])
    assert machine.compacted > 1
    set_compacted(store, 1)
    changes = all_changes(store)
    assert {revision for revision, *_ in changes} == set(range(2, machine.revision + 1))
    last_kinds = {key: kind for _, key, kind, _ in changes}
    present = {key[1:] for key, _ in LiveKeys(store, {}).iterate(b"k")}
    assert {key for key, kind in last_kinds.items() if kind == "put"} == present


def test_kept_history_has_the_original_times_and_authors(rng):
    original = Original()
    store, machine = from_backup(backup_records(original.store), 1, keeps_history=True)
    start = len(original.log)
    for _ in range(100):
        original.step(rng, compacts=False)
    machine.replay(original.log[start:])
    assert all_changes(store) == all_changes(original.store)


def test_limits_are_resolved_in_steps_of_bounded_size():
    original = Original()
    for _ in range(5):
        original.execute(Write(b"a", bytes(3 << 20)))
    assert original.machine.resolve_limits(Compact(kept_bytes=1)).revision == 4


def test_limits_compact_only_as_far_as_their_proposer_resolved_them():
    original, limits = Original(), Compact(kept_bytes=1)
    for _ in range(5):
        original.execute(Write(b"a", b""))
    original.execute(limits)
    assert original.machine.compacted == 1
    original.execute(original.machine.resolve_limits(limits))
    assert original.machine.compacted == 5
    assert not original.machine.would_compact(limits)
