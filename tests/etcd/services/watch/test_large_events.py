"""Large watch events: one shared copy, bounded memory, and short steps on the event loop."""

from __future__ import annotations

import json
import struct
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

import gevent
import pytest

from anchor.api.kv.watch_format import ChangeFormat
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.gateway.encoding import encode_stream_response
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.services import watch_events
from anchor.etcd.services.watch import WatchService
from anchor.etcd.services.watch_events import EventFormat
from anchor.fsm import KEY_PREFIX
from anchor.fsm.mvcc import recent_changes
from anchor.node.watch import fan_out, unsynced
from anchor.node.watch.fan_out import WatchFormat, WatchScope
from anchor.replica.errors import NodeError
from tests.etcd.services.watch.memory_node import MemoryNode, running_memory_node
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.grpc.raw_client import DATA, END_HEADERS, HEADERS, WATCH, RawClient, frame
from tests.support.etcd.servers import Stubs
from tests.support.etcd.watch_client import events_of, open_watch_stream
from tests.support.waiting import run_until

MIB = 1 << 20
EVERYTHING = WatchScope(KEY_PREFIX, is_prefix=True)


@pytest.fixture
def node():
    with running_memory_node() as running:
        yield running


class _Address(NamedTuple):
    port: int


@pytest.mark.system
def test_watchers_that_stop_reading_share_one_copy_of_an_event(tmp_path: Path) -> None:
    """A hundred use gRPC and a hundred JSON. Afterwards a JSON client still gets every event."""
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")).SerializeToString()
    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        (node,) = cluster.nodes
        writer = stack.enter_context(Stubs(f"127.0.0.1:{node.http_port}"))
        responses = []
        for _ in range(100):
            raw = stack.enter_context(RawClient(_Address(node.http_port)))
            raw.send(frame(HEADERS, END_HEADERS, 1, raw.block(WATCH)))
            raw.send(frame(DATA, 0, 1, struct.pack(">BL", 0, len(request)) + request))
            assert any(kind == DATA for kind, *_ in raw.frames())
            connection = stack.enter_context(closing(node.connection(60)))
            connection.request("POST", "/v3/watch", b'{"create_request":{"key":"aw=="}}')
            responses.append(stack.enter_context(connection.getresponse()))
            assert json.loads(responses[-1].readline())["result"]["created"]
        before = node.memory_bytes()
        for _ in range(6):
            writer.call(pb.PutRequest(key=b"k", value=bytes(999_999)))
        for version in range(1, 7):
            (event,) = json.loads(responses[0].readline())["result"]["events"]
            assert (event["kv"]["version"], event["kv"]["value"]) == (str(version), "A" * 1_333_332)
        assert node.memory_bytes() - before < 120 * MIB


@pytest.mark.parametrize("fragment", [False, True])
def test_json_events_equal_the_json_of_the_protobuf_events(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch, *, fragment: bool
) -> None:
    """Both are encoded in pieces, and again for each chunk if the cache drops them."""
    monkeypatch.setattr(watch_events, "FRAGMENT_BYTES", 150_000)
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", 1)
    service = WatchService(ServiceContext(node, 1.0))
    create = pb.WatchCreateRequest(
        key=b"a", range_end=b"b", prev_kv=True, watch_id=7, fragment=fragment
    )
    lines: list[bytes] = []

    def send(response: pb.WatchResponse | bytes | ChunkedMessage) -> None:
        if isinstance(response, ChunkedMessage):
            lines.append(b"".join(response.chunks))
            assert len(lines[-1]) == response.length
        else:
            lines.append(
                response if isinstance(response, bytes) else encode_stream_response(response)
            )

    requests = iter([pb.WatchRequest(create_request=create)])
    json_watch = gevent.spawn(service.watch, requests, send, as_json=True)
    with open_watch_stream(service) as client, gevent.Timeout(60):
        client.send_request(pb.WatchRequest(create_request=create))
        responses = [client.read()]
        for size in (10, 100_000):
            node.put_in_txn(*((b"a%d" % each, bytes([each]) * size) for each in range(3)))
            responses += [client.read() for _ in range(3 if fragment and size > 10 else 1)]
            run_until(lambda expected=responses: len(lines) >= len(expected))
    json_watch.kill()
    assert lines == [encode_stream_response(each) for each in responses]


def test_queued_events_that_are_compacted_cancel_only_their_watch(node: MemoryNode) -> None:
    """No later event of that watch is sent, because the client would miss the compacted ones."""
    service = WatchService(ServiceContext(node, 1.0))
    with open_watch_stream(service, capacity=1) as client:
        for key in (b"a", b"b"):
            client.create(key)
            client.created()
        for key, size in ((b"b", 1), (b"b", 1), (b"a", 100_000), (b"c", 1), (b"c", 1)):
            node.put(key, bytes(size))
            gevent.sleep(0.001)
        service.history._cache.clear()
        node.compact(node.state.revision)
        node.machine.recent.reset(node.state.revision)
        assert [client.read().watch_id for _ in range(2)] == [1, 1]
        cancelled = client.read()
        assert (cancelled.watch_id, cancelled.compact_revision) == (0, node.state.revision)
        revision = node.put(b"b")
        assert events_of(client.read()) == [(revision, b"b", b"v")]


def test_a_compaction_of_revisions_that_were_sent_does_not_cancel_the_watch(
    node: MemoryNode, monkeypatch
) -> None:
    monkeypatch.setattr("anchor.etcd.services.watch.MAX_UNSENT_BYTES", 1)
    monkeypatch.setattr("anchor.etcd.services.watch_events.RESPONSE_BYTES", 1)
    service = WatchService(ServiceContext(node, 1.0))
    with open_watch_stream(service, capacity=1) as client:
        client.create(b"a")
        client.created()
        revisions = [node.put(b"a") for _ in range(5)]  # one payload, with a batch for each
        assert client.read_events(1)[0][0] == revisions[0]
        service.history._cache.clear()
        node.compact(revisions[1])
        node.machine.recent.reset(node.state.revision)
        assert [each[0] for each in client.read_events(4)] == revisions[1:]


def test_a_compaction_in_the_middle_of_a_response_ends_the_stream(node: MemoryNode) -> None:
    """UNAVAILABLE makes the client resume, and then it learns the compacted revision."""
    service = WatchService(ServiceContext(node, 1.0))

    def send(response: pb.WatchResponse | bytes | ChunkedMessage) -> None:
        if not isinstance(response, ChunkedMessage):
            node.put(b"a", bytes(100_000))
            return
        next(response.chunks)
        node.put(b"b")
        node.compact(node.put(b"b"))
        node.machine.recent.reset(node.state.revision)
        service.history._cache.clear()
        next(response.chunks)

    requests = iter([pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a"))])
    with pytest.raises(EtcdError) as caught, gevent.Timeout(60):
        service.watch(requests, send)
    assert caught.value.code == Code.UNAVAILABLE


class Recorder:
    """A subscriber that records the revisions delivered to it."""

    def __init__(self) -> None:
        self.revisions: list[int] = []
        self.behind_at = 0

    def deliver(self, payload: bytes, revision: int) -> bool:
        self.revisions.append(revision)
        return bool(payload)

    def fall_behind(self, revision: int) -> None:
        self.behind_at = revision

    def cancel(self, error: NodeError) -> None:
        assert error.code == "stopping"


@pytest.fixture
def one_step_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make delivery pause after every step."""
    monkeypatch.setattr(fan_out, "SENDING_SECONDS", -1.0)


@pytest.mark.usefixtures("one_step_at_a_time")
@pytest.mark.parametrize("form", [EventFormat(prev_kv=True), ChangeFormat(previous=True)])
def test_timers_run_while_a_large_transaction_is_encoded(
    node: MemoryNode, form: WatchFormat
) -> None:
    """The event loop polls between the steps, for the etcd and the native format."""
    subscriber = Recorder()
    assert node.watches.subscribe(subscriber, EVERYTHING, form, node.state.revision)
    node.put_in_txn(*((b"%d" % each, bytes(70_000)) for each in range(20)))
    polls = 0
    while not subscriber.revisions:
        gevent.sleep(1e-6)
        polls += 1
    assert polls > 3


@pytest.mark.usefixtures("one_step_at_a_time")
def test_further_dispatches_do_not_lengthen_an_iteration(node):
    subscribers = [Recorder() for _ in range(50)]
    for subscriber in subscribers:
        node.watches.subscribe(subscriber, EVERYTHING, EventFormat(), node.state.revision)
    for _ in range(10):
        node.put(b"k")
        node.watches.sweep()
    assert sum(bool(each.revisions) for each in subscribers) <= 1
    run_until(lambda: subscribers[-1].revisions[-1:] == [node.state.revision])


@pytest.mark.usefixtures("one_step_at_a_time")
def test_changes_are_merged_while_a_delivery_is_under_way(node: MemoryNode) -> None:
    """A subscriber that joins meanwhile gets only the changes after its own revision."""
    subscribers, late = [Recorder() for _ in range(50)], Recorder()
    start = node.state.revision
    for subscriber in subscribers:
        node.watches.subscribe(subscriber, EVERYTHING, EventFormat(), start)
    for number in range(10):
        if number == 5:
            assert node.watches.subscribe(late, EVERYTHING, EventFormat(), node.state.revision)
        node.put(b"k")
        node.watches.dispatch()
    run_until(lambda: node.watches.delivered_revision >= node.watches.revision)
    assert all(each.revisions == [start + 1, start + 5, start + 10] for each in subscribers)
    assert late.revisions == [start + 10]


@pytest.mark.usefixtures("one_step_at_a_time")
def test_a_backlog_of_deliveries_is_bounded(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each subscriber then continues from the history, exactly where it is."""
    monkeypatch.setattr(recent_changes, "MAX_BYTES", 50_000)
    monkeypatch.setattr(recent_changes, "MAX_UNDELIVERED_BYTES", 50_000)
    subscribers = [Recorder() for _ in range(50)]
    start = node.state.revision
    for subscriber in subscribers:
        node.watches.subscribe(subscriber, EVERYTHING, EventFormat(), start)
    for _ in range(10):
        node.put(b"k", bytes(10_000))
        node.watches.dispatch()
    assert node.watches.delivered_revision == node.state.revision
    assert {each.behind_at for each in subscribers} == {start, start + 1}
    assert all(each.behind_at == max([start, *each.revisions]) for each in subscribers)
