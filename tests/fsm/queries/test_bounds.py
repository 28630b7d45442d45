"""The work and the size of a page are bounded, and damaged records are reported."""

from itertools import batched, pairwise

import pytest

from anchor.fsm import (
    CloseSession,
    Compact,
    DeleteRange,
    Lifetime,
    MalformedStateError,
    OpenSession,
    Put,
    Transaction,
    Write,
    session_id,
)
from anchor.fsm.mvcc.records import history_key
from anchor.fsm.mvcc.revocations import purged_key
from anchor.fsm.queries import (
    ChangesQuery,
    DifferencesQuery,
    HistorySource,
    WindowCache,
    read_changes,
    read_differences,
    window,
)
from anchor.fsm.queries.selection import Selection
from anchor.security.permissions import prefix_range, single_key_range
from tests.support.fsm.histories import ALL, START_SECONDS, History, pages, read_all
from tests.support.fsm.purging import purging_all_sessions

ROUNDS = 2000


@pytest.fixture(scope="module")
def busy():
    """``hot`` changes in every fourth entry, ``app/`` in five, and other keys in all the rest."""
    history = History()
    for key, value in ((b"app/a", b"1"), (b"app/gone", b"1"), (b"app/gone", None)):
        history.apply(Write(key, value))
    for number in range(ROUNDS):
        history.apply(Write(b"other/%04d" % number if number % 4 else b"hot", b"%d" % number))
    history.apply(Write(b"other/0001", None))
    history.apply(Write(b"app/a", b"2"))
    history.apply(Write(b"app/b", b"1"))
    return history


@pytest.mark.parametrize("descending", [False, True])
def test_the_log_of_a_small_prefix_skips_the_other_changes(busy, descending):
    store = busy.view()
    query = ChangesQuery((prefix_range(b"app/"),), 1, busy.machine.revision, 1000, True, descending)
    keys = [each.key for each in read_all(read_changes, store, query)]
    assert sorted(keys) == [b"app/a", b"app/a", b"app/b", b"app/gone", b"app/gone"]
    assert store.reads < ROUNDS / 4


def test_the_diff_of_a_small_prefix_skips_the_other_changes(busy):
    store = busy.view()
    query = DifferencesQuery((prefix_range(b"app/"),), 3, busy.machine.revision)
    keys = [each.key for each in read_all(read_differences, store, query)]
    assert keys == [b"app/a", b"app/b", b"app/gone"]
    assert store.reads < ROUNDS / 2


@pytest.mark.parametrize("values", [[b"1"], [b"1", b"2"], [b"1", None]], ids=str)
def test_the_diff_of_a_bulk_change_looks_up_each_key_once(values, monkeypatch):
    history, keys = History(), [b"app/%04d" % number for number in range(ROUNDS)]
    for value in values:
        before = history.machine.revision
        for batch in batched(keys, 100, strict=True):
            writes = (DeleteRange(key) if value is None else Put(key, value) for key in batch)
            history.apply(Transaction((), tuple(writes), ()))
    looked_up, get = [], HistorySource.get
    monkeypatch.setattr(HistorySource, "get", lambda *call: looked_up.append(call[1]) or get(*call))
    query = DifferencesQuery((prefix_range(b"app/"),), before, history.machine.revision)
    assert [each.key for each in read_all(read_differences, history.view(), query)] == keys
    assert len(looked_up) == len(keys)


def test_a_short_range_skips_the_other_keys(busy):
    store = busy.view()
    assert len(read_all(read_changes, store, ChangesQuery(ALL, 100, 103, with_values=True))) == 3
    assert len(read_all(read_differences, store, DifferencesQuery(ALL, 101, 103))) == 2
    assert store.reads < ROUNDS / 2


@pytest.mark.system
@pytest.mark.parametrize("descending", [False, True])
def test_paging_through_a_hot_key_takes_linear_work(busy, descending):
    store, changes = busy.view(), ROUNDS // 4
    hot = (single_key_range(b"hot"),)
    query = ChangesQuery(hot, 1, busy.machine.revision, 5, with_values=True, descending=descending)
    assert len(read_all(read_changes, store, query)) == changes
    assert store.reads < 50 * changes  # Following the chain for each page would take over 100.


@pytest.mark.parametrize("is_lease", [False, True])
def test_a_large_revision_takes_linear_work_in_short_steps(is_lease):
    history, count = History(), 1100
    history.apply(OpenSession(9000, 1, 10, 1))
    lifetime = Lifetime(session=session_id(1))
    history.apply(*[Write(b"%04d" % number, b"v", lifetime=lifetime) for number in range(count)])
    end = history.apply(
        CloseSession(1) if is_lease else Transaction(success=(DeleteRange(b"0", b"9"),))
    )
    assert bool(history.machine.revocations) == is_lease
    store, reads_at_pauses = history.view(), []

    def pause():
        reads_at_pauses.append(store.reads)
        return False

    for read, query in (
        (read_changes, ChangesQuery(ALL, end - 1, end, 100, descending=is_lease)),
        (read_differences, DifferencesQuery(ALL, end - 1, end, 100)),
    ):
        began = store.reads
        assert len({each.key for each in read_all(read, store, query, pause)}) == count
        assert store.reads - began < 40 * count
    assert max(after - before for before, after in pairwise(reads_at_pauses)) < 600


def test_a_scan_finds_a_rare_prefix_among_keys_that_contain_it():
    history = History()
    keys = [b"other/%d" % number for number in range(50)]
    keys[3:40:12] = [b"a/1", b"xka/", b"a/ka/", b"k"]
    keys[40] = b"a/2"
    end = history.apply(*[Write(key, b"") for key in keys])
    record = HistorySource(history.view()).record_of(end)
    steps = Selection([prefix_range(b"a/")]).changes_in(record, 1, end)
    assert [*steps] == [[(5, b"ka/1"), (29, b"ka/ka/"), (42, b"ka/2")]]


def test_pages_of_large_values_end_early():
    history = History()
    for value in (b"1", b"2"):
        end = history.apply(*[Write(b"%d" % key, value * (300 << 10)) for key in range(6)])
    changes = pages(read_changes, history.view(), ChangesQuery(ALL, 1, end, with_values=True))
    assert [len(page.items) for page in changes] == [4, 3, 2, 2, 1]
    differences = pages(read_differences, history.view(), DifferencesQuery(ALL, 7, end))
    assert [len(page.items) for page in differences] == [2, 2, 2]


def test_an_overdue_page_ends_before_it_is_full(busy):
    query = ChangesQuery((prefix_range(b"other/"),), 1, 500)
    hurried = [*pages(read_changes, busy.view(), query, lambda: True)]
    assert len(hurried) > 2
    assert [each for page in hurried for each in page.items] == read_all(
        read_changes, busy.view(), query
    )


def test_unused_windows_are_freed():
    cache, bounds = WindowCache(), ((1, b""), (2, b""))
    cache.add("query", window.Window(*bounds, 1, 0, descending=False))
    for _ in range(2):
        assert cache.take("query", *bounds, 1) is not None
        cache.discard_unused()
    cache.discard_unused()
    assert cache.take("query", *bounds, 1) is None


def test_the_oldest_revision_has_its_changes_and_time_while_its_record_is_stored():
    history = History()
    for value in (b"2", b"3", b"4"):
        history.apply(Write(b"a", value))
    source = HistorySource(history.view())
    assert (source.is_complete, source.oldest_since, source.time_of(1)) == (True, 1, None)
    history.apply(Compact(3))
    source = HistorySource(history.view())
    assert (source.is_complete, source.oldest_since) == (False, 2)
    assert source.time_of(3) == START_SECONDS * 1000
    del history.store.records[history_key(3)]
    source = HistorySource(history.view())
    assert (source.is_complete, source.oldest_since, source.time_of(3)) == (False, 3, None)


def test_missing_changes_are_reported():
    history = History()
    history.apply(
        OpenSession(9000, 1, 10, 1), Write(b"a", b"", lifetime=Lifetime(session=session_id(1)))
    )
    with purging_all_sessions():
        end = history.apply(CloseSession(1))
    source = HistorySource(history.view())
    assert source.get(purged_key(end, b"ka")) is not None
    for revision in (end - 1, end, end + 1):
        with pytest.raises(MalformedStateError, match=f"revision {revision} is missing"):
            source.change(b"kbb", revision)
