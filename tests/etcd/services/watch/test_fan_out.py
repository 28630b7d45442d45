"""Many watches through the real gRPC server: framing, flow control and batching."""

from __future__ import annotations

import random
from collections import defaultdict
from contextlib import contextmanager
from unittest.mock import Mock

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.grpc import GrpcServer
from anchor.etcd.services.watch import WatchService
from tests.etcd.grpc import slow_clients
from tests.etcd.services.watch.memory_node import MemoryNode, running_memory_node
from tests.support.etcd.grpc.accounting import admit_all, discarding
from tests.support.etcd.grpc.raw_client import DATA, END_HEADERS, HEADERS, WATCH, frame
from tests.support.etcd.watch_client import TIMEOUT_SECONDS, events_of
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.transport.grpc_messages import with_prefix

MAX_FRAME_BYTES = 16 << 10


@pytest.fixture
def node():
    with running_memory_node() as running:
        yield running


class Watches:
    """Watches of the prefix ``k`` on one connection. It checks frame sizes and stream windows."""

    def __init__(self, client, window: int, streams: int, per_stream: int) -> None:
        self._client, self._frames = client, client.frames()
        self._windows = dict.fromkeys(range(1, 2 * streams, 2), window)
        self._window = window
        self._received = defaultdict(bytes)
        self.responses = defaultdict(list)  # by stream and watch
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", range_end=b"l"))
        requests = with_prefix(create.SerializeToString()) * per_stream
        for stream_id in self._windows:
            client.send(frame(HEADERS, END_HEADERS, stream_id, client.block(WATCH)))
            client.send(frame(DATA, 0, stream_id, requests))
        while len(self.responses) < streams * per_stream:
            self._read_frame()
        for responses in self.responses.values():
            assert responses.pop().created

    def _read_frame(self) -> None:
        kind, _, stream_id, content = next(self._frames)
        if kind != DATA:
            return
        assert len(content) <= min(MAX_FRAME_BYTES, self._windows[stream_id])
        self._windows[stream_id] -= len(content)
        if not self._windows[stream_id]:
            self._windows[stream_id] = self._window
            self._client.open_window(stream_id, self._window)
        data = self._received[stream_id] + content
        while len(data) >= (end := 5 + int.from_bytes(data[1:5], "big")):
            response, data = pb.WatchResponse.FromString(data[5:end]), data[end:]
            self.responses[stream_id, response.watch_id].append(response)
        self._received[stream_id] = data

    def read_up_to(self, revision: int) -> None:
        """Read until every watch has received this revision."""
        for responses in self.responses.values():
            while not responses or responses[-1].header.revision < revision:
                self._read_frame()


@contextmanager
def watching(node: MemoryNode, window: int, streams: int, per_stream: int):
    server = slow_clients.Server()
    service = WatchService(ServiceContext(node, TIMEOUT_SECONDS))
    server.grpc = GrpcServer(
        Mock(spec=["watch"], watch=service.watch), node, discarding(), admit_all
    )
    with gevent.Timeout(TIMEOUT_SECONDS), server.client(window) as client:
        yield Watches(client, window, streams, per_stream)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(8)))
def test_every_watch_gets_whole_revisions_in_order(node: MemoryNode, seed: int) -> None:
    rng = random.Random(seed)
    window = (5000, 65_535, 300_000, 1 << 30)[seed % 4]
    with watching(node, window, rng.randint(1, 3), rng.randint(1, 4)) as watches:
        for _ in range(40):
            sizes = rng.choices((0, 100, 9000, 16_300, 40_000), k=rng.choice((1, 1, 1, 3)))
            node.put_in_txn(*((b"k%d" % i, rng.randbytes(size)) for i, size in enumerate(sizes)))
            if rng.random() < 0.2:
                watches.read_up_to(node.state.revision)
            elif rng.random() < 0.3:
                node.watches.dispatch()
        watches.read_up_to(node.state.revision)
    for responses in watches.responses.values():
        assert [event for each in responses for event in events_of(each)] == node.changes[1:]
        revisions = [each.header.revision for each in responses]
        assert revisions == sorted(set(revisions))
        assert revisions == [each.events[-1].kv.mod_revision for each in responses]


@pytest.mark.parametrize("window", [1000, 1 << 30])
def test_many_watches_of_one_stream_stay_synced(node: MemoryNode, window: int) -> None:
    with watching(node, window, streams=1, per_stream=50) as watches:
        node.put(b"k", bytes(2000))
        node.watches.dispatch()
        assert node.watches.count == 50
        watches.read_up_to(node.state.revision)


@pytest.mark.parametrize(("count", "events_per_response"), [(1, [1, 1, 1]), (50, [1, 2])])
def test_changes_are_batched_only_for_many_watchers(
    node: MemoryNode, count: int, events_per_response: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    timers = []
    node.watches._clock = lambda: 1.0
    node.watches.sweep = lambda: None  # The node calls it in real time, and it ends a pause.
    monkeypatch.setattr(
        node.watches, "_call_later", lambda _seconds, callback: timers.append(callback)
    )
    with watching(node, 1 << 30, streams=1, per_stream=count) as watches:
        for _ in range(3):
            node.put(b"k")
            gevent.idle()
        for callback in timers:
            callback()
        watches.read_up_to(node.state.revision)
    for responses in watches.responses.values():
        assert [len(each.events) for each in responses] == events_per_response
