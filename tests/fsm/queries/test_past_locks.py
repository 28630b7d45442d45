"""A diff or a listing reads past locks in one pass, and keeps none of them in memory."""

from collections import deque

import pytest

from anchor.fsm import (
    ChangedKeys,
    CloseSession,
    KeysAtRevision,
    Lifetime,
    LiveKeys,
    OpenSession,
    Write,
    load_revocations,
    session_id,
)
from anchor.fsm.mvcc.records import encode_no_changes, single_change
from anchor.fsm.queries import (
    DifferencesQuery,
    HistorySource,
    WindowCache,
    read_differences,
    window,
)
from tests.support.fsm.histories import ALL, History, pages, read_all, run_one
from tests.support.fsm.purging import purging_all_sessions

LOCKS = 2000
MIDDLE = 4 + LOCKS  # a revision at which a lock is held


def lock_key(number):
    return b"locks/%04d" % (number * 7919 % LOCKS)


@pytest.fixture(scope="module")
def locked():
    history = History()
    history.apply(Write(b"setting", b"old"))
    history.apply(Write(b"setting", b"new"))
    for number in range(LOCKS):
        history.apply(Write(lock_key(number), b"", lifetime=Lifetime(1000)))
        history.apply(Write(lock_key(number), None))
    return history


def diff_in_short_pages(store, query, cache_of_node):
    """Return the keys of each page, whose time is up after 200 reads."""
    found = []
    while not found or query.position:
        deadline = store.reads + 200
        source = HistorySource(store, lambda at=deadline: store.reads > at, cache_of_node())
        items, resume = read_differences(source, query)
        assert resume != query.position
        assert store.reads < deadline + 800
        found.append([each.key for each in items])
        query = query._replace(position=resume)
    return found


@pytest.mark.parametrize(
    ("old", "new", "keys"),
    [
        (2, 3 + 2 * LOCKS, [b"setting"]),
        (MIDDLE, 3 + 2 * LOCKS, [lock_key(LOCKS // 2)]),
        (2, MIDDLE, [lock_key(LOCKS // 2), b"setting"]),
    ],
)
def test_the_pages_of_a_diff_share_one_pass(locked, old, new, keys, monkeypatch):
    monkeypatch.setattr("anchor.fsm.queries.source.MAX_BATCH_RECORDS", 16)  # as short as the pages
    store, cache = locked.view(), WindowCache()
    found = diff_in_short_pages(store, DifferencesQuery(ALL, old, new), lambda: cache)
    assert [key for page in found for key in page] == keys
    assert len(found) > 3
    assert store.reads < 1.5 * (new - old)


@pytest.mark.costly
def test_a_diff_ends_even_if_another_node_serves_each_page(locked):
    found = diff_in_short_pages(locked.view(), DifferencesQuery(ALL, 2, 3 + 2 * LOCKS), WindowCache)
    assert [key for page in found for key in page] == [b"setting"]


def test_an_overdue_page_does_not_follow_a_long_chain_to_its_end():
    history = History()
    for number in range(300):
        history.apply(Write(b"b" if number < 200 else b"a", b"%d" % number))
    found = pages(read_differences, history.view(), DifferencesQuery(ALL, 2, 200), lambda: True)
    assert [[each.key for each in page.items] for page in found][:2] == [[], [b"b"]]


def test_a_diff_has_the_new_keys_that_exceed_the_memory_of_its_scan(monkeypatch):
    monkeypatch.setattr(window, "WINDOW_BYTES", 500)
    monkeypatch.setattr(HistorySource, "race", run_one(0))
    history, keys = History(), [b"%02d" % number for number in range(30)]
    history.apply(*[Write(key, b"") for key in reversed(keys)])
    end = history.apply(*[Write(key, None) for key in keys[::2]])
    found = read_all(read_differences, history.view(), DifferencesQuery(ALL, 1, end, 3))
    assert [each.key for each in found] == keys[1::2]


def test_only_the_latest_unfinished_scans_are_kept():
    cache, low = WindowCache(), (0, b"b")
    scan = window.DiffScan(window.Window(low, (1, b""), 1, 0, descending=False), 1)
    for query in range(window.MAX_CACHED_WINDOWS + 1):
        cache.suspend(query, scan)
    assert [cache.resume(query, low) for query in (0, 1, 1)] == [None, scan, None]
    assert cache.resume(2, (0, b"a")) is None
    cache.discard_unused()
    assert cache.resume(3, low) is None


@pytest.mark.parametrize(("revision", "held"), [(2, []), (MIDDLE, [lock_key(LOCKS // 2)])])
def test_a_listing_reads_each_change_once(locked, revision, held):
    store, changed = locked.view(), ChangedKeys(revision, b"k")
    view = KeysAtRevision(store, HistorySource(locked.view()), changed)
    assert max(changed.size_bytes for _ in view.scan_changes()) < 500
    assert [key[1:] for key, _ in view.iterate(b"k")] == [*held, b"setting"]
    assert store.reads < 1.02 * (locked.machine.revision - revision)


def test_a_listing_omits_a_new_key_whose_deletion_only_another_reader_has_seen():
    history = History()
    changed = ChangedKeys(history.apply(Write(b"setting", b"")), b"k")
    history.apply(Write(b"lock", b""))
    view = KeysAtRevision(history.view(), HistorySource(history.view()), changed)
    deque(view.scan_changes())
    history.apply(Write(b"lock", None))
    assert history.machine.read_changes(changed)
    assert [key for key, _ in view.iterate(b"k")] == [b"ksetting"]


def test_a_listing_has_only_the_old_keys_of_a_large_session_whose_names_were_reused():
    history, lifetime = History(), Lifetime(session=session_id(1))
    revision = history.apply(OpenSession(9000, 1, 10, 1), Write(b"old", b"", lifetime=lifetime))
    history.apply(Write(b"new", b"", lifetime=lifetime))
    with purging_all_sessions():
        history.apply(CloseSession(1))
    for value in (b"", None):
        history.apply(Write(b"old", value), Write(b"new", value))
    store = LiveKeys(history.store, load_revocations(history.store))
    view = KeysAtRevision(store, HistorySource(store), ChangedKeys(revision, b"k"))
    deque(view.scan_changes())
    assert [key for key, _ in view.iterate(b"k")] == [b"kold"]


def test_an_empty_record_has_no_single_change():
    assert single_change(encode_no_changes(0, 0, 5)) is None
