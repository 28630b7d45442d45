"""The read-ahead buffer for sequential history replay."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.mvcc import reader
from anchor.fsm.mvcc.reader import ReadAhead
from anchor.fsm.mvcc.records import encode_changes, history_key
from tests.fsm.stores import DictStore

if TYPE_CHECKING:
    from collections.abc import Iterator

    import pytest


def store_of(*entries: list[tuple[int, bytes]]) -> DictStore:
    """Return a store with these history entries, each a list of (revision, changed key)."""
    store = DictStore()
    for entry in entries:
        events = [(revision, key, b"new", b"%d" % revision) for revision, key in entry]
        store.records[history_key(entry[-1][0])] = encode_changes(0, 0, events)
    return store


def revision_after(buffer: ReadAhead, key: bytes, revision: int) -> int | None:
    """Return the revision of a key's next change, or None if it is too far ahead."""
    found = buffer.next_change(key, revision)
    return None if found is None else found.revision


def test_finds_the_next_change_in_the_same_or_a_later_entry(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Entries that the reader has passed are evicted."""
    monkeypatch.setattr(reader, "FIRST_READ_CHANGES", 1)  # an entry at a time
    store = store_of([(2, b"a"), (3, b"b"), (4, b"a")], [(5, b"b")], [(6, b"a")])
    buffer = ReadAhead(store.iterate, 1)
    assert [revision_after(buffer, b"a", revision) for revision in (1, 2, 3)] == [2, 4, 4]
    assert [revision_after(buffer, b"b", revision) for revision in (3, 4)] == [5, 5]
    assert revision_after(buffer, b"a", 4) == 6
    assert buffer.since == 4
    assert revision_after(buffer, b"b", 5) is None


def test_reads_history_that_is_appended_later() -> None:
    store = store_of([(2, b"a")])
    buffer = ReadAhead(store.iterate, 1)
    assert revision_after(buffer, b"a", 2) is None
    store.records |= store_of([(3, b"a")]).records
    assert revision_after(buffer, b"a", 2) == 3


def test_the_buffer_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A more distant change is not found until earlier entries have been evicted."""
    monkeypatch.setattr(reader, "FIRST_READ_CHANGES", 1)
    monkeypatch.setattr(reader, "MAX_BUFFER_BYTES", 1000)  # two entries
    store = store_of(*([(revision, b"%d" % revision)] for revision in range(2, 20)))
    buffer = ReadAhead(store.iterate, 1)
    assert [revision_after(buffer, b"9", 1) for _ in range(5)] == [None] * 5
    assert buffer.last < 5
    found = [revision_after(buffer, b"9", revision) for revision in range(2, 9)]
    assert found[-1] == 9


def test_each_record_is_read_only_once() -> None:
    store = store_of(*([(revision, b"%d" % (revision % 40))] for revision in range(2, 200)))
    read_keys: list[bytes] = []

    def iterate(prefix: bytes, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        for key, record in store.iterate(prefix, start):
            read_keys.append(key)
            yield key, record

    buffer = ReadAhead(iterate, 1)
    for revision in range(2, 150):
        assert revision_after(buffer, b"%d" % (revision % 40), revision) == revision + 40
    assert len(read_keys) == len(set(read_keys))
