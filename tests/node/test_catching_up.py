"""The chunk cache for unsynced watchers."""

from __future__ import annotations

from anchor.api.kv.watch_format import ChangeFormat
from anchor.fsm import KEY_PREFIX, encode_put
from anchor.node.watch.fan_out import WatchScope
from anchor.node.watch.unsynced import ChunkCache
from tests.api.fakes import FakeStore


def test_what_many_lack_is_made_once_and_kept_while_any_of_them_is_there() -> None:
    store = FakeStore()
    parts = ChunkCache(store.watches)
    place = WatchScope(KEY_PREFIX, is_prefix=True), ChangeFormat(chunked=False), 1
    store.write(encode_put(b"a", b"1"), b"a", 1)
    with parts:
        with parts:
            first = parts.after(place)
        store.write(encode_put(b"a", b"2"), b"a", 1)
        assert parts.after(place) is first
        both = parts.after(place, store.revision)
        assert both.payload.startswith(first.payload)
        assert both.payload.count(b"\n") == 2
        assert parts.after(place, first.revision) == first
    assert parts.after(place) == both
