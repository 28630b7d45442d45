"""One client's watches neither lock out other clients nor occupy the event loop."""

from contextlib import ExitStack

import gevent
import pytest

from anchor.conventions.client_limits import LimitUse
from anchor.etcd.context import ServiceContext
from anchor.etcd.services import watch
from anchor.etcd.services.watch import WatchService
from anchor.etcd.services.watcher import Watcher
from anchor.event_loop import yielding
from anchor.event_loop.request_trace import client_address
from anchor.node.watch import fan_out
from anchor.replica.errors import NoLeader
from tests.etcd.services.watch.memory_node import running_memory_node
from tests.support.etcd.watch_client import TIMEOUT_SECONDS, open_watch_stream


@pytest.fixture
def node():
    with running_memory_node() as running:
        yield running


@pytest.fixture
def service(node):
    return WatchService(ServiceContext(node, 1.0))


class ServiceAt:
    """The service as a client at this address reaches it."""

    def __init__(self, service, address):
        self._service, self._address = service, address

    def watch(self, *arguments):
        client_address.set(self._address)
        self._service.watch(*arguments)


def create(node, client, count):
    """Create watches on different keys, and return the last response."""
    for number in range(count):
        client.create(b"%d" % number, start_revision=node.state.revision + 1)
        response = client.read()
    return response


def test_a_stream_has_a_limit_and_the_node_keeps_a_reserve(node, service, monkeypatch):
    monkeypatch.setattr(watch, "MAX_STREAM_WATCHES", 40)
    monkeypatch.setattr(watch, "MAX_WATCHES", 64)
    with ExitStack() as stack:
        first, second, other = (
            stack.enter_context(open_watch_stream(ServiceAt(service, address)))
            for address in ("10.0.0.1", "10.0.0.1", "10.0.0.2")
        )
        assert "a stream allows 40" in create(node, first, 41).cancel_reason
        assert "allows 64, and 10.0.0.1 holds 64" in create(node, second, 25).cancel_reason
        assert not create(node, other, 1).canceled
        assert service.use() == LimitUse("watches", 64, 65, "10.0.0.1", 64)
        assert service.stream_use() == LimitUse("watches_per_stream", 40, 40, "10.0.0.1", 40)
        for watch_id in (0, 1):
            first.cancel(watch_id)
            assert first.read().canceled
        assert not create(node, first, 1).canceled
    assert service.use().used == service.stream_use().used == 0


@pytest.mark.costly
def test_the_cleanup_of_a_large_stream_yields_and_survives_changes(node, service, monkeypatch):
    with open_watch_stream(service) as client:
        create(node, client, 300)
        monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)
    assert node.watches.count > 0
    node.put(b"0")
    with gevent.Timeout(TIMEOUT_SECONDS):
        while service.use().used:
            yielding.yield_to_loop()
    assert not node.watches.has_subscribers
    assert not client.has_response


def test_idle_watches_are_not_visited(node, service, monkeypatch):
    monkeypatch.setattr(fan_out, "PROGRESS_SECONDS", 0.0)
    with open_watch_stream(service) as client:
        create(node, client, 3)
        visited = []
        monkeypatch.setattr(Watcher, "deliver", lambda *call: visited.append(call) or True)
        node.watches.sweep()
        assert visited == []


def test_an_idle_watch_outlasts_a_compaction_and_a_lost_leader(node, service):
    with open_watch_stream(service) as client:
        create(node, client, 1)
        node.compact([node.put(b"other") for _ in range(3)][-1])
        node.watches.dispatch()
        node.watches.cancel_all(NoLeader("no leader"))
        node.watches.resume()
        revision = node.put(b"0")
        assert client.read_events(1) == [(revision, b"0", b"v")]


def test_watches_are_not_retried_while_there_is_no_leader(node, service, monkeypatch):
    monkeypatch.setattr(watch, "LEADERLESS_RETRY_SECONDS", 0.001)
    with open_watch_stream(service) as client:
        create(node, client, 3)
        subscribe, attempts = node.watches.subscribe, []
        with monkeypatch.context() as patch:
            patch.setattr(node.watches, "resume", lambda: None)
            patch.setattr(node.watches, "subscribe", lambda *a: attempts.append(a) or subscribe(*a))
            node.watches.cancel_all(NoLeader("no leader"))
            for _ in range(20):
                gevent.sleep(watch.LEADERLESS_RETRY_SECONDS)
            assert len(attempts) <= 3
        node.watches.resume()
        revision = node.put(b"2")
        assert client.read_events(1) == [(revision, b"2", b"v")]
