"""Queries of permanent keys skip the changes of expiring ones, and give the same answers."""

import random

import pytest

from anchor.fsm import (
    Compact,
    Lifetime,
    MalformedStateError,
    StateMachine,
    Write,
    no_history_suffix,
    records_without_history,
)
from anchor.fsm.mvcc import skip_index
from anchor.fsm.mvcc.skip_index import OPEN_SPAN_KEY, SPAN_PREFIX, decode_span
from anchor.fsm.queries import (
    ChangesQuery,
    DifferencesQuery,
    HistorySource,
    permanent,
    read_changes,
    read_differences,
)
from anchor.node.reads.history import permanent_changes
from anchor.security.permissions import prefix_range
from tests.support.fsm.histories import (
    ALL,
    CountingStore,
    History,
    random_command,
    random_ranges,
    read_all,
    run_one,
)
from tests.support.fsm.purging import purging_all_sessions
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

TTL = Lifetime(60_000)
APP = (prefix_range(b"app/"),)


def take_locks(history, count):
    for _ in range(count):
        key = b"app/lock/%06d" % history.machine.revision
        history.apply(Write(key, b"", lifetime=TTL))
        history.apply(Write(key, None))


def settings_among(locks):
    """Change a setting three times, each time followed by so many locks."""
    history = History()
    for value in (b"1", b"2", b"3"):
        history.apply(Write(b"app/db/host", value))
        take_locks(history, locks)
    return history


def spans(history):
    return [decode_span(record) for _, record in history.store.iterate(SPAN_PREFIX)]


def unindexed(history):
    return CountingStore(history.store.without_spans())


def settings_log(history, key_ranges=ALL, **options):
    return ChangesQuery(key_ranges, 1, history.machine.revision, with_expiring=False, **options)


@pytest.fixture(scope="module")
def histories():
    return settings_among(100), settings_among(500)


def assert_same_reads(histories, read, query_of, results):
    few, many = stores = [each.view() for each in histories]
    for history, store in zip(histories, stores, strict=True):
        assert len(read_all(read, store, query_of(history))) == results
    assert many.reads == few.reads < 400


@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("keys", [ALL, APP])
def test_more_locks_add_no_reads_to_the_log_of_settings(histories, keys, descending):
    options = {"with_values": True, "descending": descending}
    assert_same_reads(histories, read_changes, lambda each: settings_log(each, keys, **options), 3)


@pytest.mark.parametrize("keys", [ALL, APP])
def test_more_locks_add_no_reads_to_the_diff_of_settings(histories, keys):
    def query_of(history):
        return DifferencesQuery(keys, 2, history.machine.revision, with_expiring=False)

    assert_same_reads(histories, read_differences, query_of, 1)


def test_more_locks_add_no_reads_to_the_search_for_earlier_versions_of_a_prefix(histories):
    def query_of(history):
        keys = (prefix_range(b"app/db/"),)
        return ChangesQuery(keys, 1, history.machine.revision, 1, True, descending=True)

    assert_same_reads(histories, read_changes, query_of, 3)


@pytest.mark.parametrize("descending", [False, True])
def test_history_without_an_index_is_read_once(histories, descending):
    history = histories[1]
    store, query = unindexed(history), settings_log(history, descending=descending)
    assert read_all(read_changes, store, query) == read_all(read_changes, history.view(), query)
    assert store.reads < 1.5 * history.machine.revision


def test_a_few_locks_between_settings_write_no_index():
    assert spans(settings_among(15)) == []


def test_a_restart_continues_the_open_span():
    history = settings_among(20)
    history.machine = StateMachine(history.store)
    take_locks(history, 1)
    assert spans(history) == [(2, 42), (43, 83), (84, 126)]


def test_no_span_covers_what_a_release_without_the_index_has_written():
    history = settings_among(20)
    index = dict(history.store.iterate(SPAN_PREFIX))
    revision = history.apply(Write(b"app/db/host", b"4"))
    history.store.write({skip_index.span_key(revision - 1): None} | index)
    history.machine = StateMachine(history.store)
    for _ in range(2):
        log = read_all(read_changes, history.view(), settings_log(history))
        assert [each.revision for each in log] == [2, 43, 84, revision]
        take_locks(history, 20)


def test_spans_are_trimmed_with_their_last_record():
    history = settings_among(20)
    history.apply(Compact(83))
    assert spans(history) == [(43, 83), (84, 124)]
    history.apply(Compact(84))
    assert spans(history) == [(84, 124)]


def test_a_deletion_at_the_compaction_revision_stays_in_the_log():
    history = settings_among(20)
    revision = history.apply(Write(b"app/db/host", None))
    take_locks(history, 20)
    history.apply(Compact(revision))
    query = settings_log(history)._replace(since=revision - 1)
    assert [each.kind for each in read_all(read_changes, history.view(), query)] == ["delete"]


def test_a_backup_has_no_spans(histories):
    saved = [*records_without_history(histories[0].store)]
    assert saved == [*records_without_history(unindexed(histories[0]))]


def test_a_damaged_span_is_reported(histories):
    store = histories[0].view()
    store.write({OPEN_SPAN_KEY: b"\x01"})
    with pytest.raises(MalformedStateError, match="skip index"):
        read_all(read_changes, store, settings_log(histories[0]))


def check_queries(rng, history):
    """Compare with the filtered results of queries that do not use the index."""
    store = history.view() if rng.random() < 0.8 else unindexed(history)
    oldest, newest = HistorySource(store).oldest_since, history.machine.revision

    def read_permanent(read, query):
        query = query._replace(with_expiring=False, limit=rng.choice((2, 9, 1000)))
        return read_all(read, store, query, lambda: rng.random() < 0.1)

    since, until = sorted(
        rng.choice((end, rng.randint(oldest, newest))) for end in (oldest, newest)
    )
    query = ChangesQuery(random_ranges(rng), since, until, 1000, True, rng.random() < 0.5)
    changes = permanent_changes(read_all(read_changes, store, query), with_values=True)
    assert read_permanent(read_changes, query) == [*changes], query
    old, new = (max(each, history.machine.compacted) for each in (since, until))
    query = DifferencesQuery(query.key_ranges, old, new)
    differences = read_all(read_differences, store, query)
    expected = [each for each in differences if any(map(permanent.is_permanent, each[1:]))]
    assert read_permanent(read_differences, query) == expected, query


@pytest.mark.parametrize("search", ["scan", "chains", "both"])
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_the_index_changes_no_answer(seed, search, separates, monkeypatch):
    rng = random.Random(FIRST_SEED + seed)
    if search != "both":
        monkeypatch.setattr(HistorySource, "race", run_one(search == "chains"))
    monkeypatch.setattr(skip_index, "MIN_SPAN_REVISIONS", rng.choice((1, 3)))
    monkeypatch.setattr(permanent, "MAX_PENDING_PUTS", 2 if seed % 2 else 500)
    monkeypatch.setattr("anchor.fsm.apply.history.RECORD_CHANGES", rng.choice((1, 250)))
    history = History(separates=separates)
    history.apply(Compact())
    for step in range(80):
        history.clock_ms += rng.choice((0, 0, 700))
        commands = [random_command(rng, history.machine.revision) for _ in range(rng.randint(1, 3))]
        with purging_all_sessions() if seed % 2 else pytest.MonkeyPatch.context():
            history.apply(*commands, suffix=no_history_suffix() if step == 15 else b"")
            take_locks(history, rng.choice((0, 0, 2)))
        if rng.random() < 0.1:
            history.machine = StateMachine(history.store)
        if step % 5 == 4:
            check_queries(rng, history)
