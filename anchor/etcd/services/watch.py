"""The ``Watch`` RPC: any number of watches on one stream.

Each watch subscribes to the node's changes separately, like an HTTP watch. A *synced* watch gets
changes as they are applied, and watches on the same keys share the encoded events. Events that
cannot be sent at once are queued. The queue is small: when it is full, watches become *unsynced*
and replay the history once the client has read the queue. Up to four greenlets serve a stream:

- the call's own greenlet sends queued responses, and blocks while the client is not reading;
- one handles the client's requests in order;
- one, while any watch is unsynced, advances those watches round-robin by one chunk of history each;
- one sends periodic progress notifications, if a watch asks for them.

A stream can have very many watches, so the loops over them yield, including the one that ends it.

A progress notification says that a watch has received every event up to a revision. The node sends
it from its own state, without asking the leader. A client can always resume from it if
``--watch-progress-interval`` is below ``--history``.

As in etcd, a stream with a bad token stays open and rejects each watch. The JSON gateway rejects
the first watch and ends the response.
"""

from __future__ import annotations

from collections import deque
from contextlib import ExitStack, suppress
from contextvars import copy_context
from typing import TYPE_CHECKING

import gevent
from gevent import get_hub, getcurrent
from gevent.event import Event

from anchor.conventions.client_limits import ClientCounts, LimitUse, client_name
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import cancel_reason, denial_to_etcd_error
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.require_leader import UNREACHABLE_REVISION
from anchor.etcd.services.watch_events import batch_at, parse_watch_request, scope_to_authorize
from anchor.etcd.services.watch_sender import EventSender, QueuedEvents, SharedResponses
from anchor.etcd.services.watcher import ALL_WATCHES, ProgressReporter, Watcher
from anchor.event_loop.internal_errors import CLIENT_MESSAGE, report
from anchor.event_loop.request_trace import client_address, spawn_with_context
from anchor.event_loop.yielding import Yielder
from anchor.fsm.mvcc.revision_bump import is_from_long_history
from anchor.node.consistency import Consistency
from anchor.node.recorders.load_meter import ETCD_JSON, GRPC, Position
from anchor.node.watch.unsynced import ChunkCache, HistoryChunk
from anchor.replica.errors import Compacted, Forbidden, NodeError, NoLeader, Unauthenticated
from anchor.security.access_policy import current_caller
from anchor.settings import WATCH_PROGRESS_MS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.services.watch_events import EventFormat
    from anchor.etcd.services.watch_sender import Send
    from anchor.node.watch.fan_out import WatchScope
    from anchor.node.watch.paged_payload import Payload

MAX_UNSENT_BYTES = 64 << 10
"""This many bytes of events may be queued for a client, or a reference to one larger payload."""

MAX_STREAM_WATCHES = 100_000
MAX_WATCHES = (
    200_000  # on all streams of a node, by the rule of :mod:`anchor.conventions.client_limits`
)
_FEW_WATCHES = 100  # a stream that ends releases so many without a greenlet

_SHARED_COST_BYTES = 40  # of a payload that is already queued for another watch

READ_INDEX_SECONDS = 1.0  # how long a new watch waits for a read index
LEADERLESS_RETRY_SECONDS = 0.2  # retry interval of unsynced watches while there is no leader
MAX_UNSENT_RESPONSES = 100  # with more queued responses, the client's requests are not read

_RANGE_EMPTY = "mvcc: watcher range is empty"
_DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"
_INTERNAL = cancel_reason(EtcdError(Code.INTERNAL, CLIENT_MESSAGE))
_DENIED = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
_COMPACTED = "etcdserver: mvcc: required revision has been compacted"


def _stream_error(cause: NodeError) -> EtcdError:
    """Return the error that ends a stream, with the reason if its credentials were revoked."""
    caller = current_caller.get()
    error = denial_to_etcd_error(cause, caller.token)
    if isinstance(cause, Unauthenticated) and caller.revocation:
        return EtcdError(error.code, f"{error.text}: {caller.revocation}")
    return error


class WatchService:
    """The ``Watch`` service."""

    def __init__(
        self, context: ServiceContext, progress_seconds: float = WATCH_PROGRESS_MS / 1000
    ) -> None:
        self.context = context
        self.progress_seconds = progress_seconds
        self.history = ChunkCache(context.store.watches)
        self.responses = SharedResponses(context)
        self.counts = ClientCounts()
        self.streams: set[_WatchStream] = set()

    def use(self) -> LimitUse:
        """Return the use of the node's limit on watches."""
        return self.counts.use("watches", MAX_WATCHES)

    def stream_use(self) -> LimitUse:
        """Return the use of the fullest stream."""
        count, client = max((each.count_and_client for each in self.streams), default=(0, ""))
        return LimitUse("watches_per_stream", MAX_STREAM_WATCHES, count, client, count)

    def watch(
        self, requests: Iterator[pb.WatchRequest], send: Send, *, as_json: bool = False
    ) -> None:
        """Serve a stream until the client disconnects. Raises an EtcdError if the node ends it.

        Responses with events reach ``send`` encoded: as protobuf, or as lines of the JSON gateway.
        """
        self.context.require_revisions()
        _WatchStream(self, send, as_json=as_json).serve(requests)


class _WatchStream:
    """The watches of one stream, and its queue of unsent responses."""

    def __init__(self, service: WatchService, send: Send, *, as_json: bool) -> None:
        self._service = service
        self._service_context = service.context
        self._store = service.context.store
        self._send = send
        self._as_json = as_json
        self._events = EventSender(service.context, service.history, service.responses, send)
        self._cache_use: ExitStack | None = None  # while queued events refer to the cache
        self._greenlet = getcurrent()
        self._is_open = True
        self._client = client_name(current_caller.get().name, client_address.get())
        self._watchers: dict[int, Watcher] = {}
        self._next_watch_id = 0
        self._unsent: deque[pb.WatchResponse | QueuedEvents] = deque()
        self._unsent_bytes = 0
        self._sending: QueuedEvents | None = None
        self._has_unsent = Event()
        self._is_drained = Event()
        self._unsynced: deque[Watcher] = deque()
        self._leaderless: list[Watcher] = []  # unsynced only because there is no leader
        self._has_unsynced = Event()
        self._catch_up_greenlet: gevent.Greenlet[..., None] | None = None
        self._context = copy_context()
        self._progress = ProgressReporter(
            self._store.watches, self._watchers, self._queue_progress, self._await_client
        )

    @property
    def count_and_client(self) -> tuple[int, str]:
        """The number of watches, and their client."""
        return len(self._watchers), self._client

    def serve(self, requests: Iterator[pb.WatchRequest]) -> None:
        """Start handling requests, and send queued responses until the stream ends."""
        reader = spawn_with_context(self._handle_requests, requests)
        self._register_cancellation()
        lagging = self._store.watches.lagging
        self._service.streams.add(self)
        try:
            while True:
                self._mark_lagging()
                while self._unsent:
                    self._send_next()
                if self._catch_up_greenlet is None:
                    lagging.discard(self)
                self._release_cache()
                self._is_drained.set()
                self._has_unsent.wait()
                self._has_unsent.clear()
        finally:
            self._is_open = False
            lagging.discard(self)
            self._release_cache()
            self._store.watches.cancel_call(self._on_watches_cancelled)
            self._service.streams.discard(self)
            reader.kill(block=False)
            self._progress.close()
            if self._catch_up_greenlet is not None:
                self._catch_up_greenlet.kill(block=False)
            # Break the reference cycles, so that many finished streams cause no long collection.
            del self._greenlet, self._progress
            for references in (self._unsent, self._unsynced, self._leaderless):
                references.clear()
            if len(self._watchers) > _FEW_WATCHES:
                gevent.spawn(self._remove_all, Yielder())  # this greenlet may be killed again
            else:
                self._remove_all(None)

    def _remove_all(self, yielder: Yielder | None) -> None:
        while self._watchers:
            self._release(self._watchers.popitem()[1])
            if yielder is not None:
                yielder.maybe_yield()

    def _release(self, watcher: Watcher) -> None:
        watcher.unsubscribe(self._store.watches)
        self._service.counts.remove(self._client)

    def _mark_lagging(self) -> None:
        self._store.watches.lagging.add(self, ETCD_JSON if self._as_json else GRPC)

    def _send_next(self) -> None:
        response = self._unsent.popleft()
        if isinstance(response, pb.WatchResponse):
            self._send(response)
            return
        self._unsent_bytes -= response.cost
        self._sending = response
        try:
            self._events.send(response)
        except Compacted:
            self._cancel_unsent(response.watcher, response.after)
        finally:
            self._sending = None

    def position(self) -> Position | None:
        """Return the position of the watch whose events are sent next, if any is behind."""
        queued = (each for each in self._unsent if isinstance(each, QueuedEvents))
        if (events := self._sending or next(queued, None)) is not None:
            return Position(*events.watcher.scope, events.after)
        if self._unsynced:
            return Position(*self._unsynced[0].scope, self._unsynced[0].revision)
        return None

    def _cancel_unsent(self, watcher: Watcher, after: int) -> None:
        """End a watch whose queued events were compacted, before anything that would skip them."""
        watcher.revision = after
        self._cancel_compacted(watcher)
        others: deque[pb.WatchResponse | QueuedEvents] = deque()
        while True:  # until its cancellation, which was queued just now or earlier
            queued = self._unsent.popleft()
            if isinstance(queued, QueuedEvents):
                if queued.watcher is watcher:
                    self._unsent_bytes -= queued.cost
                else:
                    others.append(queued)
            elif queued.watch_id != watcher.watch_id or queued.created:
                others.append(queued)
            elif queued.canceled:
                self._unsent.extendleft(reversed((queued, *others)))
                return

    def _release_cache(self) -> None:
        if self._cache_use is not None:
            self._cache_use.close()
            self._cache_use = None

    def _enqueue(self, response: pb.WatchResponse | QueuedEvents) -> None:
        self._unsent.append(response)
        self._is_drained.clear()
        self._has_unsent.set()

    def _queue_response(self, response: pb.WatchResponse, revision: int = 0) -> None:
        """Queue a response without events, at this revision or else the current one."""
        response.header.CopyFrom(self._service_context.header(revision))
        self._enqueue(response)

    def _queue_progress(self, watch_id: int, revision: int) -> None:
        self._queue_response(pb.WatchResponse(watch_id=watch_id), revision)

    def _await_client(self) -> None:
        """Block while the client leaves many responses unread."""
        if len(self._unsent) > MAX_UNSENT_RESPONSES:
            self._is_drained.wait()

    def _queue_events(self, watcher: Watcher, payload: Payload, revision: int) -> None:
        """Queue the events after ``watcher.revision``, up to this revision."""
        size, cost = len(payload), self._cost_of(payload)
        if size > MAX_UNSENT_BYTES:
            if self._cache_use is None:
                self._cache_use = ExitStack()
                self._cache_use.enter_context(self._service.history)
            cache_key = watcher.scope, watcher.event_format, watcher.revision
            self._service.history.put(cache_key, HistoryChunk(payload, revision))
            payload = b""
        self._unsent_bytes += cost
        self._enqueue(QueuedEvents(watcher, watcher.revision, revision, size, payload, cost))
        watcher.idle_ticks = 0

    def _try_send(self, watcher: Watcher, payload: Payload) -> bool:
        """Send a small payload if nothing is queued and the client keeps up."""
        if not isinstance(payload, bytes) or len(payload) > MAX_UNSENT_BYTES:
            return False
        if self._is_drained.is_set() and self._events.try_send(watcher, payload):
            watcher.idle_ticks = 0
            return True
        return False

    def _cost_of(self, payload: Payload) -> int:
        last = self._unsent[-1] if self._unsent else None
        is_shared = isinstance(last, QueuedEvents) and last.payload is payload
        return _SHARED_COST_BYTES if is_shared else len(payload)

    def offer(self, watcher: Watcher, payload: bytes, revision: int) -> bool:
        """Send or queue the events. Return False if the send queue is full."""
        if not self._is_open or self._try_send(watcher, payload):
            return True
        # The range has not changed between the last delivery and this payload.
        watcher.revision = max(watcher.revision, batch_at(payload).first_revision - 1)
        if self._unsent_bytes and self._unsent_bytes + self._cost_of(payload) > MAX_UNSENT_BYTES:
            return False
        self._queue_events(watcher, payload, revision)
        return True

    def mark_unsynced(self, watcher: Watcher, payload: bytes = b"", revision: int = 0) -> None:
        """Hand a watch to the catch-up greenlet. A payload that did not fit is cached for it."""
        watcher.is_synced = False
        if not self._is_open:
            return
        if payload:
            cache_key = watcher.scope, watcher.event_format, watcher.revision
            self._service.history.put(cache_key, HistoryChunk(payload, revision))
        self._unsynced.append(watcher)
        if not self._has_unsynced.is_set():
            self._has_unsynced.set()
        if self._catch_up_greenlet is None:
            # This may run on the event loop, which lacks the caller's identity.
            self._catch_up_greenlet = gevent.spawn(self._context.copy().run, self._catch_up)

    def resume(self, watcher: Watcher) -> None:
        """Start a watch that was waiting for a future revision.

        If the node ended the wait early, or the watch cannot subscribe to live events, it is marked
        as unsynced instead.
        """
        is_synced = False
        if self._is_open and watcher.revision <= self._store.state.revision:
            with suppress(NodeError):
                is_synced = self._subscribe(watcher)
        if not is_synced:
            self.mark_unsynced(watcher)

    def _register_cancellation(self) -> None:
        if self._is_open:
            self._store.watches.call_at(UNREACHABLE_REVISION, self._on_watches_cancelled)

    def _on_watches_cancelled(self) -> None:
        """Handle the node cancelling all watches.

        Without a leader they keep waiting, as in etcd.
        """
        try:
            self._store.watches.check()
        except NoLeader:
            get_hub().loop.run_callback(self._register_cancellation)
        except NodeError as error:
            self._fail(error)

    def _fail(self, cause: Exception) -> None:
        """End the stream by raising the error in its greenlet."""
        error = _stream_error(cause) if isinstance(cause, NodeError) else cause

        def throw() -> None:
            if self._is_open:
                self._greenlet.throw(error)

        get_hub().loop.run_callback(throw)

    def _handle_requests(self, requests: Iterator[pb.WatchRequest]) -> None:
        """Handle requests in order. Pause while the client leaves many responses unread."""
        try:
            for request in requests:
                kind = request.WhichOneof("request_union")
                if kind == "create_request":
                    self._create(request.create_request)
                elif kind == "cancel_request":
                    self._cancel(request.cancel_request.watch_id)
                elif kind == "progress_request":
                    self._progress.request()
                self._await_client()
        except Exception as error:  # noqa: BLE001 - any error ends the call
            self._fail(error)

    def _create(self, request: pb.WatchCreateRequest) -> None:
        """Create a watch, or queue a response that rejects it."""
        parsed = parse_watch_request(request, as_json=self._as_json)
        watch_id, start = request.watch_id, request.start_revision
        if start < 0:
            reason = _COMPACTED
        elif parsed is None:
            scope, event_format = scope_to_authorize(request.key, request.range_end)
            reason = self._denial(scope, event_format) or _RANGE_EMPTY
        else:
            reason = self._objection(watch_id, *parsed)
        if parsed is None or reason:
            self._reject(reason)
            return
        if not start or start > self._store.state.revision + 1:
            self._read_barrier()
        if not self._is_open:
            return
        with suppress(NoLeader):  # a node that cannot apply must not report a stale revision
            self._store.watches.check()
        # Revision 1 is the empty store and has no events.
        revision = max(1, start - 1) if start else self._store.state.revision
        scope, event_format = parsed
        event_format = event_format.starting_at(start, self._store.state.compacted)
        watch_id = watch_id or self._allocate_watch_id()
        watcher = Watcher(self, watch_id, scope, event_format, revision)
        watcher.start_revision, watcher.wants_progress = start, request.progress_notify
        if watcher.wants_progress:
            self._progress.notify_periodically(self._service.progress_seconds)
        self._watchers[watcher.watch_id] = watcher
        self._service.counts.add(self._client)
        self._queue_response(pb.WatchResponse(watch_id=watcher.watch_id, created=True))
        is_abandoned = is_from_long_history(start, self._store.state.revision)
        if is_abandoned or 0 < start < self._store.state.compacted:
            self._cancel_with(
                watcher, pb.WatchResponse(compact_revision=self._store.state.compacted)
            )
        elif not self._subscribe(watcher):
            self.mark_unsynced(watcher)

    def _reject(self, reason: str) -> None:
        """Reject a watch. A client without valid credentials learns nothing about the cluster."""
        rejection = pb.WatchResponse(watch_id=ALL_WATCHES, created=True, canceled=True)
        rejection.cancel_reason = reason
        if self._store.watches.checks_permissions and current_caller.get().permissions is None:
            rejection.header.SetInParent()
            self._enqueue(rejection)
        else:
            self._queue_response(rejection)

    def _objection(self, watch_id: int, scope: WatchScope, event_format: EventFormat) -> str:
        """Return the reason to reject a well-formed watch, or ""."""
        if watch_id and watch_id in self._watchers:
            return _DUPLICATE_ID
        if denial := self._denial(scope, event_format):
            return denial
        counts = self._service.counts
        if len(self._watchers) >= MAX_STREAM_WATCHES:
            problem = f"a stream allows {MAX_STREAM_WATCHES}"
        elif not counts.admits(MAX_WATCHES, self._client):
            held = counts.held_by(self._client)
            problem = f"this node allows {MAX_WATCHES}, and {self._client} holds {held}"
        else:
            return ""
        return f"etcdserver: too many watches: {problem}; cancel some, or watch a prefix"

    def _denial(self, scope: WatchScope, event_format: EventFormat) -> str:
        """Return the reason why the caller may not watch these keys, or ""."""
        try:
            self._store.watches.authorize_watch(scope, event_format)
        except (Forbidden, Unauthenticated) as error:
            return cancel_reason(denial_to_etcd_error(error, current_caller.get().token))
        return ""

    def _allocate_watch_id(self) -> int:
        while self._next_watch_id in self._watchers:
            self._next_watch_id += 1
        self._next_watch_id += 1
        return self._next_watch_id - 1

    def _read_barrier(self) -> None:
        """Catch up with the leader, so that a new watch skips writes acknowledged before it."""
        if self._store.state.leader_id is not None:
            with suppress(NodeError):
                self._store.read(b"", Consistency.LINEARIZABLE, READ_INDEX_SECONDS)

    def _cancel(self, watch_id: int) -> None:
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            self._release(watcher)
            self._queue_response(pb.WatchResponse(watch_id=watch_id, canceled=True))

    def _subscribe(self, watcher: Watcher) -> bool:
        """Subscribe a watch now or at its future start. Return False if it must catch up first."""
        watches = self._store.watches
        if watcher.revision > self._store.state.revision:
            watches.call_at(watcher.revision, watcher.on_start_revision)
            return True
        try:
            watcher.is_synced = watches.subscribe(
                watcher, watcher.scope, watcher.event_format, watcher.revision
            )
        except NoLeader:
            return False
        except Forbidden:
            # etcd's Go client reports the error of a stream, but drops the reason for which a
            # running watch is canceled. So the stream ends, unless other watches may continue.
            if len(self._watchers) == 1:
                raise
            self._cancel_with(watcher, pb.WatchResponse(cancel_reason=_DENIED))
            return True
        return watcher.is_synced

    def _catch_up(self) -> None:
        """Advance the unsynced watches round-robin until none is left."""
        yielder = Yielder()
        try:
            with self._service.history:
                while self._unsynced or self._leaderless:
                    if not self._unsynced:
                        self._await_leader()
                    watcher = self._unsynced.popleft()
                    if watcher.is_open and not self._subscribe(watcher):
                        self._advance(watcher)
                    yielder.maybe_yield()
        except Exception as error:  # noqa: BLE001 - any error ends the call
            self._fail(error)
        finally:
            self._catch_up_greenlet = None
            if self._is_drained.is_set():
                self._store.watches.lagging.discard(self)

    def _await_leader(self) -> None:
        """Wait until the leaderless watches can continue, or another watch becomes unsynced."""
        self._has_unsynced.clear()
        while not self._has_unsynced.wait(LEADERLESS_RETRY_SECONDS) and self._is_stuck():
            pass
        if not self._unsynced or not self._is_stuck():
            self._unsynced.extend(self._leaderless)
            self._leaderless.clear()

    def _is_stuck(self) -> bool:
        """Return whether there is still no leader, and no change for the leaderless watches."""
        try:
            self._store.watches.check()
        except NoLeader:
            return self._leaderless[0].revision == self._store.state.revision
        return False

    def _advance(self, watcher: Watcher) -> None:
        """Queue the next chunk of history, once the client has read the previous responses."""
        # up to date, but it cannot subscribe without a leader
        if watcher.revision == self._store.state.revision:
            self._leaderless.append(watcher)
            return
        self._mark_lagging()
        self._is_drained.wait()
        self._service.history.sending_time.take_turn()
        try:
            part = self._service.history.after(
                (watcher.scope, watcher.event_format, watcher.revision)
            )
        except Compacted:
            self._cancel_compacted(watcher)
            return
        except NodeError:
            raise
        except Exception as error:  # noqa: BLE001 - the stream's other watches continue
            report("a watch", error)
            self._cancel_with(watcher, pb.WatchResponse(cancel_reason=_INTERNAL))
            return
        if watcher.is_open:
            if part.payload and not self._try_send(watcher, part.payload):
                self._queue_events(watcher, part.payload, part.revision)
            watcher.revision = part.revision
            if not self._subscribe(watcher):  # By its next turn, a write may have left it behind.
                self._unsynced.append(watcher)

    def _cancel_compacted(self, watcher: Watcher) -> None:
        """Cancel a watch whose next events were compacted."""
        # A watch from ``compact_revision`` must succeed, so that has to be after the revision that
        # failed here.
        oldest = max(self._store.state.compacted, watcher.revision + 2)
        self._cancel_with(watcher, pb.WatchResponse(compact_revision=oldest))

    def _cancel_with(self, watcher: Watcher, response: pb.WatchResponse) -> None:
        if watcher.is_open:
            del self._watchers[watcher.watch_id]
            self._release(watcher)
            response.watch_id, response.canceled = watcher.watch_id, True
            self._queue_response(response)
