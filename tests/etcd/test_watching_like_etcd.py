"""The same watches receive the same responses from etcd and anchor."""

from __future__ import annotations

import queue
import threading
from typing import TYPE_CHECKING, Protocol

import grpc

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.service import EtcdService
from anchor.etcd.watch.service import WatchService
from tests.etcd.nodes import running_node
from tests.etcd.real import running_etcd
from tests.etcd.watching import Requests, watching

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from google.protobuf.message import Message

PATH = "/etcdserverpb.Watch/Watch"
ALL = b"\0"


class Client(Protocol):
    """A watch stream to either server."""

    def create(self, key: bytes, range_end: bytes = b"", **asked: object) -> None: ...
    def cancel(self, number: int) -> None: ...
    def ask_progress(self) -> None: ...
    def ask_nothing(self) -> None: ...
    def read(self) -> pb.WatchResponse: ...


class EtcdClient(Requests):
    """A watch stream to etcd, with grpcio."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._asked: queue.Queue[pb.WatchRequest | None] = queue.Queue()
        self._told: queue.Queue[pb.WatchResponse] = queue.Queue()
        make = channel.stream_stream(
            PATH, pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        self._call = make(iter(self._asked.get, None))
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        try:
            for answer in self._call:
                self._told.put(answer)
        except grpc.RpcError:
            pass  # the stream was closed

    def request_vote(self, request: pb.WatchRequest) -> None:
        self._asked.put(request)

    def read(self) -> pb.WatchResponse:
        return self._told.get(timeout=60)

    def close(self) -> None:
        self._asked.put(None)
        self._call.cancel()  # type: ignore[no-untyped-call]


class Told:
    """The responses of each step: events by watch ID, and all other responses."""

    def __init__(self, client: Client, ask: Callable[[Message], Message]) -> None:
        self.steps: list[tuple[dict[int, list[str]], list[str]]] = []
        self.client = client
        self._ask = ask

    def put(self, key: bytes, value: bytes = b"v") -> int:
        answer = self._ask(pb.PutRequest(key=key, value=value))
        assert isinstance(answer, pb.PutResponse)
        return answer.header.revision

    def delete(self, key: bytes, range_end: bytes = b"") -> int:
        answer = self._ask(pb.DeleteRangeRequest(key=key, range_end=range_end))
        assert isinstance(answer, pb.DeleteRangeResponse)
        return answer.header.revision

    def compact(self, revision: int) -> None:
        self._ask(pb.CompactionRequest(revision=revision, physical=True))

    def hear(self, others: int = 0, events: int = 0) -> None:
        """Record a step with this many responses without events and this many events."""
        told: dict[int, list[str]] = {}
        rest: list[str] = []
        while len(rest) < others or sum(map(len, told.values())) < events:
            answer = self.client.read()
            if answer.events:
                assert answer.header.revision >= answer.events[-1].kv.mod_revision
                told.setdefault(answer.watch_id, []).extend(map(str, answer.events))
            else:
                answer.header.cluster_id = answer.header.member_id = answer.header.raft_term = 0
                if answer.compact_revision:
                    answer.header.revision = 0  # etcd sends 0 here
                rest.append(str(answer))
        self.steps.append((told, rest))


def _watch(told: Told) -> None:
    """Exercise all watch features. Each step waits for its responses."""
    client = told.client
    told.put(b"a", b"1")
    for key, range_end in ((b"a", b""), (b"a", b"b"), (b"b", ALL), (ALL, ALL), (b"", b"")):
        client.create(key, range_end, prev_kv=True)
        told.hear(others=1)
    told.put(b"a", b"2")
    told.hear(events=3)
    told.put(b"ab")
    told.hear(events=2)
    told.put(b"b")
    told.hear(events=2)
    last = told.delete(b"a", b"b")
    told.hear(events=5)
    client.ask_progress()
    told.hear(others=1)
    for range_end, number in ((b"a", 0), (b"b", 0), (b"", 3), (b"", 9), (b"", -7)):
        client.create(b"b", range_end, watch_id=number)
        told.hear(others=1)
    for number in (9, -7, 99, 0):
        client.cancel(number)
    client.ask_nothing()
    told.hear(others=3)
    for filters in ([0], [1]):
        client.create(b"a", ALL, start_revision=1, filters=filters)
        told.hear(others=1, events=2 if filters == [0] else 4)
    client.create(b"a", b"c", start_revision=last + 1)
    client.create(b"a", b"c", start_revision=last + 3)
    told.hear(others=2)
    _forget(told)


def _forget(told: Told) -> None:
    """Start watches before, at and after the compact revision."""
    client = told.client
    for number in range(1, 8):
        client.cancel(number)
    told.hear(others=7)
    told.put(b"c")
    last = told.delete(b"c")
    told.compact(last)
    told.put(b"c", b"new")
    for start in (1, last - 1):
        client.create(b"c", start_revision=start)
        told.hear(others=2)
    for start in (last, last + 1):
        client.create(b"c", start_revision=start)
        told.hear(others=1, events=last + 2 - start)


def test_watches_are_told_what_etcd_tells(tmp_path: Path) -> None:
    """Except for the header revisions of historical events and compaction errors."""
    with running_etcd(tmp_path / "etcd") as stubs:
        client = EtcdClient(stubs._channel)
        theirs = Told(client, stubs.ask)
        try:
            _watch(theirs)
        finally:
            client.close()
    with running_node(tmp_path / "node") as node:
        service = EtcdService(node)
        with watching(WatchService(ServiceContext(node, 5.0))) as stream:
            ours = Told(stream, lambda request: _ask(service, request))
            _watch(ours)
    for number, (expected, found) in enumerate(zip(theirs.steps, ours.steps, strict=True)):
        assert found == expected, f"step {number}"


def _ask(service: EtcdService, request: Message) -> Message:
    calls: dict[type[Message], Callable[..., Message]] = {
        pb.PutRequest: service.put,
        pb.DeleteRangeRequest: service.delete_range,
        pb.CompactionRequest: service.compact,
    }
    return calls[type(request)](request)
