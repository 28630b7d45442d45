"""The count index agrees with a model, whatever is applied between the steps of a query."""

import random
from collections import deque
from itertools import islice

import pytest

from anchor.fsm import (
    ChangedKeys,
    CloseSession,
    Compact,
    DeleteRange,
    KeysAtRevision,
    Lifetime,
    LiveKeys,
    OpenSession,
    Put,
    StateMachine,
    Transaction,
    Write,
    load_revocations,
    session_id,
)
from anchor.fsm.apply import expiry, kv
from anchor.fsm.encoding.session_records import AttachedKeys
from anchor.fsm.mvcc import changed_keys, key_counts, weighted_keys
from anchor.fsm.mvcc.changed_keys import ChangedKeysCache
from anchor.fsm.mvcc.weighted_keys import WeightedKeys
from anchor.fsm.queries import HistorySource
from anchor.node.reads import range_counter, snapshot
from tests.support.fsm.counting import counter_of, finish
from tests.support.fsm.driver import Driver
from tests.support.fsm.revocations import apply_all, entry
from tests.support.fsm.stores import DictStore
from tests.support.plugins.seeds import FIRST_SEED

KEYS = [b"%c%d" % (letter, number) for letter in b"ab\xff" for number in range(40)]


@pytest.fixture
def tiny_limits(monkeypatch):
    monkeypatch.setattr(weighted_keys, "MAX_GROUP_KEYS", 4)
    monkeypatch.setattr(key_counts, "BUCKET_KEYS", 3)
    monkeypatch.setattr(key_counts, "MAX_BUCKET_KEYS", 6)
    monkeypatch.setattr(key_counts, "SPARE_BOUNDARIES", 0)
    monkeypatch.setattr(key_counts, "MERGE_STEP_BUCKETS", 8)
    monkeypatch.setattr(changed_keys, "STEP_CHANGES", 3)
    monkeypatch.setattr(snapshot, "MAX_UNDONE_REVISIONS", 3)
    monkeypatch.setattr(expiry, "MAX_DELETED_AT_ONCE", AttachedKeys(2, 1 << 20))
    monkeypatch.setattr(kv, "MAX_PURGED_KEYS", 2)


def within(keys, start, end):
    return sorted(key for key in keys if key >= start and (end is None or key < end))


class World:
    """A machine under random writes, and its keys at each revision."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.store = DictStore()
        self.machine = StateMachine(self.store, entries_per_write=3)
        self.counter = counter_of(self.machine, self.store, max_keys=self.rng.choice((2, 99)))
        self.states = {}
        self.write()

    def command(self):
        rng, number = self.rng, self.rng.randint(1, 2)
        key, lifetime = rng.choice(KEYS), Lifetime(session=session_id(number))
        some = rng.sample(rng.choice((KEYS, KEYS[40:60])), 6)
        commands = {
            OpenSession(9000, 1 + rng.getrandbits(60), 10, number): 2,
            Transaction(success=tuple(Put(each, b"t", lifetime) for each in some)): 2,
            Transaction(success=tuple(Put(each, b"p") for each in some)): 3,
            Write(key, b"v"): 4,
            Write(key, None): 4,
            Transaction(success=(DeleteRange(key, b"\0", 5),)): 1,
            CloseSession(number): 0.5,
            Compact(max(0, self.machine.revision - rng.randint(0, 40))): 0.3,
        }
        return rng.choices(list(commands), list(commands.values()))[0]

    def write(self):
        machine = self.machine
        commands = [self.command() for _ in range(self.rng.randint(1, 3))]
        apply_all(machine, [entry(machine.applied_index + 1, *commands)])
        records = zip(KEYS, machine.get_records(KEYS), strict=True)
        self.states[machine.revision] = {key: record for key, record in records if record}

    def disturb(self):
        choice = self.rng.random()
        if choice < 0.15:
            self.write()
        elif choice < 0.2:
            self.machine.purge()
        elif choice < 0.4:
            self.machine.counts.refine(self.counter.scan)
        elif choice < 0.402:
            self.machine.flush()
            self.machine.load(self.store)

    def run(self, steps):
        while True:
            try:
                next(steps)
            except StopIteration as stop:
                return stop.value
            self.disturb()

    def query(self):
        start, end = sorted(self.rng.sample([b"", b"a", b"b", b"b1/", *KEYS], 2))
        readable = [each for each in self.states if each >= self.machine.compacted]
        revision = self.rng.choice([readable[0], readable[-1], self.rng.choice(readable)])
        return (start, self.rng.choice((end, end, None))), revision


@pytest.mark.system
@pytest.mark.usefixtures("tiny_limits")
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 6))
def test_counts_are_exact_at_every_revision(seed):
    world, answered = World(seed), 0
    for _ in range(150):
        world.write()
        world.disturb()
        key_range, revision = world.query()
        count = world.run(world.counter.count(key_range, revision))
        if count is None:
            assert revision < world.machine.revision
        else:
            answered += 1
            assert count == len(within(world.states[revision], *key_range))
    assert answered > 50


@pytest.mark.usefixtures("tiny_limits")
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 3))
def test_the_start_of_the_last_keys_is_exact(seed):
    world = World(seed)
    for _ in range(100):
        world.write()
        ((start, end), _), keys = world.query(), world.rng.choice((1, 2, 9, 20))
        revision = world.machine.revision
        first = finish(world.counter.start_of_last((start, end), revision, keys))
        found = len(within(world.states[revision], first, end))
        assert start <= first
        assert found == keys or (found < keys and first == start)


@pytest.mark.usefixtures("tiny_limits")
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 3))
def test_a_view_ignores_the_changes_that_other_readers_have_read_since(seed):
    world = World(seed)
    for _ in range(30):
        world.write()
        world.machine.flush()
        frozen, (_, revision) = DictStore(dict(world.store.records)), world.query()
        live = LiveKeys(frozen, load_revocations(frozen))
        changed = world.machine.changed_keys.since(revision, b"k")
        view = KeysAtRevision(live, HistorySource(live), changed)
        deque(view.scan_changes())
        found = {}
        for stored_key, record in view.iterate(b"k"):
            found[stored_key[1:]] = record[1:]  # The first byte may have been marked as expired.
            if world.rng.random() < 0.05:
                world.write()
                world.machine.read_changes(changed)
        assert found == {key: record[1:] for key, record in world.states[revision].items()}


def filled(count):
    driver = Driver(has_revisions=True)
    driver.execute(*(Write(b"%05d" % number, b"") for number in range(count)))
    return driver, counter_of(driver.machine, driver.store)


def test_a_count_reads_at_most_two_buckets_and_nothing_when_it_is_repeated(monkeypatch):
    driver, counter = filled(3000)
    machine, scanned, scan = driver.machine, [], counter.scan
    while machine.counts.needs_refining:
        machine.counts.refine(scan)
    monkeypatch.setattr(counter, "scan", lambda *span: scanned.append(scan(*span)) or scanned[-1])
    assert finish(counter.count((b"00100", b"02900"), machine.revision)) == 2800
    assert len(scanned) == 2
    assert max(each.live_keys for each in scanned) <= key_counts.BUCKET_KEYS
    driver.execute(Write(b"00500", None), Write(b"00501", None), Write(b"02000x", b""))
    assert finish(counter.count((b"00100", b"02900"), machine.revision)) == 2799
    assert len(scanned) == 2
    assert finish(counter.count((b"00111", b"02900"), machine.revision)) == 2788
    assert not machine.counts.needs_refining


@pytest.mark.usefixtures("tiny_limits")
@pytest.mark.parametrize("max_changes", [2000, 3])
def test_a_listener_gets_every_change_until_it_is_removed(monkeypatch, max_changes):
    monkeypatch.setattr("anchor.fsm.machine.MAX_NOTIFIED_CHANGES", max_changes)

    class Listener(dict):
        __hash__ = object.__hash__

        def on_changes(self, changes):
            assert len(changes) <= max_changes
            self.update((stored_key[1:], after) for _, stored_key, after, _ in changes)

    world, listener, subscriptions = World(0), Listener(), 0
    for _ in range(200):
        if listener not in world.machine.listeners:
            listener, subscriptions = (
                Listener(world.states[world.machine.revision]),
                subscriptions + 1,
            )
            world.machine.listeners.add(listener)
        world.write()
        if listener in world.machine.listeners:
            live = {key: record for key, record in listener.items() if record}
            assert live == world.states[world.machine.revision]
    assert 1 < subscriptions < (50 if max_changes > 3 else 200)


@pytest.mark.usefixtures("tiny_limits")
def test_the_heavier_keys_of_a_range_agree_with_a_model():
    rng, keys, model = random.Random(0), weighted_keys.WeightedKeys(), {}
    for key in rng.choices(KEYS, k=100):
        model[key] = rng.randrange(1000)
        keys.put(key, model[key])
        start, end = sorted(rng.sample(KEYS, 2))
        weight = rng.choice(list(model.values()))
        expected = [each for each in within(model, start, end) if model[each] > weight]
        assert keys.heavier(start, end, weight) == sorted(expected)


def test_each_page_at_an_old_revision_reads_only_the_new_history(monkeypatch):
    monkeypatch.setattr(snapshot, "MAX_UNDONE_REVISIONS", 0)
    driver, counter = filled(1000)
    revision, decoded, decode = driver.machine.revision, [], changed_keys.iterate_changes
    monkeypatch.setattr(
        changed_keys, "iterate_changes", lambda *a, **k: decoded.append(1) or decode(*a, **k)
    )
    for page in range(3):
        driver.execute(*(Write(b"%05d" % (250 * page + number), None) for number in range(250)))
        assert finish(counter.count((b"%05d" % page, b"1"), revision)) == 1000 - page
    assert len(decoded) == 3
    # A window has a bounded number of the keys that were deleted since.
    assert finish(counter.start_of_last((b"0", b"00700"), revision, 10)) == b"00680"


def write_separately(driver, count):
    for _ in range(count):
        driver.execute(Write(b"new/%d" % driver.machine.revision, b""))


@pytest.mark.usefixtures("tiny_limits")
def test_a_count_that_has_waited_reads_the_new_history_in_short_steps():
    driver, counter = filled(2)
    machine, revision = driver.machine, driver.machine.revision
    assert finish(counter.count((b"", None), revision)) == 2  # This builds the index.
    write_separately(driver, 50)
    steps = counter.count((b"", None), revision)
    changed = machine.changed_keys.since(revision, b"k")
    next(steps)
    write_separately(driver, 300)  # while it waits for a scan slot
    read_to = changed.read_to
    next(steps)
    assert 0 < changed.read_to - read_to <= 10 * changed_keys.STEP_CHANGES
    assert finish(steps) == 2


@pytest.mark.usefixtures("tiny_limits")
def test_a_count_that_cannot_keep_up_with_the_writes_leaves_the_range_to_a_scan():
    driver, counter = filled(2)
    revision = driver.machine.revision
    assert finish(counter.count((b"", None), revision)) == 2  # This builds the index.
    write_separately(driver, 50)
    steps = counter.count((b"", None), revision)
    for _ in range(1 + range_counter.MAX_LAGGING_STEPS):
        next(steps)
        write_separately(driver, 40)
    assert finish(steps) is None
    assert finish(counter.count((b"", None), revision)) == 2


@pytest.mark.usefixtures("tiny_limits")
def test_counts_that_evict_each_others_changes_end(monkeypatch):
    monkeypatch.setattr(changed_keys, "MAX_CACHE_BYTES", 2000)
    driver, counter = filled(2)
    revision = driver.machine.revision
    write_separately(driver, 50)
    first, second = (counter.count((b"", None), revision + each) for each in range(2))
    assert len(list(islice(zip(first, second, strict=False), 200))) < 200
    assert finish(first) in (None, 2)
    assert finish(second) in (None, 3)


def test_a_view_can_yield_while_it_skips_the_changes_that_are_newer_than_its_store():
    driver, _ = filled(2)
    machine, met = driver.machine, []
    machine.flush()
    frozen, changed = DictStore(dict(driver.store.records)), ChangedKeys(machine.revision, b"k")
    view = KeysAtRevision(frozen, HistorySource(frozen), changed, met.append)
    write_separately(driver, 5)
    assert machine.read_changes(changed)
    assert [key for key, _ in view.iterate(b"k")] == [b"k00000", b"k00001"]
    assert len(met) == 5


def test_the_boundaries_of_many_queries_do_not_accumulate(monkeypatch):
    monkeypatch.setattr(key_counts, "SPARE_BOUNDARIES", 20)
    driver, counter = filled(300)
    for number in range(1000):
        assert finish(counter.count((b"00200/%d" % number, None), driver.machine.revision)) == 99
    assert len(driver.machine.counts) < 50


def test_the_cache_of_changed_keys_is_bounded(monkeypatch):
    monkeypatch.setattr(changed_keys, "MAX_CACHED_REVISIONS", 2)
    cache = ChangedKeysCache()
    first, second = cache.since(1, b"ka"), cache.since(2, b"ka")
    assert cache.since(1, b"kab") is first
    assert cache.since(1, b"k") is not first
    assert cache.since(2, b"ka") is not second
    large = cache.since(3, b"k")
    large.size_bytes = changed_keys.MAX_CACHE_BYTES + 1
    assert cache.since(3, b"k") is large
    cache.since(4, b"k")
    assert cache.since(3, b"k") is not large
    last = cache.since(4, b"k")
    cache.discard_unused()
    assert cache.since(4, b"k") is last
    cache.discard_unused()
    cache.discard_unused()
    assert cache.since(4, b"k") is not last


def test_reading_changes_ends_with_the_history():
    driver, _ = filled(2)
    changed = ChangedKeys(2, b"k")
    assert changed.advance(driver.store)
    assert list(changed.keys(b"k", b"k")) == [b"k00001"]


@pytest.mark.usefixtures("tiny_limits")
def test_weighted_keys_agree_with_a_dictionary():
    rng, weighted, model = random.Random(0), WeightedKeys(), {b"": 0}
    for _ in range(1500):
        key, weight = rng.choice(KEYS), rng.randrange(10)
        start, end = sorted(rng.sample(KEYS, 2))
        if rng.random() < 0.02:
            weighted.fill(start, end, weight)
            model.update(dict.fromkeys(within(model, start, end), weight))
        elif key in model and rng.random() < 0.7:
            weighted.remove(key)
            del model[key]
        else:
            weighted.put(key, weight)
            model[key] = weight
        later, earlier = within(model, start, None), within(model, b"", end)
        assert weighted.total(start, end) == sum(map(model.get, within(model, start, end)))
        assert weighted.following(start, 2) == [(each, model[each]) for each in later[:2]]
        assert weighted.preceding(end, 1 + weight) == earlier[max(0, len(earlier) - 1 - weight)]
        heavier = [each for each in later if model[each] > weight]
        assert weighted.first_heavier(start, weight) == (heavier or [None])[0]
        assert len(weighted) == len(model)
