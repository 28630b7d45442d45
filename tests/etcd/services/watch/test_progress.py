"""Progress requests and periodic progress notifications."""

import gevent
import pytest

from anchor.etcd.context import ServiceContext
from anchor.etcd.services import watch as under_test
from anchor.etcd.services.watch import WatchService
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
    return WatchService(ServiceContext(node, 1.0), progress_seconds=0.002)


def read_progress(client):
    response = client.read()
    assert not any((response.events, response.created, response.canceled)), response
    return response.watch_id, response.header.revision


def assert_request_is_ignored(client):
    """Requests are handled in order, so a response would precede that of the invalid watch."""
    client.request_progress()
    client.create(b"b", b"a")
    assert client.read().cancel_reason


def test_request_is_answered_after_the_events_without_a_read_index(node, service):
    with open_watch_stream(service) as client:
        assert_request_is_ignored(client)
        client.create(b"a")
        client.created()
        node.put(b"a")
        node.put(b"b")
        node.calls.clear()
        client.request_progress()
        assert client.read().events
        assert read_progress(client) == (-1, node.state.revision)
        assert not node.calls


def test_request_is_ignored_until_every_start_revision_is_reached(node, service):
    with open_watch_stream(service) as client:
        client.create(b"a")
        client.create(b"a", start_revision=node.state.revision + 2)
        assert [client.created(), client.created()] == [0, 1]
        for _ in range(2):
            assert_request_is_ignored(client)
            node.put(b"b")
        client.request_progress()
        assert read_progress(client) == (-1, node.state.revision)


def test_progress_never_precedes_the_history_that_a_watch_replays(node, service, monkeypatch):
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    revisions = [node.put(b"a") for _ in range(30)]
    with open_watch_stream(service, capacity=1) as client:
        client.create(b"a", start_revision=revisions[0], progress_notify=True)
        client.created()
        for revision in revisions:
            client.request_progress()
            assert client.read_events(1)[0][0] == revision
        assert read_progress(client)[1] == node.state.revision


def test_request_is_answered_although_the_fan_out_never_becomes_idle(node, service, monkeypatch):
    """The response is neither ahead of an event of any watch, nor behind one."""
    monkeypatch.setattr(fan_out, "SENDING_SECONDS", -1.0)  # one step per loop iteration
    keys = [b"k%d" % number for number in range(8)]

    def write_forever():
        while True:
            node.put_in_txn(*((key, b"v") for key in keys))
            gevent.sleep(1e-6)

    with open_watch_stream(service) as client, gevent.Timeout(TIMEOUT_SECONDS):
        for key in keys:
            client.create(key)
            client.created()
        newest = dict.fromkeys(range(len(keys)), node.state.revision)
        writer = gevent.spawn(write_forever)
        try:
            for _ in range(10):
                requested = node.state.revision
                client.request_progress()
                while (response := client.read()).events:
                    newest[response.watch_id] = response.events[-1].kv.mod_revision
                assert response.header.revision >= requested
                assert set(newest.values()) == {response.header.revision}
        finally:
            writer.kill()


def test_progress_continues_without_a_leader_and_with_the_next_one(node, service, monkeypatch):
    monkeypatch.setattr(under_test, "LEADERLESS_RETRY_SECONDS", 0.001)
    with open_watch_stream(service) as client:
        client.create(b"a")
        client.created()
        for _ in range(3):
            node.put(b"b")
        client.request_progress()
        assert read_progress(client) == (-1, node.state.revision)
        # The watch must resume from the reported revision, and not from its last event.
        node.compact(node.state.revision)
        node.machine.recent.reset(node.state.revision)
        node.watches.cancel_all(NoLeader("none is known"))
        client.request_progress()
        assert read_progress(client) == (-1, node.state.revision)
        node.watches.resume()
        revision = node.put(b"a")
        assert client.read_events(1)[0][0] == revision
        client.request_progress()
        assert read_progress(client) == (-1, revision)


@pytest.mark.parametrize("cause", ["no leader", "snapshot"])
def test_watches_that_are_dropped_in_steps_miss_no_event(node, service, monkeypatch, cause):
    """A watch that has not been told yet looks synced, but must not report progress."""
    monkeypatch.setattr(under_test, "LEADERLESS_RETRY_SECONDS", 0.001)
    monkeypatch.setattr(fan_out, "DROP_STEP_WATCHERS", 1)
    steps = []
    with open_watch_stream(service) as client:
        for key in (b"other", b"a"):
            client.create(key)
            client.created()
        with monkeypatch.context() as patch:
            patch.setattr(node.watches, "_call_later", lambda _seconds, step: steps.append(step))
            if cause == "no leader":
                node.watches.cancel_all(NoLeader("none is known"))
                node.watches.resume()
            else:
                patch.setattr(node.watches, "changed", lambda: None)
                node.put(b"b")
                node.machine.recent.reset(node.state.revision)
                node.watches.dispatch()
        revision = node.put(b"a")
        while not node.watches.count:  # until the first watch is synced again
            gevent.sleep(0.001)
        client.request_progress()
        client.create(b"c")
        client.created()  # and no progress notification before it
        (step,) = steps
        step()
        assert client.read_events(1)[0][0] == revision


def test_only_started_watches_that_ask_for_it_are_notified_periodically(node, service):
    with open_watch_stream(service) as client:
        client.create(b"a")
        client.create(b"a", progress_notify=True, start_revision=node.state.revision + 9)
        client.create(b"a", progress_notify=True)
        assert [client.created() for _ in range(3)] == [0, 1, 2]
        before = node.state.revision
        assert [read_progress(client) for _ in range(3)] == [(2, before)] * 3
        node.put(b"b")
        while (progress := read_progress(client)) == (2, before):
            pass
        assert progress == (2, node.state.revision)


def test_notifications_for_a_client_that_does_not_read_are_bounded(node, service, monkeypatch):
    monkeypatch.setattr(under_test, "MAX_UNSENT_RESPONSES", 2)
    with open_watch_stream(service, capacity=1) as stalled, open_watch_stream(service) as reader:
        for client in (stalled, reader):
            client.create(b"a", progress_notify=True)
            client.created()
        for _ in range(30):
            read_progress(reader)
        revision = node.put(b"b")
        assert revision in [read_progress(stalled)[1] for _ in range(6)]
