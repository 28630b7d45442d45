"""A listing at a distant revision follows the chains of its keys if they are short."""

from collections import deque
from random import Random

import pytest

from anchor.fsm import (
    ChangedKeys,
    DeleteRange,
    KeysAtRevision,
    Lifetime,
    LiveKeys,
    Transaction,
    Write,
    load_revocations,
)
from anchor.fsm.mvcc.changed_keys import STEP_CHANGES
from anchor.fsm.queries import HistorySource, old_listing
from anchor.fsm.queries.old_listing import follow_chains
from tests.support.fsm.histories import KEYS, History, random_command
from tests.support.fsm.purging import purging_all_sessions
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


def live(store):
    return LiveKeys(store, load_revocations(store))


def listed(store, changed):
    view = KeysAtRevision(live(store), HistorySource(live(store)), changed)
    deque(view.scan_changes())
    return list(view.iterate(changed.prefix))


def test_a_listing_of_settings_reads_no_locks():
    history = History()
    old = history.apply(Write(b"app/a", b"old"))
    expected = list(history.store.iterate(b"k"))
    history.apply(Write(b"app/a", b"new"), Write(b"app/b", b""))
    for number in range(old_listing.MIN_REVISIONS):
        end = history.apply(Write(b"locks/%d" % number, b"", lifetime=Lifetime(1000)))
    for since, prefix, read_to, max_reads in (
        (old, b"kapp/", end, 30),
        (old, b"k", old, 300),
        (end - 1, b"kapp/", end - 1, 5),
    ):
        store, changed = history.view(), ChangedKeys(since, prefix)
        follow_chains(store, changed, bool)
        assert changed.read_to == read_to
        assert store.reads < max_reads
        assert (listed(history.store, changed) == expected) == (since == old)


def test_changes_that_another_reader_has_added_count_once():
    changed = ChangedKeys(1, b"k")
    changed.advance_to(5, [(2, b"ka", 1)])
    changed.add_pending()
    changed.advance_to(4, [(2, b"ka", 1)])
    assert (changed.read_to, changed.net_deletions(b"k", b"l")) == (5, 1)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(20)))
def test_the_chains_give_the_keys_that_each_revision_had(seed, monkeypatch):
    monkeypatch.setattr(old_listing, "MIN_REVISIONS", 0)
    monkeypatch.setattr(old_listing, "REVISION_COST", old_listing.MAX_COST)
    rng, history, states = Random(seed), History(), {}
    with purging_all_sessions():
        for _ in range(80):
            history.clock_ms += rng.randrange(300)
            end = history.apply(random_command(rng, history.machine.revision))
            states[end] = list(live(history.store).iterate(b"k"))
    for revision in states.keys() - range(history.machine.compacted):
        changed = ChangedKeys(revision, b"k" + rng.choice((b"", b"a", rng.choice(KEYS))))
        for _ in range(2):
            follow_chains(live(history.view()), changed, bool)
        assert changed.read_to == end
        found = listed(history.store, changed)
        assert found == listed(history.store, ChangedKeys(revision, changed.prefix))
        old, new = (
            [key for key, _ in states[at] if key.startswith(changed.prefix)]
            for at in (revision, end)
        )
        assert [key for key, _ in found] == old
        assert changed.net_deletions(b"k", b"l") == len(old) - len(new)


def test_a_large_revision_is_read_in_steps_that_an_older_view_does_not_see():
    history = History()
    revision = history.apply(Write(b"old", b""))
    history.apply(*[Write(b"new/%d" % number, b"") for number in range(1000)])
    older, changed = history.view(), ChangedKeys(revision, b"k")
    expected = listed(older, changed)
    history.apply(Transaction((), (DeleteRange(b"new/", b"new0"),)))
    assert not changed.advance(history.store)
    assert len(changed.first_changes) == 1000 - STEP_CHANGES
    changed.advance_to(history.machine.revision, [])  # must not replace the rest
    assert listed(older, changed) == listed(history.store, changed) == expected
    assert (changed.first_changes, changed.size_bytes) == ({}, 0)
