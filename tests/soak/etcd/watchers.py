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
from tests.soak.etcd.lines import CHANNEL, name_of, read, written
from tests.soak.watchers import PAUSE_SECONDS, SILENCE_SECONDS, Watcher

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.cluster.processes import NodeProcess
    from tests.soak.following import Following

PROGRESS_SHARE = 0.1  # of responses: followed by a progress request
FRAGMENTS_SHARE = 0.5  # of streams: large responses may be fragmented


class Interpreter:
    """Converts the responses of one etcd watch stream to native events."""

    def __init__(self, following: Following) -> None:
        self._following = following
        self._events: list[pb.Event] = []  # of an incomplete fragmented response
        self.wrong: list[str] = []

    def take(self, answer: pb.WatchResponse) -> None:
        """Process one response."""
        if answer.canceled:
            if answer.compact_revision:
                self._following.skip_to(answer.compact_revision - 1)
            else:
                self.wrong.append(f"cancelled: {answer.cancel_reason}")
        elif answer.events:
            self._events += answer.events
            if not answer.fragment:
                self._tell(answer.header.revision)
        elif not answer.created:  # a progress notification
            self._following.hear({"revision": answer.header.revision}, time.monotonic())

    def _tell(self, revision: int) -> None:
        events, self._events = self._events, []
        if events[-1].kv.mod_revision > revision:
            self.wrong.append(
                f"event of revision {events[-1].kv.mod_revision} under header {revision}"
            )
        for _, changes in groupby(events, lambda event: event.kv.mod_revision):
            documents = [document_of(change) for change in changes]
            for document in documents[:-1]:
                document["more"] = True
            for document in documents:
                self._following.hear(document, time.monotonic())


def document_of(event: pb.Event) -> dict[str, Any]:
    """Convert an etcd event to a native one."""
    document: dict[str, Any] = {"revision": event.kv.mod_revision, "key": event.kv.key.decode()}
    if event.type == pb.Event.DELETE:
        document["type"] = "delete"
    else:
        document |= {"type": "put", **held_in(event.kv)}
    if event.HasField("prev_kv"):
        document["previous"] = held_in(event.prev_kv)
    return document


def held_in(found: pb.KeyValue) -> dict[str, Any]:
    """Convert an etcd key-value to the fields of a native event."""
    return {
        "value": found.value.decode(),
        "version": found.version,
        "create_revision": found.create_revision,
        "mod_revision": found.mod_revision,
    }


def creation(following: Following, *, fragment: bool) -> pb.WatchRequest:
    """Return a request for all changes that are not in the log yet."""
    scope = following.scope
    end = f"{scope.key[:-1]}{chr(ord(scope.key[-1]) + 1)}" if scope.is_prefix else ""
    create = pb.WatchCreateRequest(
        key=scope.key.encode(),
        range_end=end.encode(),
        start_revision=following.revision + 1,
        prev_kv=following.previous,
        fragment=fragment,
    )
    return pb.WatchRequest(create_request=create)


class EtcdWatcher(Watcher):
    """The common part of the gRPC and the JSON watcher."""

    def _begin(self) -> Interpreter:
        """Return a decoder for a new stream, so that fragments of two streams never mix."""
        interpreter = Interpreter(self.following)
        interpreter.wrong = self.wrong
        return interpreter

    def _end_with(self, code: str, text: str) -> None:
        """Handle the end of a stream. etcd's client reconnects only after certain codes."""
        if code != "UNAVAILABLE":
            self.wrong.append(
                f"{self.name}, {self._node.node_id}: the watch ended with {code} {text}"
            )
        time.sleep(PAUSE_SECONDS)


class GrpcWatcher(EtcdWatcher):
    """A gRPC watcher that requires its node to have a leader."""

    def _follow_at(self, node: NodeProcess) -> None:
        asked: queue.SimpleQueue[pb.WatchRequest | None] = queue.SimpleQueue()
        asked.put(creation(self.following, fragment=self._chance.random() < FRAGMENTS_SHARE))
        with grpc.insecure_channel(f"{node.host}:{node.http_port}", CHANNEL) as channel:
            watch: Any = channel.stream_stream(
                "/etcdserverpb.Watch/Watch",
                pb.WatchRequest.SerializeToString,
                pb.WatchResponse.FromString,
            )
            answers = watch(
                iter(asked.get, None),
                timeout=min(self._draw_stay(), SILENCE_SECONDS),
                metadata=(("hasleader", "true"),),
            )
            try:
                self._listen_to(answers, asked)
            except grpc.RpcError as error:
                # the watcher's own deadline
                if error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                    self._end_with(error.code().name, error.details() or "")
            finally:
                answers.cancel()
                asked.put(None)

    def _listen_to(
        self,
        answers: Iterable[pb.WatchResponse],
        asked: queue.SimpleQueue[pb.WatchRequest | None],
    ) -> None:
        interpreter = self._begin()
        for answer in answers:
            self.connections += answer.created
            interpreter.take(answer)
            if answer.canceled or self._is_done:
                return
            if self._chance.random() < PROGRESS_SHARE:
                asked.put(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
        self._end_with("OK", "")


class JsonWatcher(EtcdWatcher):
    """A JSON gateway watcher, which often disconnects in the middle of a line."""

    def _request(self) -> tuple[str, str, bytes]:
        self._interpreter = self._begin()
        wanted = creation(self.following, fragment=self._chance.random() < FRAGMENTS_SHARE)
        return "POST", "/v3/watch", written(wanted)

    def _hear(self, document: dict[str, Any]) -> None:
        self._interpreter.take(read(document["result"], pb.WatchResponse()))

    def _end(self, said: dict[str, Any]) -> None:
        self._end_with(name_of(said["error"]), said["error"]["message"])
