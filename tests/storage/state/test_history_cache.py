"""How many bytes the readers of the history load from RocksDB after large deletions."""

import dataclasses
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import (
    Compact,
    DeleteRange,
    Put,
    StateMachine,
    Transaction,
    Write,
    no_history_suffix,
)
from anchor.fsm.encoding.records import HISTORY_PREFIX
from anchor.fsm.mvcc.records import history_key
from anchor.fsm.mvcc.revocations import purged_key
from anchor.fsm.queries import (
    ChangesQuery,
    DifferencesQuery,
    HistorySource,
    read_changes,
    read_differences,
    source,
)
from anchor.fsm.queries.old_records import record_at
from anchor.storage import rocks
from anchor.storage.state.database import BulkState
from anchor.storage.state.view import StateView
from tests.support.fsm.entries import entry_of
from tests.support.fsm.mvcc import Member
from tests.support.linux import needs_linux

pytestmark = needs_linux

KEYS = [b"%d/%02d" % (number % 3, number) for number in range(90)]
VALUE_BYTES = 3000  # The history copies values of this size.
ALL_BYTES, ALL_KEYS, FILLED = len(KEYS) * VALUE_BYTES, ((b"", None),), 1 + len(KEYS)


def bytes_read():
    return int(Path("/proc/thread-self/io").read_text().split()[1])


@pytest.fixture
def member(tmp_path, monkeypatch):
    monkeypatch.setattr(source, "MAX_CACHE_BYTES", 50_000)  # less than one deletion
    with closing(BulkState(tmp_path / "state", NEWEST_PROTOCOL)) as state:
        yield Member(state)


def delete(prefix):
    return (DeleteRange(prefix + b"/", prefix + b"0"),)


def overwrite(prefix):
    return tuple(Put(key, b"") for key in KEYS if key.startswith(prefix))


def fill_and_replace(member, replace=delete, value_bytes=VALUE_BYTES):
    """Make three large records, between which the values of consecutive puts alternate."""
    member.execute()
    for key in KEYS:
        member.execute(Write(key, Random(key).randbytes(value_bytes)))
    for prefix in (b"0", b"1", b"2"):
        member.execute(Transaction((), replace(prefix)))
    member.store.flush()
    member.machine = StateMachine(member.store)


def watch(machine, _view):
    changes = [each for _, group in machine.changes_after(1, (b"", None)) for each in group]
    return {key[1:]: record for _, key, record, _ in changes[: len(KEYS)]}


def log(_machine, view):
    query = ChangesQuery(ALL_KEYS, 1, FILLED, with_values=True)
    return {each.key: each.record for each in read_changes(HistorySource(view), query)[0]}


def diff(machine, view):
    query = DifferencesQuery(ALL_KEYS, FILLED, machine.revision)
    return {each.key: each.old for each in read_differences(HistorySource(view), query)[0]}


def separate_gets(_machine, view):
    sources = {key: HistorySource(view) for key in KEYS}
    return {key: each.finish(record_at(each, b"k" + key, FILLED)) for key, each in sources.items()}


@pytest.mark.parametrize("replace", [delete, overwrite])
@pytest.mark.parametrize("read", [watch, log, diff, separate_gets])
def test_reader_loads_each_large_record_once(member, replace, read):
    fill_and_replace(member, replace)
    with closing(StateView(member.store, fill_cache=True)) as view:
        before = bytes_read()
        found = read(member.machine, view)
        assert bytes_read() - before < 1.3 * ALL_BYTES
    assert all(found[key].endswith(Random(key).randbytes(VALUE_BYTES)) for key in KEYS)


def test_lookups_before_the_history_do_not_load_its_first_record(member):
    """The values of a revoked lease lie between the tombstones and the history records."""
    state, value = member.store, Random(0).randbytes(100_000)
    state.write({purged_key(2, b"ka"): value, history_key(3): value})
    state.flush()
    with closing(StateView(state)) as view:
        before = bytes_read()
        for store in (state, view):
            assert HistorySource(store).written_at(b"ka", None, 9) == 0
            assert store.get(purged_key(2, b"kb")) is None
        assert bytes_read() - before < len(value)


def test_idle_member_neither_loads_nor_holds_the_oldest_record(member):
    fill_and_replace(member)
    member.execute(Compact(FILLED + 1))
    machine, cache = member.machine, member.store.history_cache
    size_bytes, before = machine.history_bytes(), bytes_read()
    for _ in range(5):
        cache.discard_unused()
        assert machine.history_bytes() == size_bytes
        assert not machine.would_compact(Compact(kept_bytes=size_bytes))
    assert bytes_read() - before < VALUE_BYTES
    assert not cache._records


def test_range_deletion_does_not_copy_large_values(member):
    fill_and_replace(member, value_bytes=20_000)
    assert sum(len(record) for _, record in member.store.iterate(HISTORY_PREFIX)) < 20_000
    assert member.machine.history_bytes() > len(KEYS) * 20_000


def test_views_of_different_ages_share_the_cache_and_keep_their_own_history(member):
    state, machine, rng, views = member.store, member.machine, Random(1), []
    state.history_cache._max_bytes = 400_000
    for index in range(1, 60):
        puts = [Write(key, bytes(VALUE_BYTES)) for key in KEYS[: rng.choice((1, 30, 30))]]
        compact = Compact(max(0, machine.revision - rng.randrange(400)))
        entry = entry_of(index, compact, *puts, has_revisions=True)
        if index % 7 == 0:
            entry = dataclasses.replace(entry, payload=entry.payload + no_history_suffix())
        machine.apply([entry])
        stored = [*rocks.iterate(state.family().iter(), state.path, HISTORY_PREFIX, b"")]
        views.append((StateView(state), stored))
        for store, records in [(state, stored), *rng.choices(views[-6:], k=6)]:
            start = history_key(max(0, machine.revision - rng.randrange(200)))
            expected = [each for each in records if each[0] >= start]
            assert [*store.iterate(HISTORY_PREFIX, start)] == expected
    for view, _ in views:
        view.close()
