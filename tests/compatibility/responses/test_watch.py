"""The same watches receive the same responses from etcd and anchor."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Protocol

import pytest
from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.service import EtcdService
from anchor.etcd.services.watch import WatchService
from tests.support.api.users import plain_service
from tests.support.etcd.nodes import running_node
from tests.support.etcd.servers import running_etcd
from tests.support.etcd.uniform_clients import EtcdClient
from tests.support.etcd.watch_client import open_watch_stream

pytestmark = pytest.mark.system

ALL = b"\0"


class Client(Protocol):
    """A watch stream to either server."""

    def create(self, key: bytes, range_end: bytes = b"", **fields: object) -> None: ...
    def cancel(self, watch_id: int) -> None: ...
    def request_progress(self) -> None: ...
    def send_empty_request(self) -> None: ...
    def read(self) -> pb.WatchResponse: ...


class Transcript:
    """The responses of each step: events by watch ID, and all other responses."""

    def __init__(self, client: Client, call: Callable[[Message], Message]) -> None:
        self.steps: list[tuple[dict[int, list[str]], list[str]]] = []
        self.client = client
        self._call = call

    def put(self, key: bytes, value: bytes = b"v") -> int:
        response = self._call(pb.PutRequest(key=key, value=value))
        assert isinstance(response, pb.PutResponse)
        return response.header.revision

    def delete(self, key: bytes, range_end: bytes = b"") -> int:
        response = self._call(pb.DeleteRangeRequest(key=key, range_end=range_end))
        assert isinstance(response, pb.DeleteRangeResponse)
        return response.header.revision

    def compact(self, revision: int) -> None:
        self._call(pb.CompactionRequest(revision=revision, physical=True))

    def expect_no_progress(self) -> None:
        """Request progress. A response would arrive in place of one of these rejections."""
        self.client.request_progress()
        for _ in range(2):
            self.client.create(b"b", b"a")
            self.expect(others=1)

    def expect(self, others: int = 0, events: int = 0) -> None:
        """Record a step with this many responses without events and this many events."""
        events_by_watch: dict[int, list[str]] = {}
        rest: list[str] = []
        while len(rest) < others or sum(map(len, events_by_watch.values())) < events:
            response = self.client.read()
            if response.events:
                assert response.header.revision >= response.events[-1].kv.mod_revision
                events_by_watch.setdefault(response.watch_id, []).extend(map(str, response.events))
            else:
                response.header.cluster_id = response.header.member_id = (
                    response.header.raft_term
                ) = 0
                if response.compact_revision:
                    response.header.revision = 0  # etcd sends 0 here
                rest.append(str(response))
        self.steps.append((events_by_watch, rest))


def _watch(transcript: Transcript) -> None:
    """Exercise all watch features. Each step waits for its responses."""
    client = transcript.client
    transcript.compact(1)
    transcript.put(b"a", b"1")
    for key, range_end in ((b"a", b""), (b"a", b"b"), (b"b", ALL), (ALL, ALL), (b"", b"")):
        client.create(key, range_end, prev_kv=True)
        transcript.expect(others=1)
    transcript.put(b"a", b"2")
    transcript.expect(events=3)
    transcript.put(b"ab")
    transcript.expect(events=2)
    transcript.put(b"b")
    transcript.expect(events=2)
    last = transcript.delete(b"a", b"b")
    transcript.expect(events=5)
    client.request_progress()
    transcript.expect(others=1)
    for range_end, watch_id in ((b"a", 0), (b"b", 0), (b"", 3), (b"", 9), (b"", -7)):
        client.create(b"b", range_end, watch_id=watch_id)
        transcript.expect(others=1)
    for watch_id in (9, -7, 99, 0):
        client.cancel(watch_id)
    client.send_empty_request()
    transcript.expect(others=3)
    for filters in ([0], [1]):
        client.create(b"a", ALL, start_revision=1, filters=filters)
        transcript.expect(others=1, events=2 if filters == [0] else 4)
    client.create(b"a", b"c", start_revision=last + 1)
    client.create(b"a", b"c", start_revision=last + 3)
    transcript.expect(others=2)
    _watch_around_compaction(transcript)


def _watch_around_compaction(transcript: Transcript) -> None:
    """Start watches before, at and after the compact revision."""
    client = transcript.client
    for watch_id in range(1, 8):
        client.cancel(watch_id)
    transcript.expect(others=7)
    transcript.compact(2)
    client.create(b"c", start_revision=1)
    transcript.expect(others=2)
    transcript.put(b"c")
    last = transcript.delete(b"c")
    transcript.compact(last)
    transcript.put(b"c", b"new")
    for start in (1, last - 1):
        client.create(b"c", start_revision=start)
        transcript.expect(others=2)
    for start in (last, last + 1):
        client.create(b"c", start_revision=start, prev_kv=True, watch_id=100 + start - last)
        transcript.expect(others=1, events=last + 2 - start)
    for watch_id in (100, 101):
        client.cancel(watch_id)
    transcript.expect(others=2)
    last = transcript.put(b"c", b"at the compaction")
    transcript.put(b"c", b"after it")
    transcript.compact(last)
    client.create(b"c", start_revision=last, prev_kv=True, watch_id=100)
    transcript.expect(others=1, events=2)
    client.cancel(100)
    transcript.expect(others=1)


def _watch_progress(transcript: Transcript) -> None:
    """Request progress without a watch, and once a watch has reached its start revision.

    Before that revision, etcd responds up to 3.5.21. Later versions and anchor do not.
    """
    client = transcript.client
    transcript.expect_no_progress()
    client.create(b"quiet", start_revision=transcript.put(b"d") + 2)
    transcript.expect(others=1)
    for _ in range(2):
        transcript.put(b"d")
    client.request_progress()
    transcript.expect(others=1)


def test_watch_responses_match_etcd(tmp_path: Path) -> None:
    """Except for the header revisions of historical events and compaction errors."""
    theirs, ours = [], []
    # Separate streams: etcd sends no progress while a compacted watch is left uncancelled.
    scripts = _watch, _watch_progress
    with running_etcd(tmp_path / "etcd") as stubs:
        for script in scripts:
            with closing(EtcdClient(stubs._channel)) as client:
                script(transcript := Transcript(client, stubs.call))
            theirs += transcript.steps
    with running_node(tmp_path / "node") as node:
        service = plain_service(node.store)
        for script in scripts:
            with open_watch_stream(WatchService(ServiceContext(node.store, 5.0))) as stream:
                script(transcript := Transcript(stream, lambda request: _call(service, request)))
            ours += transcript.steps
    for step, (expected, found) in enumerate(zip(theirs, ours, strict=True)):
        assert found == expected, f"step {step}"


def _call(service: EtcdService, request: Message) -> Message:
    calls: dict[type[Message], Callable[..., Message]] = {
        pb.PutRequest: service.put,
        pb.DeleteRangeRequest: service.delete_range,
        pb.CompactionRequest: service.compact,
    }
    return calls[type(request)](request)
