"""Watchers and reads that are far behind: their results, their cost, and their memory."""

import random
from itertools import pairwise

import pytest

from anchor.fsm import (
    Compact,
    DeleteRange,
    Transaction,
    Write,
)
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.mvcc.records import history_key
from anchor.fsm.queries import catch_up, old_records, quiet_spans, source
from anchor.fsm.queries.source import HistorySource, LongSearchError
from anchor.security.permissions import prefix_range, single_key_range
from tests.fsm.queries.watchers import Watcher, add_noise, content, restart
from tests.support.fsm.histories import ALL, KEYS, History, random_command, random_ranges
from tests.support.fsm.purging import purging_all_sessions
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


@pytest.mark.parametrize("link_cost", [-1000, 30])
@pytest.mark.parametrize("seed", range(scaled(4)))
def test_readers_agree_with_the_model_while_entries_are_applied(seed, link_cost, monkeypatch):
    """A negative cost favours the chains. The model reads each entry while it is the newest."""
    rng = random.Random(FIRST_SEED + seed)
    history, watchers, model = History(separates=seed % 2), [], Watcher(*ALL, 1)
    monkeypatch.setattr(catch_up, "LINK_COST", link_cost)
    monkeypatch.setattr(catch_up, "TURN_COST", 20)
    monkeypatch.setattr(quiet_spans, "MAX_CHAIN_REVISIONS", 8)
    monkeypatch.setattr(quiet_spans, "KEYS_PER_OLDER_CHANGE", 1)
    monkeypatch.setattr(quiet_spans, "MAX_OLDER_CHANGES", 3)
    monkeypatch.setattr(catch_up, "MIN_SKIPPED_REVISIONS", 1)
    monkeypatch.setattr(catch_up, "MAX_AHEAD_BYTES", 1 if seed % 4 < 2 else 5000)
    monkeypatch.setattr(source, "STEP_CHANGES", 5)
    monkeypatch.setattr(source, "TURN_COST", 1)
    machine = history.machine
    with purging_all_sessions():
        for step in range(120):
            history.has_times = step > 20
            history.clock_ms += rng.choice((0, 0, 700))
            old = machine.revision - 30
            history.apply(*[random_command(rng, old) for _ in range(rng.randint(1, 3))])
            model.finish(machine)
            machine.recent.reset(machine.revision)
            if rng.random() < 0.3:
                machine.purge()
            revision = rng.randint(machine.compacted, machine.revision)
            state = {key: value for at, key, value in model.changes if at <= revision}
            for key in KEYS:
                assert content(machine.record_as_of(key, revision)) == state.get(key)
            watchers = [*watchers[-20:], Watcher((random_ranges(rng) or ALL)[0], revision - 1)]
            for each in watchers:
                if machine.has_changes_after(each.revision):
                    each.advance(machine, rng.randint(1, 20))
                covered = (c for c in model.changes if each.since < c[0] <= each.revision)
                assert each.changes == [c for c in covered if each.watches(c[1])]


@pytest.mark.costly
@pytest.mark.parametrize("key_range", [single_key_range(b"app/a"), prefix_range(b"app/")])
def test_a_quiet_range_costs_the_same_in_a_long_history(key_range):
    reads = []
    for noise in (300, 1200):
        history, expected = History(), []
        deletion = Transaction((), (DeleteRange(b"app/", b"app0"),))
        for command in (Write(b"app/a", b"1"), Write(b"app/a", b"2"), deletion):
            add_noise(history, noise)
            expected.append((history.apply(command), b"app/a"))
        store, machine = restart(history)
        assert Watcher(key_range, 1).finish(machine) == expected
        reads.append(store.reads)
    assert reads[0] == reads[1] < 200


@pytest.mark.costly
def test_a_busy_range_reads_each_record_about_once():
    history = History()
    for number in range(3000):
        history.apply(Write(b"%d" % (number % 200), b""))
    store, machine = restart(history)
    assert len(Watcher(*ALL, 1).finish(machine)) == 3000
    assert store.reads < 4500


def test_a_large_range_costs_only_a_short_history():
    history = History()
    since = history.apply(*[Write(b"app/%d" % number, b"") for number in range(3000)])
    add_noise(history, 20)
    store, machine = restart(history)
    assert Watcher(prefix_range(b"app/"), since).finish(machine) == []
    assert store.reads < 300


def test_a_watch_from_the_compaction_revision_gets_its_deletion():
    """See https://github.com/etcd-io/etcd/issues/18089."""
    history = History()
    history.apply(Write(b"a", b""))
    deleted_at = history.apply(Write(b"a", None))
    add_noise(history, 300)
    history.apply(Compact(deleted_at))
    _, machine = restart(history)
    assert Watcher(single_key_range(b"a"), deleted_at - 1).finish(machine) == [(deleted_at, b"a")]


@pytest.fixture(scope="module")
def busy_key():
    """A key with the value ``old`` from revision 2 on, which becomes busy much later."""
    history = History()
    history.apply(Write(b"busy", b"old"))
    add_noise(history, 1000)
    add_noise(history, 1000, b"busy")
    return history


def test_a_long_search_for_an_old_record_pauses_or_gives_up(busy_key):
    store, machine = restart(busy_key)
    with pytest.raises(LongSearchError):
        machine.record_as_of(b"busy", 2, 500)
    assert machine.record_as_of(b"busy", 1, 500) is None  # before its creation
    pauses = [store.reads]
    history = HistorySource(store, lambda: pauses.append(store.reads))
    assert content(history.finish(old_records.record_at(history, b"kbusy", 2))) == (b"old", 2)
    assert max(after - before for before, after in pairwise([*pauses, store.reads])) < 400


def test_missing_records_are_an_error_and_not_the_end_of_the_history(busy_key):
    store, machine = restart(busy_key)
    store.write({history_key(revision): None for revision in range(3, machine.revision + 1)})
    with pytest.raises(MalformedStateError, match="is missing"):
        Watcher(*ALL, 2).finish(machine)
    with pytest.raises(MalformedStateError, match="is missing"):
        list(old_records._scan(HistorySource(store), b"kbusy", 2))


def test_all_watchers_finish_even_if_only_one_search_can_be_kept(busy_key, monkeypatch):
    monkeypatch.setattr(catch_up, "MAX_SUSPENDED_BYTES", 0)
    _, machine = restart(busy_key)
    watchers = [Watcher(prefix_range(prefix), 1) for prefix in (b"b", b"bu", b"bus")]
    for _ in range(1000):
        for each in watchers:
            each.advance(machine, 20)
            assert max(len(pool.catch_ups) for pool in machine._catch_ups._pools) <= 1
    assert [len(each.changes) for each in watchers] == [1001] * 3


def test_the_search_of_a_watcher_that_has_left_is_freed(busy_key):
    _, machine = restart(busy_key)
    Watcher(*ALL, 1).advance(machine, 3)
    for is_kept in (True, False):
        machine.shrink_history_cache()
        assert any(pool.size_bytes for pool in machine._catch_ups._pools) == is_kept


def test_a_search_that_fills_the_memory_does_not_slow_down_a_quiet_range(monkeypatch):
    monkeypatch.setattr(catch_up, "MAX_SUSPENDED_BYTES", 100_000)
    history = History()
    history.apply(*[Write(b"app/%d" % number, b"") for number in range(200)])
    since = history.apply(Write(b"large", bytes(200_000)))
    history.apply(Write(b"large", b""))
    add_noise(history, 1000)
    reads = []
    for has_neighbour in (False, True):
        store, machine = restart(history)
        if has_neighbour:
            Watcher(single_key_range(b"large"), since).advance(machine, 1)
        began = store.reads
        assert Watcher(prefix_range(b"app/"), since).finish(machine) == []
        reads.append(store.reads - began)
    assert reads[0] == reads[1]
