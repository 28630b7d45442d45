"""Many watches that resume together become synced while writes continue."""

import pytest

from anchor.etcd.context import ServiceContext
from anchor.etcd.services.watch import WatchService
from anchor.event_loop.yielding import yield_to_loop
from anchor.node.watch import fan_out, unsynced
from tests.etcd.services.watch.memory_node import running_memory_node
from tests.support.etcd.watch_client import TIMEOUT_SECONDS, open_watch_stream
from tests.support.waiting import run_until


@pytest.fixture
def node():
    with running_memory_node() as running:
        yield running


@pytest.fixture
def client(node):
    with open_watch_stream(WatchService(ServiceContext(node, TIMEOUT_SECONDS))) as stream:
        yield stream


def test_each_watch_needs_one_turn_even_if_every_turn_has_a_write(node, client, monkeypatch):
    starts, writes = [node.put(b"noise") for _ in range(5)] * 4, []

    def write_and_yield():
        if len(writes) < 5 * len(starts):
            writes.append(node.put(b"noise"))
        yield_to_loop()

    monkeypatch.setattr(unsynced, "yield_to_loop", write_and_yield)
    monkeypatch.setattr(fan_out, "CATCH_UP_SECONDS", TIMEOUT_SECONDS)
    for start in starts:
        client.create(b"app/", b"app0", start_revision=start)
    run_until(lambda: node.watches.count == len(starts), TIMEOUT_SECONDS)
    assert len(writes) == len(starts)
    for _ in starts:
        client.created()
    revision = node.put(b"app/a")
    assert client.read_events(len(starts)) == [(revision, b"app/a", b"v")] * len(starts)
