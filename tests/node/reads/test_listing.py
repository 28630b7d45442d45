"""Listing keys from a snapshot, in pages and chunks."""

from __future__ import annotations

from contextlib import ExitStack, closing

import gevent
import pytest
from gevent.util import wrap_errors

from anchor.event_loop import yielding
from anchor.fsm import ListedKey, ListQuery, encode_delete, encode_put
from anchor.node.consistency import Consistency
from anchor.node.reads.context import PAGE_SLOTS, ReadContext
from anchor.node.reads.downloads import MAX_BACKUPS
from anchor.node.reads.listing import PAGE_BYTES, ReadPosition, page_of
from anchor.replica.errors import Overloaded, Stopping
from tests.support.api.stores import running_store
from tests.support.waiting import run_until

NOW = Consistency.STALE, 5.0


@pytest.fixture
def store():
    with running_store() as running:
        running.commit(*(encode_put(b"%d" % i, b"value") for i in range(1, 9)))
        yield running


def start_listing(store, monkeypatch):
    """Return a greenlet that has opened its snapshot, and yields after every key."""
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)
    monkeypatch.setattr(yielding, "MIN_SLICE_SECONDS", 0.0)
    reading = gevent.spawn(wrap_errors(Stopping, store.reads.keys), ListQuery(), 5, *NOW)
    while not store.records.views:
        gevent.sleep(0)
    assert not reading.ready()
    return reading


def test_page_does_not_see_concurrent_writes(store, monkeypatch) -> None:
    position = ReadPosition(store.state.applied_index, store.state.revision)
    reading = start_listing(store, monkeypatch)
    store.commit(encode_delete(b"4"), encode_put(b"41", b"value"))
    store.machine.flush()
    page = reading.get()
    assert [key.name for key in page.keys] == [b"1", b"2", b"3", b"4", b"5"]
    assert (page.next_after, page.position) == (b"5", position)
    assert store.reads.keys(ListQuery(after=b"5"), 5, *NOW).next_after is None


def test_listing_fails_at_its_next_yield_when_the_node_stops(store, monkeypatch) -> None:
    reading = start_listing(store, monkeypatch)
    store.node.stop()
    assert isinstance(reading.get(), Stopping)


def test_a_listing_waits_for_other_listings_but_not_for_ranges(store) -> None:
    with ExitStack() as others:
        while others.enter_context(closing(ReadContext())).try_scan_slot():
            pass
        assert len(store.reads.keys(ListQuery(), 9, *NOW).keys) == 8
        for _ in range(PAGE_SLOTS.limit):
            last = others.enter_context(closing(ReadContext()))
            last.take_page_slot()
        listing = gevent.spawn(store.reads.keys, ListQuery(), 9, *NOW)
        run_until(lambda: PAGE_SLOTS.waiting)
        with closing(store.reads.entries(b"", *NOW)) as export:
            assert next(export)
            last.close()
            assert len(listing.get(timeout=5).keys) == 8


def test_export_does_not_see_later_writes_and_fails_on_shutdown(store) -> None:
    streams = [store.reads.entries(b"", *NOW) for _ in range(MAX_BACKUPS)]
    with pytest.raises(Overloaded):
        store.reads.backup(*NOW)
    store.commit(encode_delete(b"2"), encode_put(b"21", b"value"))
    store.machine.flush()
    exported = [entry for chunk in streams[0] for entry in chunk]
    assert exported == [(b"%d" % i, b"value") for i in range(1, 9)]
    streams[0].close()
    store.reads.entries(b"", *NOW)
    store.node.stop()
    with pytest.raises(Stopping, match="the node is stopping"):
        next(streams[1])
    streams[1].close()


def test_large_values_end_a_page_early() -> None:
    keys = [ListedKey(b"%d" % i, 1, 1, PAGE_BYTES // 2, 1, 1) for i in range(9)]
    page = page_of(iter(keys), 9, ReadPosition(1), lambda: None)
    assert (len(page.keys), page.next_after) == (3, b"2")
