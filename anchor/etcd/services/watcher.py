"""One watch of a watch stream."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.gateway.encoding import encode_stream_response
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.services.watch_events import batch_at
from anchor.event_loop.yielding import Yielder, yield_to_loop
from anchor.replica.errors import Compacted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from typing import TypeAlias

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.services.watch_events import Batch, EventFormat
    from anchor.node.watch.fan_out import WatchHub, WatchScope
    from anchor.node.watch.unsynced import ChunkCache, Payload
    from anchor.replica.errors import NodeError


class WatchStream(Protocol):
    """The methods that a watcher calls on its stream. None of them blocks."""

    def offer(self, watcher: Watcher, payload: bytes, revision: int) -> bool:
        """Send or queue the events. Return False if the send queue is full."""

    def mark_unsynced(self, watcher: Watcher, payload: bytes = b"", revision: int = 0) -> None:
        """Let the watch catch up from history. ``payload`` has the events that did not fit."""

    def resume(self, watcher: Watcher) -> None:
        """Subscribe a watch whose start revision is next, or whose wait the node has cancelled."""


class Watcher:
    """A subscriber of :mod:`anchor.node.watch.fan_out` for one etcd watch.

    All events up to ``revision`` have been queued for the client, or precede the watch's start.
    """

    __slots__ = (
        "_stream",
        "event_format",
        "id_field",
        "idle_ticks",
        "is_open",
        "is_synced",
        "revision",
        "scope",
        "start_revision",
        "wants_progress",
        "watch_id",
    )

    def __init__(
        self,
        stream: WatchStream,
        watch_id: int,
        scope: WatchScope,
        event_format: EventFormat,
        revision: int,
    ) -> None:
        self._stream = stream
        self.watch_id = watch_id
        self.id_field = pb.WatchResponse(watch_id=watch_id).SerializeToString()
        self.scope = scope
        self.event_format = event_format
        self.revision = revision
        self.start_revision = 0  # as requested; 0 means the next change
        self.wants_progress = False  # whether it gets periodic progress notifications
        self.idle_ticks = 0  # of the progress timer, since the last response
        self.is_open = True
        self.is_synced = False

    def unsubscribe(self, watches: WatchHub) -> None:
        """Unsubscribe from the node's changes."""
        self.is_open = self.is_synced = False
        watches.unsubscribe(self, self.scope, self.event_format)
        watches.cancel_call(self.on_start_revision)

    def on_start_revision(self) -> None:
        """Resume a watch that waited for a future revision. The node also calls this to cancel."""
        self._stream.resume(self)

    # --- Callbacks from the fan-out, on the event loop ---

    def deliver(self, payload: bytes, revision: int) -> bool:
        """Pass the events on. Return False, and become unsynced, if the send queue is full."""
        if payload and not self._stream.offer(self, payload, revision):
            self._stream.mark_unsynced(self, payload, revision)
            return False
        self.revision = revision
        return True

    def fall_behind(self, revision: int) -> None:
        """Become unsynced, and catch up from this revision or from a later start revision."""
        self.revision = max(self.revision, revision)
        self._stream.mark_unsynced(self)

    def cancel(self, error: NodeError) -> None:  # noqa: ARG002 - the stream checks the cause itself
        """Become unsynced because the node cancelled all watches; resume if a leader returns."""
        self._stream.mark_unsynced(self)


# Progress notifications: responses without events that say how far a watch has got.
#
# A notification for revision N promises that no event up to N follows it. Clients resume after N,
# and kube-apiserver serves consistent lists from its cache once it has one. N must not be lower
# than an event that was already sent either, because a client that resumed there would get that
# event twice.
#
# Notifications share the stream's queue with the events, so it is enough that the events are
# *queued* first. They use only local state: no read index, and no leader.

ALL_WATCHES = -1
"""The watch ID of a response that is not about one watch."""

_TICKS_PER_INTERVAL = 2  # so that a watch is never silent for longer than the interval
_MANY_WATCHES = 100  # a request for more yields, because a client can send thousands at once


class ProgressReporter:
    """Sends the notifications of one stream.

    ``queue`` takes a watch ID and a revision, and does not block. ``await_client`` blocks while the
    client leaves many responses unread.
    """

    def __init__(
        self,
        watches: WatchHub,
        watchers: Mapping[int, Watcher],
        queue: Callable[[int, int], None],
        await_client: Callable[[], None],
    ) -> None:
        self._watches = watches
        self._watchers = watchers
        self._queue = queue
        self._await_client = await_client
        self._requested_revision = 0
        self._ticker: gevent.Greenlet[..., None] | None = None

    def request(self) -> None:
        """Handle a progress request. As in etcd, it is ignored unless all watches are caught up."""
        if len(self._watchers) > _MANY_WATCHES:
            yield_to_loop()
        self._watches.dispatch()
        self._requested_revision = self._watches.revision
        self._respond()

    def _respond(self) -> None:
        """Queue the response now, or once the fan-out has delivered the events that precede it."""
        watchers = self._watchers.values()
        if not watchers or not all(map(self._is_caught_up, watchers)):
            return
        revision = self._watches.delivered_revision
        if revision < self._requested_revision or any(w.revision > revision for w in watchers):
            self._watches.call_when_delivered(self._respond)
            return
        for watcher in watchers:
            watcher.revision = revision
        self._queue(ALL_WATCHES, revision)

    def _is_caught_up(self, watcher: Watcher) -> bool:
        """Whether a watch has reached its start revision, and has no history left to replay.

        Without a leader no watch is synced, but it can still have received all local changes.
        """
        newest = self._watches.revision
        is_synced = watcher.is_synced and not self._watches.is_dropping
        return watcher.start_revision <= newest and (is_synced or watcher.revision == newest)

    def notify_periodically(self, interval_seconds: float) -> None:
        """Start notifying the idle watches with ``progress_notify``. This is idempotent."""
        if self._ticker is None:
            self._ticker = gevent.spawn(self._tick, interval_seconds / _TICKS_PER_INTERVAL)

    def _tick(self, tick_seconds: float) -> None:
        while True:
            gevent.sleep(tick_seconds)
            self._watches.dispatch()
            yielder = Yielder()
            for watcher in [each for each in self._watchers.values() if each.wants_progress]:
                self._notify_if_idle(watcher)
                self._await_client()
                yielder.maybe_yield()

    def _notify_if_idle(self, watcher: Watcher) -> None:
        watcher.idle_ticks += 1
        is_due = watcher.is_open and watcher.idle_ticks >= _TICKS_PER_INTERVAL
        if is_due and self._is_caught_up(watcher):
            watcher.idle_ticks = 0
            watcher.revision = max(watcher.revision, self._watches.delivered_revision)
            self._queue(watcher.watch_id, watcher.revision)

    def close(self) -> None:
        """Stop the periodic notifications."""
        if self._ticker is not None:
            self._ticker.kill(block=False)
            self._ticker = None


# Sends the shared payload of a watch event to one client.
#
# While the client keeps up, a small payload goes straight from the fan-out into the connection's
# output, without a greenlet switch. Only the watch ID is encoded for each watcher.
#
# A client that stops reading must not keep a large payload in memory. Such a payload is therefore
# only held by the node's ``ChunkCache``, from which each chunk is copied just before it is sent. If
# the cache has dropped it, the history yields the same bytes again.

if TYPE_CHECKING:
    Send: TypeAlias = Callable[[pb.WatchResponse | bytes | ChunkedMessage], None]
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
