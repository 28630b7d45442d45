"""Sends the shared payload of a watch event to one client.

While the client keeps up, a small payload goes straight from the fan-out into the connection's
output, without a greenlet switch. Only the watch ID is encoded for each watcher.

A client that stops reading must not keep a large payload in memory. Such a payload is therefore
only held by the node's ``ChunkCache``, from which each chunk is copied just before it is sent. If
the cache has dropped it, the history yields the same bytes again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.gateway.encoding import encode_stream_response
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.services.watch_events import batch_at
from anchor.replica.errors import Compacted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.services.watch_events import Batch
    from anchor.etcd.services.watcher import Watcher
    from anchor.node.watch.paged_payload import Payload
    from anchor.node.watch.unsynced import ChunkCache

    type Send = Callable[[pb.WatchResponse | bytes | ChunkedMessage], None]
    """Sends a response. Responses with events are already encoded, as protobuf or as JSON.

    It may also have a method ``try_send``, like that of the gRPC server's ``ResponseWriter``.
    """

CHUNK_BYTES = 32 << 10
# After a cache miss the chunks grow up to this size, so that the payload is encoded less often.
_MAX_CHUNK_BYTES = 256 << 10
_FRAGMENT = pb.WatchResponse(fragment=True).SerializeToString()
_JSON_END = b"}}\n"


class QueuedEvents(NamedTuple):
    """A watcher's events in ``(after, revision]``. ``payload`` is empty if the cache has it.

    ``cost`` is what the entry counts towards the limit of the queue, in bytes.
    """

    watcher: Watcher
    after: int
    revision: int
    size: int
    payload: Payload
    cost: int


class SharedResponses:
    """Splits a payload into responses once for all watchers, which receive it one after another."""

    def __init__(self, context: ServiceContext) -> None:
        self._context = context
        self._payload = b""
        self._responses: list[tuple[bytes, bytes]] = []

    def of(self, payload: bytes) -> list[tuple[bytes, bytes]]:
        """Return each response's fields before and after the watch ID, as protobuf."""
        if payload is not self._payload:
            self._payload, self._responses, offset = payload, [], 0
            while offset < len(payload):
                _, revision, is_fragment, start, offset = batch_at(payload, offset)
                events = payload[start:offset]
                header = self._context.encode_header(revision)
                self._responses.append((header, _FRAGMENT + events if is_fragment else events))
        return self._responses


class EventSender:
    """Turns payloads into the responses of one stream."""

    def __init__(
        self, context: ServiceContext, history: ChunkCache, shared: SharedResponses, send: Send
    ) -> None:
        self._context = context
        self._history = history
        self._shared = shared
        self._send = send
        self._try_send = getattr(send, "try_send", None)

    def try_send(self, watcher: Watcher, payload: bytes) -> bool:
        """Send a small payload if that needs no waiting. Otherwise send nothing."""
        if self._try_send is None:
            return False
        messages = []
        for header, events in self._shared.of(payload):
            messages.append((header + watcher.id_field, events))
        is_sent: bool = self._try_send(messages)
        return is_sent

    def send(self, events: QueuedEvents) -> None:
        """Send all batches as the client reads them.

        Raises Compacted if the remaining revisions are gone, and EtcdError if that happens in the
        middle of a revision.
        """
        offset, is_fragment, sent_revision = 0, False, events.after
        while offset < events.size:
            try:
                payload = self._load_rest(events) if is_fragment else self._load(events)
            except Compacted:
                if not offset:
                    raise
                # The compaction may have removed only revisions that are already sent.
                events, offset = self._remainder(events, sent_revision), 0
                continue
            batch = batch_at(payload, offset)
            head, tail = self._envelope(events.watcher, batch)
            start, offset, is_fragment = batch.start, batch.end, batch.is_fragment
            sent_revision = batch.revision
            first = payload[start : min(offset, start + CHUNK_BYTES)]
            del payload
            if start + len(first) == offset:
                self._send(head + first + tail)
                continue
            chunks = self._chunks(events, head + first, range(start + len(first), offset), tail)
            del first
            self._send(ChunkedMessage(len(head) + offset - start + len(tail), chunks))

    def _remainder(self, events: QueuedEvents, after: int) -> QueuedEvents:
        """Return those of the events that follow a revision. Raises Compacted."""
        watcher = events.watcher
        part = self._history.after((watcher.scope, watcher.event_format, after), events.revision)
        return events._replace(after=after, size=len(part.payload))

    def _envelope(self, watcher: Watcher, batch: Batch) -> tuple[bytes, bytes]:
        """Return what precedes and what follows the events in a response.

        The header has the revision of the last event, not that of the node. Otherwise a client
        could conclude that it has received everything up to the node's revision.
        """
        if not watcher.event_format.as_json:
            head = self._context.encode_header(batch.revision) + watcher.id_field
            return head + _FRAGMENT if batch.is_fragment else head, b""
        response = pb.WatchResponse(
            header=self._context.header(batch.revision),
            watch_id=watcher.watch_id,
            fragment=batch.is_fragment,
        )
        head = encode_stream_response(response).removesuffix(_JSON_END)
        return head + b',"events":[', b"]" + _JSON_END

    def _chunks(
        self, events: QueuedEvents, chunk: bytes, rest: range, tail: bytes
    ) -> Iterator[bytes]:
        """Yield the first chunk, then the ``rest`` of the payload, and the tail with its end."""
        offset, size = rest.start, CHUNK_BYTES
        while offset < rest.stop:
            yield chunk
            watcher = events.watcher
            cache_key = watcher.scope, watcher.event_format, events.after
            if not (events.payload or self._history.has(cache_key, events.revision)):
                size = min(2 * size, _MAX_CHUNK_BYTES)
            chunk = self._load_rest(events)[offset : min(rest.stop, offset + size)]
            offset += len(chunk)
        yield chunk + tail

    def _load(self, events: QueuedEvents) -> Payload:
        if events.payload:
            return events.payload
        watcher = events.watcher
        if watcher.event_format.as_json:  # the gRPC server has a time slice of its own
            self._history.sending_time.wait()
        part = self._history.after(
            (watcher.scope, watcher.event_format, events.after), events.revision
        )
        if len(part.payload) != events.size:  # a compaction has removed previous values
            raise Compacted(self._context.store.state.compacted)
        return part.payload

    def _load_rest(self, events: QueuedEvents) -> Payload:
        """Load a payload in the middle of a revision, where only the whole stream can fail.

        The client then resumes from its last revision and learns of the compaction.
        """
        try:
            return self._load(events)
        except Compacted:
            message = "unread watch events were compacted; watch again"
            raise server_error(Code.UNAVAILABLE, message) from None
