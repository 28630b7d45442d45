"""Watchers that use the etcd API.

Their events are converted to the native format and checked like those of the native watchers.
"""

from __future__ import annotations

import queue
import time
from itertools import groupby
from typing import TYPE_CHECKING, Any

import grpc

from anchor.etcd import etcd_pb2 as pb
from tests.soak.workloads.watchers import PAUSE_SECONDS, READ_TIMEOUT_SECONDS, Watcher
from tests.support.cluster.etcd_connections import (
    CHANNEL_OPTIONS,
    from_json,
    status_name_of,
    to_json,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.soak.checks.watch_log import WatchLog
    from tests.support.cluster.processes import NodeProcess

PROGRESS_RATIO = 0.1  # of responses: followed by a progress request
FRAGMENT_RATIO = 0.5  # of streams: large responses may be fragmented


class StreamDecoder:
    """Converts the responses of one etcd watch stream to native events."""

    def __init__(self, log: WatchLog) -> None:
        self._log = log
        self._start_revision = log.revision + 1
        self._events: list[pb.Event] = []  # of an incomplete fragmented response
        self.failures: list[str] = []

    def feed(self, response: pb.WatchResponse) -> None:
        """Process one response."""
        if response.canceled:
            if response.compact_revision:
                self._log.skip_to(response.compact_revision - 1)
            else:
                self.failures.append(f"cancelled: {response.cancel_reason}")
        elif response.events:
            self._events += response.events
            if not response.fragment:
                self._flush(response.header.revision)
        elif not response.created:  # a progress notification
            self._log.receive({"revision": response.header.revision}, time.monotonic())

    def _flush(self, revision: int) -> None:
        events, self._events = self._events, []
        if events[-1].kv.mod_revision > revision:
            self.failures.append(
                f"event of revision {events[-1].kv.mod_revision} under header {revision}"
            )
        for changed_at, changes in groupby(events, lambda event: event.kv.mod_revision):
            documents = [document_of(change) for change in changes]
            # A watch that starts at the compaction revision gets no ``prev_kv`` for it.
            if self._log.previous and changed_at == self._start_revision:
                for document in documents:
                    if document.get("version") != 1 and "previous" not in document:
                        document["previous_compacted"] = True
            for document in documents[:-1]:
                document["more"] = True
            for document in documents:
                self._log.receive(document, time.monotonic())


def document_of(event: pb.Event) -> dict[str, Any]:
    """Convert an etcd event to a native one."""
    document: dict[str, Any] = {"revision": event.kv.mod_revision, "key": event.kv.key.decode()}
    if event.type == pb.Event.DELETE:
        document["type"] = "delete"
    else:
        document |= {"type": "put", **fields_of(event.kv)}
    if event.HasField("prev_kv"):
        document["previous"] = fields_of(event.prev_kv)
    return document


def fields_of(stored: pb.KeyValue) -> dict[str, Any]:
    """Convert an etcd key-value to the fields of a native event."""
    return {
        "value": stored.value.decode(),
        "version": stored.version,
        "create_revision": stored.create_revision,
        "mod_revision": stored.mod_revision,
    }


def create_request(log: WatchLog, *, fragment: bool) -> pb.WatchRequest:
    """Return a request for all changes that are not in the log yet."""
    scope = log.scope
    end = f"{scope.key[:-1]}{chr(ord(scope.key[-1]) + 1)}" if scope.is_prefix else ""
    create = pb.WatchCreateRequest(
        key=scope.key.encode(),
        range_end=end.encode(),
        start_revision=log.revision + 1,
        prev_kv=log.previous,
        fragment=fragment,
    )
    return pb.WatchRequest(create_request=create)


class EtcdWatcher(Watcher):
    """The common part of the gRPC and the JSON watcher."""

    def _new_decoder(self) -> StreamDecoder:
        """Return a decoder for a new stream, so that fragments of two streams never mix."""
        decoder = StreamDecoder(self.log)
        decoder.failures = self.failures
        return decoder

    def _end_with(self, code: str, text: str) -> None:
        """Handle the end of a stream. etcd's client reconnects only after certain codes."""
        if code != "UNAVAILABLE":
            self.failures.append(
                f"{self.name}, {self._node.node_id}: the watch ended with {code} {text}"
            )
        time.sleep(PAUSE_SECONDS)


class GrpcWatcher(EtcdWatcher):
    """A gRPC watcher that requires its node to have a leader."""

    def _watch_on(self, node: NodeProcess) -> None:
        requests: queue.SimpleQueue[pb.WatchRequest | None] = queue.SimpleQueue()
        requests.put(create_request(self.log, fragment=self._rng.random() < FRAGMENT_RATIO))
        with grpc.insecure_channel(f"{node.host}:{node.http_port}", CHANNEL_OPTIONS) as channel:
            watch: Any = channel.stream_stream(
                "/etcdserverpb.Watch/Watch",
                pb.WatchRequest.SerializeToString,
                pb.WatchResponse.FromString,
            )
            responses = watch(
                iter(requests.get, None),
                timeout=min(self._draw_stay(), READ_TIMEOUT_SECONDS),
                metadata=(("hasleader", "true"),),
            )
            try:
                self._read_stream(responses, requests)
            except grpc.RpcError as error:
                # the watcher's own deadline
                if error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                    self._end_with(error.code().name, error.details() or "")
            finally:
                responses.cancel()
                requests.put(None)

    def _read_stream(
        self,
        responses: Iterable[pb.WatchResponse],
        requests: queue.SimpleQueue[pb.WatchRequest | None],
    ) -> None:
        decoder = self._new_decoder()
        for response in responses:
            self.connections += response.created
            decoder.feed(response)
            if response.canceled or self._is_done:
                return
            if self._rng.random() < PROGRESS_RATIO:
                requests.put(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
        self._end_with("OK", "")


class JsonWatcher(EtcdWatcher):
    """A JSON gateway watcher, which often disconnects in the middle of a line."""

    def _request(self) -> tuple[str, str, bytes]:
        self._decoder = self._new_decoder()
        request = create_request(self.log, fragment=self._rng.random() < FRAGMENT_RATIO)
        return "POST", "/v3/watch", to_json(request)

    def _on_line(self, document: dict[str, Any]) -> None:
        self._decoder.feed(from_json(document["result"], pb.WatchResponse()))

    def _on_error(self, document: dict[str, Any]) -> None:
        self._end_with(status_name_of(document["error"]), document["error"]["message"])
