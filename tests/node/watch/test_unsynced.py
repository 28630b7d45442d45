"""The chunk cache for unsynced watchers."""

from __future__ import annotations

import gevent
import pytest

from anchor.api.kv.watch_format import ChangeFormat
from anchor.fsm import KEY_PREFIX, encode_put
from anchor.node.watch.fan_out import WatchScope
from anchor.node.watch.unsynced import ChunkCache
from anchor.replica.errors import NoLeader, Stopping
from tests.support.api.stores import NodeStore, running_store


@pytest.fixture
def store():
    with running_store() as running:
        yield running


def test_chunk_is_encoded_once_and_cached_while_any_user_remains(store: NodeStore) -> None:
    cache = ChunkCache(store.watches)
    cursor = WatchScope(KEY_PREFIX, is_prefix=True), ChangeFormat(chunked=False), 1
    store.write(encode_put(b"a", b"1"), b"a", 1)
    with cache:
        with cache:
            first = cache.after(cursor)
        store.write(encode_put(b"a", b"2"), b"a", 1)
        assert cache.after(cursor) is first
        both = cache.after(cursor, store.state.revision)
        assert both.payload.startswith(first.payload)
        assert both.payload.count(b"\n") == 2
        assert cache.after(cursor, first.revision) == first
    assert cache.after(cursor) == both


def test_unsynced_watchers_take_turns(store):
    cache, log = ChunkCache(store.watches), []

    def catch_up(name):
        for _ in range(3):
            cache.sending_time.take_turn()
            log.append(name)

    gevent.joinall([gevent.spawn(catch_up, name) for name in "abc"], raise_error=True)
    assert "".join(log) == "abcabcabc"


def test_history_is_read_without_a_leader_but_not_once_the_node_stops(store):
    cursor = WatchScope(KEY_PREFIX, is_prefix=True), ChangeFormat(chunked=False), 1
    store.write(encode_put(b"a", b"1"), b"a", 1)
    store.watches.cancel_all(NoLeader("no leader"))
    assert ChunkCache(store.watches).after(cursor).payload
    store.watches.cancel_all(Stopping("stopping"))
    with pytest.raises(Stopping):
        ChunkCache(store.watches).after(cursor)
