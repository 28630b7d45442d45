"""Sampling and the window, on a virtual clock."""

import random
import tracemalloc

import gevent
import pytest

from anchor.api.admin.top import describe_load
from anchor.fsm import StateMachine
from anchor.node.monitoring.load_report import Load, Selection, member_report
from anchor.node.recorders import load_meter as meters
from anchor.node.recorders import load_window as windows
from anchor.node.recorders.load_meter import Access, range_access
from anchor.node.watch.fan_out import WatchHub
from anchor.security.permissions import prefix_range, single_key_range
from tests.support.fsm.stores import DictStore
from tests.support.scale import scaled

CLIENT = "10.0.0.1", "", "http"
EVERYTHING = Selection()


class Member:
    """A meter and its window."""

    def __init__(self) -> None:
        self.now, self.samples = 1000.0, 0
        self.window = windows.LoadWindow(lambda: self.now)
        self.meter = meters.LoadMeter(self._add, lambda: self.now, random.Random(1))

    def _add(self, sample):
        self.samples += 1
        self.window.add(sample)

    def read(self, key, size_bytes=0, after_seconds=0.02):
        self.now += after_seconds
        if weight := self.meter.sample(size_bytes):
            self.meter.record(weight, CLIENT, Access(key, False, False, size_bytes))

    def load(self, selection=EVERYTHING, seconds=60):
        watches = WatchHub(StateMachine(DictStore()))
        load = Load(selection)
        load.add_report("a", member_report(self.window, watches, selection.parameters(seconds)))
        return load

    def rows(self, table="keys", order="requests", **options):
        rows = describe_load(self.load(**options), 100, sees_state=True)[table][f"by_{order}"]
        return {row.get("key", row.get("prefix")): row[order] for row in rows}


@pytest.mark.system
def test_a_busy_process_takes_a_fixed_number_of_samples_and_estimates_without_bias():
    member, count, seconds = Member(), 300_000, 24
    for number in range(count):  # a strict pattern, which sampling every nth request would miss
        key = b"hot" if number % 4 == 0 else b"warm" if number % 32 == 1 else b"cold/%d" % number
        member.read(key, 10, seconds / count)
        if number % 100_000 == 99_999:
            member.read(b"large", 1 << 20, 0)
    assert member.samples < meters.BURST_SAMPLES + 2 * seconds * meters.SAMPLES_PER_SECOND
    assert not member.load().is_exact
    rows = member.rows()
    assert list(rows)[:2] == ["hot", "warm"]
    assert rows["hot"] == pytest.approx(count / 4, rel=0.2)
    assert rows["warm"] == pytest.approx(count / 32, rel=0.5)
    assert all(requests == 1 for key, requests in rows.items() if key.startswith("cold"))
    assert member.rows(order="bytes")["large"] == pytest.approx(3 << 20, rel=0.4)
    assert member.rows("prefixes")["cold/"] == pytest.approx(count * 23 / 32, rel=0.1)


def test_counts_are_exact_again_after_a_busy_period():
    member = Member()
    for _ in range(20_000):
        member.read(b"busy", after_seconds=0)
    member.now += 30
    gevent.sleep(2 * meters._ADJUST_SECONDS)  # The earlier timer fires first.
    count = 9 * meters.SAMPLES_PER_SECOND
    for _ in range(count):
        member.read(b"calm", after_seconds=9.5 / count)
    assert member.rows(seconds=10) == {"calm": count}
    assert member.load(seconds=10).is_exact


def test_a_large_import_is_recorded_in_part_and_keeps_its_total():
    member = Member()
    keys = [b"import/%d" % number for number in range(2000)]
    member.meter.record_many(1.0, CLIENT, keys, lambda key: Access(key, False, True, 1))
    assert member.samples < 300
    assert (member.rows("prefixes"), member.rows()) == ({"import/": 2000}, {})


def test_requests_leave_the_window_after_a_minute():
    member = Member()
    member.read(b"old")
    member.read(b"new", after_seconds=58)
    assert (member.rows(), member.rows(seconds=5)) == ({"new": 1, "old": 1}, {"new": 1})
    member.now += 8
    assert member.rows() == {"new": 1}
    assert 60 <= member.load().seconds <= 65


@pytest.mark.system
def test_memory_is_fixed_whatever_the_keys_and_clients():
    member, per_slot = Member(), scaled(400)
    tracemalloc.start()
    try:
        for number in range(15 * per_slot + 2 * windows.MAX_OPEN_ROWS):
            member.now += windows.SLOT_SECONDS / per_slot * (number < 15 * per_slot)
            key = b"%0240d/a/b/c/" % number + b"x" * 3800
            member.window.add(
                ((f"{number}", "", "http"), key, False, True, -number % 99, 1.0, True)
            )
        used_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert used_bytes < 8 << 20
    tables = [table for slot in member.window.recent(60)[0] for table in slot.tables]
    assert max(map(len, tables[:-3])) <= 2 * windows.KEPT_ROWS
    assert max(map(len, tables[-3:])) <= windows.MAX_OPEN_ROWS
    assert not member.load().is_exact


def test_a_prefix_that_only_repeats_a_longer_one_is_left_out():
    member = Member()
    for key in (b"/a/b/1", b"/a/b/2", b"/c/d/1", b"/c/2", b"/c/3", b"1/2/3/4/5/6", b"flat"):
        member.read(key)
    assert member.rows("prefixes") == {"/c/": 3, "/a/b/": 2, "/c/d/": 1, "1/2/3/4/": 1}


def test_a_quiet_readable_key_is_not_crowded_out_and_long_keys_stay_apart():
    member, long = Member(), b"l" * 300
    for key in (b"mine", long + b"1", long + b"2"):
        member.read(key)
    for slot in range(3):
        member.now += windows.SLOT_SECONDS
        for number in range(400):
            member.read(b"busy/%d/%d" % (slot, number % 200), 1, 0.01)
    assert member.rows(selection=Selection(ranges=(single_key_range(b"mine"),))) == {"mine": 1}
    assert len(member.load(Selection(b"l")).tables[windows.KEYS]) == 2
    # The start of a long key does not show whether the caller may read it.
    assert member.rows(selection=Selection(ranges=(prefix_range(long + b"1"),))) == {}
    many = tuple(single_key_range(b"busy/0/%d" % n + b"!" * 900 * (n > 0)) for n in range(99))
    assert member.rows(selection=Selection(ranges=many)) == {"busy/0/0": 2}


@pytest.mark.parametrize(
    ("key", "range_end", "prefix"),
    [
        (b"a/", b"a0", b"a/"),
        (b"a/k\0", b"a0", b"a/"),
        (b"a/b", b"a/x", b"a/"),
        (b"a\xff", b"b", b"a"),
        (b"k", b"\0", b""),
        (b"z", b"a", b""),
        (b"", b"a", b""),
        (b"\0a\x7f", b"\0a\xff", b"\0a"),
        (b"a/", b"a/x", b"a/"),
    ],
)
def test_a_range_counts_for_the_prefix_of_all_its_keys(key, range_end, prefix):
    assert range_access(key, range_end, is_write=False)[:2] == (prefix, True)
