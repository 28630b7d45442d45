"""The watchers of a range share one search, so its keys and its watchers add up in the cost."""

import random
import weakref
from collections import deque

import pytest

from anchor.fsm import Compact, Write
from anchor.fsm.queries import HistorySource, catch_up, quiet_spans
from anchor.fsm.queries.quiet_spans import QuietSpans
from anchor.security.permissions import prefix_range
from tests.fsm.queries.watchers import Watcher, add_noise, restart
from tests.support.fsm.histories import ALL, History, random_command, random_ranges
from tests.support.fsm.purging import purging_all_sessions
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

APP = prefix_range(b"app/")
KEY_COUNT, WATCHER_COUNT, NOISE = 500, 50, 6000


@pytest.fixture(scope="module")
def fleet():
    """Return a history with two prefixes, and the few changes of ``app/`` among the noise."""
    history, changes = History(), []
    for prefix in (b"app/", b"quiet/"):
        history.apply(*[Write(b"%b%d" % (prefix, number), b"") for number in range(KEY_COUNT)])
    for value in (b"1", None, b"2"):
        add_noise(history, NOISE // 3)
        changes.append((history.apply(Write(b"app/7", value)), b"app/7"))
    return history, changes


@pytest.mark.costly
@pytest.mark.parametrize("prefix", [b"quiet/", b"app/"])
@pytest.mark.parametrize("case", ["oldest first", "newest first", "writes", "little memory"])
def test_a_fleet_lists_its_prefix_once(fleet, prefix, case, monkeypatch):
    (stored, changes), history = fleet, History()
    store, machine = history.store, history.machine = restart(stored)
    starts = range(machine.revision - NOISE, machine.revision, 100)[:WATCHER_COUNT]
    watchers = [Watcher(prefix_range(prefix), start) for start in starts]
    if case == "little memory":
        monkeypatch.setattr(catch_up, "MAX_SUSPENDED_BYTES", 0)
    waiting, reads = deque(watchers[::-1] if case == "newest first" else watchers), []
    while waiting:
        watcher, began = waiting.popleft(), store.reads
        watcher.advance(machine, 3)  # The node takes several steps in each turn.
        reads.append(store.reads - began)
        if watcher.revision < stored.machine.revision:
            waiting.append(watcher)
        if case == "writes" and len(reads) % 5 == 0:
            history.apply(Write(b"noise", b""), Compact(len(reads)))
    for each in watchers:
        expected = [(at, key) for at, key in changes if at > each.since and each.watches(key)]
        assert each.finish(machine) == expected
    events = sum(len(each.changes) for each in watchers)
    assert sum(reads) < 4 * KEY_COUNT + 5 * WATCHER_COUNT + 20 * events < NOISE


def test_no_step_lists_a_whole_prefix(fleet):
    store, machine = restart(fleet[0])
    watcher = Watcher(APP, machine.revision - NOISE)
    while watcher.revision < machine.revision:
        began = store.reads
        watcher.advance(machine, 1)
        assert store.reads - began < 400 < KEY_COUNT


def test_later_writes_are_scanned_once_for_all_watchers(fleet):
    history = History()
    store, machine = history.store, history.machine = restart(fleet[0])
    since = machine.revision - NOISE
    Watcher(prefix_range(b"quiet/"), since).finish(machine)
    add_noise(history, 100)
    machine.recent.reset(machine.revision)
    began = store.reads
    for number in range(WATCHER_COUNT):
        assert Watcher(prefix_range(b"quiet/"), since + number).finish(machine) == []
    assert store.reads - began < 500


@pytest.mark.parametrize("seed", range(scaled(6)))
def test_no_span_hides_a_change_while_entries_are_applied(seed, monkeypatch):
    monkeypatch.setattr(quiet_spans, "MAX_CHAIN_REVISIONS", 8)
    monkeypatch.setattr(quiet_spans, "KEYS_PER_OLDER_CHANGE", 1)
    monkeypatch.setattr(quiet_spans, "MAX_OLDER_CHANGES", 3)
    rng, history, spans = random.Random(FIRST_SEED + seed), History(), QuietSpans()
    machine, model, searches = history.machine, Watcher(*ALL, 1), {}
    key_ranges = [*ALL, prefix_range(b"a/"), *random_ranges(rng)[:2]]
    with purging_all_sessions():
        for step in range(150):
            history.clock_ms += rng.choice((0, 0, 700))
            history.apply(random_command(rng, machine.revision))
            model.finish(machine)
            if step % 20 == 19:
                history.apply(Compact(max(0, machine.revision - 5)))
                model.finish(machine)
            if rng.random() < 0.3:
                machine.purge()
            spans.note_compaction(machine.compacted)
            for each in key_ranges:
                since = rng.randint(machine.compacted, machine.revision)
                searches[each] = spans.search(machine._history, each, since, machine.revision)
                for _ in range(rng.randrange(12)):
                    searches[each].advance(1)
    assert spans.size_bytes
    for each in key_ranges:
        changed_at = [at for at, key, _ in model.changes if Watcher(each, 0).watches(key)]
        assert [at for at in changed_at if spans.quiet_until(each, at - 1) >= at] == []


def test_spans_merge_only_if_they_touch():
    spans = QuietSpans()
    for since, until in ((10, 20), (31, 40), (25, 30), (20, 26), (12, 14)):
        spans.add(APP, since, until)
    assert [spans.quiet_until(APP, at) for at in (9, 10, 30, 31, 41)] == [9, 30, 30, 40, 41]


def test_a_range_keeps_the_spans_near_its_latest_search(monkeypatch):
    monkeypatch.setattr(quiet_spans, "MAX_RANGE_SPANS", 2)
    spans = QuietSpans()
    for since, kept in ((10, [10]), (20, [10, 20]), (30, [20, 30]), (10, [10, 20])):
        spans.add(APP, since, since + 1)
        assert [at for at in range(40) if spans.quiet_until(APP, at) > at] == kept


def test_the_spans_of_the_oldest_ranges_are_evicted(monkeypatch):
    monkeypatch.setattr(quiet_spans, "MAX_CACHE_BYTES", 5000)
    spans, key_ranges = QuietSpans(), [prefix_range(name * 1000) for name in (b"a", b"b", b"c")]
    for each in key_ranges:
        spans.add(each, 1, 9)
    assert [spans.quiet_until(each, 1) for each in key_ranges] == [1, 9, 9]


def test_a_search_is_freed_with_its_last_watcher():
    spans = QuietSpans()
    search = spans.search(HistorySource(History().store), APP, 1, 9)
    search.advance(1)
    reference = weakref.ref(search)
    del search
    assert reference() is None
