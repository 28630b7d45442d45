"""History records, and the in-memory cache of recent changes."""

from __future__ import annotations

import pytest

from anchor.fsm import Change, MalformedStateError
from anchor.fsm.mvcc import recent_changes
from anchor.fsm.mvcc.recent_changes import RecentChanges
from anchor.fsm.mvcc.records import decode_changes, decode_history_header, encode_changes

CHANGES: list[Change] = [
    (7, b"ka", b"after", None),
    (7, b"kb", None, b""),
    (9, b"ka", b"later", b"after"),
]


def test_a_history_record_round_trips_without_the_new_values() -> None:
    record = encode_changes(5, 1000, CHANGES)
    assert decode_history_header(record) == (5, 1000, 7)
    assert decode_changes(record) == [
        (revision, key, after is None, before) for revision, key, after, before in CHANGES
    ]


def test_a_corrupt_history_record_is_rejected() -> None:
    """It may be truncated, have trailing bytes or have an unknown format."""
    record = encode_changes(5, 1000, CHANGES)
    cut = [record[:size_bytes] for size_bytes in range(len(record))]
    for damaged in (*cut, record + b"x", b"\x02" + record[1:]):
        with pytest.raises(MalformedStateError):
            decode_changes(damaged)


def entry(revision: int, size_bytes: int = 1) -> tuple[list[Change], int]:
    """Return an entry with one change, and its size."""
    return [(revision, b"k", b"v", None)], size_bytes


def test_old_changes_are_evicted_by_count_and_size() -> None:
    newest = RecentChanges(10, max_changes=3)
    newest.add([entry(11), entry(12), entry(13)])
    assert newest.since == 10
    assert [changes[0][0] for changes in newest.after(11)] == [13, 12]
    newest.delivered_revision = 10
    newest.add([entry(14)])
    assert newest.since == 10  # a watcher has not received revision 11 yet
    newest.delivered_revision = 14
    newest.add([entry(15)])
    assert newest.since == 12
    newest.delivered_revision = 0
    newest.add([entry(16, recent_changes.MAX_UNDELIVERED_BYTES)])
    assert newest.since == 15  # the newest entry is always kept
    newest.add([entry(17)])
    assert newest.since == 16
    assert list(newest.after(17)) == []


def test_few_changes_are_cached_without_watchers() -> None:
    """Changes that the store has no history of are an exception."""
    newest = RecentChanges(10)
    newest.add([entry(11, recent_changes.MAX_UNWATCHED_BYTES)], memory_only=True)
    newest.delivered_revision = 11
    newest.add([entry(12)])
    assert newest.since == 10
    newest.delivered_revision = None
    newest.add([entry(13)])
    assert newest.since == 11
