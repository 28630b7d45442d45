"""Checks that storing large values apart from their keys changes nothing that can be observed."""

import random
from unittest.mock import patch

from anchor.fsm import (
    ChangedKeys,
    KeysAtRevision,
    LiveKeys,
    RevokedChanges,
    StateMachine,
    bodies,
    decode_value,
    load_revocations,
)
from anchor.fsm.encoding.records import HEADER_WITH_REVISIONS_BYTES, HISTORY_PREFIX, Stub
from anchor.fsm.mvcc.recent_changes import RecentChanges
from anchor.fsm.mvcc.records import decode_changes, referenced_bodies, stamp_trailer, whole_bytes
from anchor.fsm.mvcc.skip_index import SPAN_PREFIX
from anchor.fsm.queries import HistorySource
from tests.support.fsm.stores import DictStore


def separating(value_bytes=1):
    """Make a value of this size large. A smaller one is too, if its key expires."""
    return patch.object(bodies, "MIN_SEPARATED_BYTES", HEADER_WITH_REVISIONS_BYTES + value_bytes)


def misplaced_bodies(records):
    """Return the bodies that nothing refers to, and those that are missing."""
    stored, needed = set(), set()
    for key, record in records.items():
        if key.startswith(bodies.BODY_PREFIX):
            stored.add(key)
        elif key.startswith(HISTORY_PREFIX):
            needed.update(referenced_bodies(record))
        elif key.startswith(b"k") and record[0] == bodies.STUB_FORMAT:
            needed.add(bodies.body_key(key, bodies.decode_stub(record)))
    return stored - needed, needed - stored


def whole_records(store):
    """Return all records in a form that does not depend on stubs or on the skip index."""
    found = {key: each for key, each in store.iterate(b"") if not key.startswith(SPAN_PREFIX)}
    for key, record in store.iterate(HISTORY_PREFIX):
        changes = [
            each._replace(previous=bodies.with_value(each.stored_key, each.previous, store.get))
            for each in decode_changes(record)
        ]
        found[key] = changes, whole_bytes(record), stamp_trailer(record)
    return found


def check_separated_member(log, seed=0):
    """Apply a log with and without separation, and compare everything after each few entries."""
    rng = random.Random(seed)
    _, store = stores = DictStore(), DictStore()
    plain, machine = members = [StateMachine(each, rng.choice((1, 1, 3, 8))) for each in stores]
    separates_from = rng.choice((0, 0, len(log) // 3))
    with separating(rng.choice((-16, 1, 2))):
        _limit_recent(members, stores, rng)
        while (done := machine.applied_index) < len(log):
            store.separates = done >= separates_from
            entries = log[done : done + rng.choice((1, 1, 2, 5))]
            if rng.random() < 0.3:
                machine.prepare(entries[:1])
            assert machine.apply(entries) == plain.apply(entries)
            if rng.random() < 0.3:
                assert machine.purge() == plain.purge()
            assert misplaced_bodies(store.records) == (set(), set())
            assert machine._applied == plain._applied
            assert machine.work_bytes == plain.work_bytes
            if machine.revision and rng.random() < 0.4:
                _compare_reads(members, rng)
            if rng.random() < 0.1 or machine.applied_index == len(log):
                _compare_stores(members, stores, rng)


def _limit_recent(members, stores, rng):
    max_changes = rng.choice((1, 10, 1000))
    for machine, store in zip(members, stores, strict=True):
        machine.recent = RecentChanges(machine.revision, max_changes, store.get)


def _compare_reads(members, rng):
    plain, machine = members
    oldest = min(plain.compacted, plain.recent.since)
    revision = rng.choice((oldest, rng.randint(oldest, plain.revision), plain.revision - 1))
    if revision < oldest or plain.compacted > revision < plain.recent.since:
        return
    keys = [key[1:] for key, _ in plain._live.iterate(b"k")]
    reads = (
        lambda member: [member.record_as_of(key, revision) for key in keys],
        lambda member: member.get_range((b"", None), revision),
        lambda member: member.replaced_at(revision + 1),
        lambda member: _changes_after(member, revision),
        lambda member: member.recent.copy_after(revision).previous_records(revision),
    )
    # Most reads resolve the stubs in memory, and would hide a fault of the next one.
    read = rng.choice(reads)
    assert _without_stubs(read(machine)) == read(plain), revision


def _changes_after(machine, revision):
    found = []
    for _, changes in machine.changes_after(revision, (b"", None)):
        found += changes.page(b"k", b"") if isinstance(changes, RevokedChanges) else changes
    # A new value may be read before or after its key expired or was requeued.
    return [
        (at, key, after and decode_value(_without_stubs(after))[:6], before)
        for at, key, after, before in found
    ]


def _compare_stores(members, stores, rng):
    for machine in members:
        machine.flush()
    assert misplaced_bodies(stores[1].records) == (set(), set())
    assert whole_records(stores[1]) == whole_records(stores[0])
    if members[0].revision:
        revision = rng.randint(members[0].compacted, members[0].revision)
        assert _without_stubs(_listing(stores[1], revision)) == _listing(stores[0], revision)
    if rng.random() < 0.3:
        for machine, store in zip(members, stores, strict=True):
            machine.load(store)
        _limit_recent(members, stores, rng)


def _listing(store, revision):
    live = LiveKeys(store, load_revocations(store))
    listing = KeysAtRevision(live, HistorySource(live), ChangedKeys(revision, b"k"))
    list(listing.scan_changes())
    return list(listing.iterate(b"k"))


def _without_stubs(found):
    assert not isinstance(found, Stub)
    if isinstance(found, list | tuple | dict):
        for each in found.values() if isinstance(found, dict) else found:
            _without_stubs(each)
    return found
