"""Queries of random histories agree with the changes that a watch saw as they were made."""

import random
from contextlib import nullcontext

import pytest

from anchor.fsm import (
    Compact,
    RevokedChanges,
    Write,
    decode_value,
    has_expired,
    no_history_suffix,
)
from anchor.fsm.queries import (
    ChangesQuery,
    DifferencesQuery,
    HistorySource,
    read_changes,
    read_differences,
    source,
    window,
)
from anchor.security.permissions import contains_key
from tests.support.fsm.histories import (
    KEYS,
    History,
    random_command,
    random_ranges,
    read_all,
    run_one,
)
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.separation import misplaced_bodies
from tests.support.fsm.stores import stamp_of
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

pytestmark = pytest.mark.system


def entry_of(stored):
    """Decode a record, without what changes when its key expires or its TTL is requeued."""
    if stored is None:
        return None
    entry = decode_value(stored)
    return entry._replace(expiry=entry.expiry and (entry.expiry.ttl_ms, entry.expiry.session))


class Model:
    """Every change with its stamp, read when it is the newest."""

    def __init__(self):
        self.changes, self._revision = [], 1

    def observe(self, history):
        machine = history.machine
        for _, group in machine.changes_after(self._revision, (b"", None)):
            changes = group
            if isinstance(group, RevokedChanges):
                changes = [
                    (group.revision, key, None, group.previous(key))
                    for key in group.keys(b"k", b"")
                ]
            for revision, key, after, before in changes:
                kind = "put" if after else "expire" if has_expired(before) else "delete"
                stamp = stamp_of(history.store, revision)
                self.changes.append(
                    (revision, key[1:], kind, stamp, entry_of(after), entry_of(before))
                )
        self._revision = machine.revision

    def forget(self, history):
        """Take the current state as that of an entry whose changes were not recorded."""
        revision = self._revision = history.machine.revision
        records = zip(KEYS, history.machine.get_records(KEYS), strict=True)
        self.changes = [(revision, key, "", None, entry_of(each), None) for key, each in records]

    def log(self, query):
        found = [
            each if query.with_values else (*each[:4], None, None)
            for each in self.changes
            if query.since < each[0] <= query.until and contains_key(query.key_ranges, each[1])
        ]
        return sorted(found, key=lambda each: each[:2], reverse=query.descending)

    def diff(self, query):
        old, new = (
            {each[1]: each[4] for each in self.changes if each[0] <= revision}
            for revision in (query.old, query.new)
        )
        sides = [(key, old.get(key), new.get(key)) for key in sorted(KEYS)]
        return [
            (key, before, after)
            for key, before, after in sides
            if contains_key(query.key_ranges, key)
            and (before and (before.value, before.expiry))
            != (after and (after.value, after.expiry))
        ]


def check_queries(rng, history, model):
    store = history.view()
    oldest, newest = HistorySource(store).oldest_since, history.machine.revision
    assert oldest in {history.machine.compacted, history.machine.compacted - 1}

    def pause():
        return rng.random() < 0.05

    since, until = sorted(rng.choice((oldest, newest, rng.randint(oldest, newest))) for _ in "ab")
    options = rng.choice((1, 3, 1000)), rng.random() < 0.7, rng.random() < 0.5
    query = ChangesQuery(random_ranges(rng), since, until, *options)
    found = read_all(read_changes, store, query, pause)
    assert [(*each[:4], *map(entry_of, each[4:])) for each in found] == model.log(query), query
    old, new = (max(each, history.machine.compacted) for each in (since, until))
    query = DifferencesQuery(query.key_ranges, old, new, query.limit)
    found = read_all(read_differences, store, query, pause)
    assert [(each.key, *map(entry_of, each[1:])) for each in found] == model.diff(query), query


def shrink_limits(rng, monkeypatch, *, splits_records):
    """Let a history of 70 entries reach the limits that only a large one would reach otherwise."""
    # The two searches take turns after each step, or after a few.
    monkeypatch.setattr(source, "TURN_COST", rng.choice((1, 30)))
    # Records and changes that a search has read are evicted, and must be read again.
    monkeypatch.setattr(source, "MAX_CACHED_RECORDS", 2)
    monkeypatch.setattr(source, "MAX_KEPT_CHANGES_BYTES", 2000)
    # An entry takes several records, and decoding a record takes several steps.
    monkeypatch.setattr("anchor.fsm.apply.history.RECORD_CHANGES", 1 if splits_records else 250)
    monkeypatch.setattr(source, "STEP_CHANGES", 3 if splits_records else 12)
    # A result needs several searches, and a page may end at its size instead of its limit.
    monkeypatch.setattr(window, "WINDOW_BYTES", rng.choice((500, 5000)))
    monkeypatch.setattr(window, "PAGE_BYTES", rng.choice((200, 1 << 20)))


@pytest.mark.parametrize("search", ["scan", "chains", "both"])
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_queries_agree_with_the_model(seed, search, separates, monkeypatch):
    """A query races a scan of the history against the keys' chains of changes.

    The faster search would hide a fault of the other one, so each also runs alone.
    """
    rng = random.Random(FIRST_SEED + seed)
    has_large_changes, fills_disk = seed % 2 == 1, seed % 3 == 0
    if search != "both":
        monkeypatch.setattr(HistorySource, "race", run_one(search == "chains"))
    shrink_limits(rng, monkeypatch, splits_records=has_large_changes)
    history, model = History(separates=separates), Model()
    history.has_times = False
    history.apply(Compact())
    for step in range(70):
        history.has_times = step > 10  # The oldest records have no trailer.
        history.clock_ms += rng.choice((0, 0, 700))
        commands = [random_command(rng, history.machine.revision) for _ in range(rng.randint(1, 4))]
        authors = [rng.choice(("ann", "bob")) for _ in commands]
        with purging_all_sessions() if has_large_changes else nullcontext():
            before = history.machine.revision
            if step == 60 and fills_disk:
                if history.apply(Write(b"a", b"full"), suffix=no_history_suffix()) > before:
                    model.forget(history)
            else:
                history.apply(*commands, authors=authors)
                model.observe(history)
            if rng.random() < 0.3:
                history.machine.purge()
                history.machine.flush()
        if step % 2:
            check_queries(rng, history, model)
    assert misplaced_bodies(history.store.records) == (set(), set())
