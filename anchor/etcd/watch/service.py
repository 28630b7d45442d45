"""The ``Watch`` RPC: any number of watches on one stream.

Each watch subscribes to the node's changes separately, like an HTTP watch. A *synced* watch gets
changes as they are applied, and watches on the same keys share the encoded events. The send queue
is small: when it is full, watches become *unsynced* and replay the history once the client has read
the queue. Three greenlets serve a stream:

- the call's own greenlet sends responses, and blocks while the client is not reading;
- one handles the client's requests in order;
- one, while any watch is unsynced, advances those watches round-robin by one chunk of history each.
"""

from __future__ import annotations

from collections import deque
from contextlib import ExitStack, suppress
from contextvars import copy_context
from typing import TYPE_CHECKING

import gevent
from gevent import get_hub, getcurrent
from gevent.event import Event

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import refusal_of
from anchor.etcd.require_leader import NEVER
from anchor.etcd.watch.events import asked_by
from anchor.etcd.watch.sending import EventSender, QueuedEvents
from anchor.etcd.watch.watcher import Watcher
from anchor.node.consistency import Consistency
from anchor.node.watch.unsynced import Part, Parts
from anchor.replica.errors import Compacted, Forbidden, NodeError, NoLeader, Unauthenticated
from anchor.system.context_spawn import spawn_on_behalf
from anchor.system.yielding import give_way

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.etcd.context import Member
    from anchor.etcd.watch.events import EventFormat
    from anchor.etcd.watch.sending import Send
    from anchor.node.watch.fan_out import Scope

PROGRESS_SECONDS = 300.0
"""The idle time after which a watch with ``progress_notify`` gets a progress notification.

etcd uses twice this. anchor compacts history automatically, by default after 600 s, and a client
must be able to resume from the last revision that it received.
"""

UNSENT_BYTES = 64 << 10
"""This many bytes of events may be queued for a client, or a reference to one larger payload."""

LEADER_SECONDS = 1.0  # how long a new watch waits for a read index
LEADERLESS_SECONDS = 0.2  # retry interval of unsynced watches while there is no leader
PROGRESS_TURNS = 100  # loop iterations that a progress request waits for a running fan-out
UNSENT_ANSWERS = 100  # with more queued responses, the client's requests are not read

ALL_WATCHES = -1  # the watch ID of a response that is not about one watch
_RANGE_EMPTY = "mvcc: watcher range is empty"
_NUMBER_TAKEN = "mvcc: duplicate watch ID provided on the WatchStream"
_DENIED = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
_FORGOTTEN = "etcdserver: mvcc: required revision has been compacted"


class Watching:
    """The ``Watch`` service."""

    def __init__(self, member: Member, progress_seconds: float = PROGRESS_SECONDS) -> None:
        self.member = member
        self.progress_seconds = progress_seconds
        self.parts = Parts(member.store.watches)

    def watch(
        self, requests: Iterator[pb.WatchRequest], send: Send, *, as_json: bool = False
    ) -> None:
        """Serve a stream until the client disconnects. Raises an EtcdError if the node ends it.

        Responses with events reach ``send`` encoded: as protobuf, or as lines of the JSON gateway.
        """
        self.member.count_revisions()
        _Stream(self, send, as_json=as_json).serve(requests)


class _Stream:
    """The watches of one stream, and its queue of unsent responses."""

    def __init__(self, owner: Watching, send: Send, *, as_json: bool) -> None:
        self._owner = owner
        self._member = owner.member
        self._store = owner.member.store
        self._send = send
        self._as_json = as_json
        self._events = EventSender(owner.member, owner.parts, send)
        self._cache_use: ExitStack | None = None  # while queued events refer to the cache
        self._greenlet = getcurrent()
        self._is_open = True
        self._watchers: dict[int, Watcher] = {}
        self._next_number = 0
        self._unsent: deque[pb.WatchResponse | QueuedEvents] = deque()
        self._unsent_bytes = 0
        self._has_news = Event()
        self._has_read_all = Event()
        self._behind: deque[Watcher] = deque()
        self._leaderless: list[Watcher] = []  # unsynced only because there is no leader
        self._has_behind = Event()
        self._catching_up: gevent.Greenlet[..., None] | None = None
        self._context = copy_context()

    # --- Sending ---

    def serve(self, requests: Iterator[pb.WatchRequest]) -> None:
        """Start handling requests, and send queued responses until the stream ends."""
        reading = spawn_on_behalf(self._read, requests)
        self._await_end()
        try:
            while True:
                while self._unsent:
                    self._send_next()
                self._release_cache()
                self._has_read_all.set()
                self._has_news.wait()
                self._has_news.clear()
        finally:
            self._is_open = False
            self._release_cache()
            self._store.watches.forget(self._look)
            for watcher in self._watchers.values():
                watcher.leave(self._store.watches)
            reading.kill(block=False)
            if self._catching_up is not None:
                self._catching_up.kill(block=False)

    def _send_next(self) -> None:
        answer = self._unsent.popleft()
        if isinstance(answer, pb.WatchResponse):
            self._send(answer)
            return
        self._unsent_bytes -= answer.size
        try:
            self._events.send(answer)
        except Compacted:
            self._cancel_unsent(answer.watcher, answer.after)

    def _cancel_unsent(self, watcher: Watcher, after: int) -> None:
        """End a watch whose queued events were compacted, before anything that would skip them."""
        watcher.known = after
        self._forget(watcher)
        others: deque[pb.WatchResponse | QueuedEvents] = deque()
        while True:  # until its cancellation, which was queued just now or earlier
            queued = self._unsent.popleft()
            if isinstance(queued, QueuedEvents):
                if queued.watcher is watcher:
                    self._unsent_bytes -= queued.size
                else:
                    others.append(queued)
            elif queued.watch_id != watcher.number or queued.created:
                others.append(queued)
            elif queued.canceled:
                self._unsent.extendleft(reversed((queued, *others)))
                return

    def _release_cache(self) -> None:
        if self._cache_use is not None:
            self._cache_use.close()
            self._cache_use = None

    def _put(self, answer: pb.WatchResponse | QueuedEvents) -> None:
        self._unsent.append(answer)
        self._has_read_all.clear()
        self._has_news.set()

    def _say(self, answer: pb.WatchResponse, revision: int = 0) -> None:
        """Queue a response without events, at this revision or else the current one."""
        answer.header.CopyFrom(self._member.header(revision))
        self._put(answer)

    def _tell(self, watcher: Watcher, payload: bytes, revision: int) -> None:
        """Queue the events after ``watcher.revision``, up to this revision."""
        size = len(payload)
        if size > UNSENT_BYTES:
            if self._cache_use is None:
                self._cache_use = ExitStack()
                self._cache_use.enter_context(self._owner.parts)
            place = watcher.scope, watcher.form, watcher.known
            self._owner.parts.keep(place, Part(payload, revision))
            payload = b""
        self._unsent_bytes += size
        self._put(QueuedEvents(watcher, watcher.known, revision, size, payload))
        watcher.told()

    # --- Callbacks from watchers ---

    def offer(self, watcher: Watcher, payload: bytes, revision: int) -> bool:
        """Queue the events. Return False if the send queue is full."""
        if self._unsent_bytes and self._unsent_bytes + len(payload) > UNSENT_BYTES:
            return False
        self._tell(watcher, payload, revision)
        return True

    def report(self, watcher: Watcher, revision: int) -> None:
        """Queue a progress notification for this watch."""
        self._say(pb.WatchResponse(watch_id=watcher.number), revision)
        watcher.told()

    def leave_behind(self, watcher: Watcher, payload: bytes = b"", revision: int = 0) -> None:
        """Hand a watch to the catch-up greenlet. A payload that did not fit is cached for it."""
        watcher.keeps_up = False
        if payload:
            place = watcher.scope, watcher.form, watcher.known
            self._owner.parts.keep(place, Part(payload, revision))
        self._behind.append(watcher)
        self._has_behind.set()
        if self._catching_up is None:
            # This may run on the hub, which lacks the caller's identity.
            self._catching_up = gevent.spawn(self._context.copy().run, self._catch_up)

    def resume(self, watcher: Watcher) -> None:
        """Subscribe a watch whose start revision is next, or whose wait the node has cancelled."""
        keeps_up = False
        if watcher.known <= self._store.revision:
            with suppress(NodeError):
                keeps_up = self._follow(watcher)
        if not keeps_up:
            self.leave_behind(watcher)

    # --- Termination ---

    def _await_end(self) -> None:
        if self._is_open:
            self._store.watches.call_at(NEVER, self._look)

    def _look(self) -> None:
        """Handle the node cancelling all watches.

        Without a leader they keep waiting, as in etcd.
        """
        try:
            self._store.watches.check()
        except NoLeader:
            get_hub().loop.run_callback(self._await_end)
        except NodeError as error:
            self._fail(error)

    def _fail(self, why: Exception) -> None:
        """End the stream by raising the error in its greenlet."""
        error = refusal_of(why) if isinstance(why, NodeError) else why

        def end() -> None:
            if self._is_open:
                self._greenlet.throw(error)

        get_hub().loop.run_callback(end)

    # --- Requests from the client ---

    def _read(self, requests: Iterator[pb.WatchRequest]) -> None:
        """Handle requests in order. Pause while the client leaves many responses unread."""
        try:
            for request in requests:
                kind = request.WhichOneof("request_union")
                if kind == "create_request":
                    self._create(request.create_request)
                elif kind == "cancel_request":
                    self._cancel(request.cancel_request.watch_id)
                elif kind == "progress_request":
                    self._report_all()
                if len(self._unsent) > UNSENT_ANSWERS:
                    self._has_read_all.wait()
        except Exception as error:  # noqa: BLE001 - any error ends the call
            self._fail(error)

    def _create(self, request: pb.WatchCreateRequest) -> None:
        """Create a watch, or queue a response that rejects it."""
        asked = asked_by(request, as_json=self._as_json)
        number, start = request.watch_id, request.start_revision
        why = ""
        if start < 0:
            why = _FORGOTTEN
        elif asked is None:
            why = _RANGE_EMPTY
        elif number and number in self._watchers:
            why = _NUMBER_TAKEN
        elif not self._may_follow(*asked):
            why = _DENIED
        if asked is None or why:
            refused = pb.WatchResponse(created=True, canceled=True, cancel_reason=why)
            refused.watch_id = ALL_WATCHES
            self._say(refused)
            return
        if not start or start > self._store.revision + 1:
            self._hear_from_leader()
        with suppress(NoLeader):  # a node that cannot apply must not report a stale revision
            self._store.watches.check()
        # Revision 1 is the empty store and has no events.
        known = max(1, start - 1) if start else self._store.revision
        watcher = Watcher(self, number or self._free_number(), *asked, known)
        watcher.reports_after = self._owner.progress_seconds if request.progress_notify else 0.0
        self._watchers[watcher.number] = watcher
        self._say(pb.WatchResponse(watch_id=watcher.number, created=True))
        if start and start < self._store.compacted:
            self._forget(watcher)
        elif not self._follow(watcher):
            self.leave_behind(watcher)

    def _may_follow(self, scope: Scope, form: EventFormat) -> bool:
        try:
            self._store.watches.check_may_follow(scope, form)
        except (Forbidden, Unauthenticated):
            return False
        return True

    def _free_number(self) -> int:
        while self._next_number in self._watchers:
            self._next_number += 1
        self._next_number += 1
        return self._next_number - 1

    def _hear_from_leader(self) -> None:
        """Catch up with the leader, so that a new watch skips writes acknowledged before it."""
        if self._store.leader_id is not None:
            with suppress(NodeError):
                self._store.read(b"", Consistency.LINEARIZABLE, LEADER_SECONDS)

    def _cancel(self, number: int) -> None:
        watcher = self._watchers.pop(number, None)
        if watcher is not None:
            watcher.leave(self._store.watches)
            self._say(pb.WatchResponse(watch_id=number, canceled=True))

    def _report_all(self) -> None:
        """Respond to a progress request, but only if all watches are synced."""
        watches = self._store.watches
        watches.tell()
        turns = 0
        while watches.is_telling and turns < PROGRESS_TURNS:
            give_way()
            turns += 1
        keep_up = [watcher.keeps_up for watcher in self._watchers.values()]
        if keep_up and all(keep_up) and not watches.is_telling:
            self._say(pb.WatchResponse(watch_id=ALL_WATCHES), watches.revision)

    # --- Unsynced watches ---

    def _follow(self, watcher: Watcher) -> bool:
        """Subscribe a watch now or at its future start. Return False if it must catch up first."""
        watches = self._store.watches
        if watcher.known > self._store.revision:
            watches.call_at(watcher.known, watcher.arrive)
            return True
        try:
            watcher.keeps_up = watches.follow(watcher, watcher.scope, watcher.form, watcher.known)
        except NoLeader:
            return False
        except (Forbidden, Unauthenticated):  # its permission was revoked
            self._end(watcher, pb.WatchResponse(cancel_reason=_DENIED))
            return True
        return watcher.keeps_up

    def _catch_up(self) -> None:
        """Advance the unsynced watches round-robin until none is left."""
        try:
            with self._owner.parts:
                while self._behind or self._leaderless:
                    if not self._behind:
                        self._await_leader()
                    watcher = self._behind.popleft()
                    if watcher.is_open and not self._follow(watcher):
                        self._advance(watcher)
        except Exception as error:  # noqa: BLE001 - any error ends the call
            self._fail(error)
        finally:
            self._catching_up = None

    def _await_leader(self) -> None:
        """Pause before retrying the leaderless watches, unless another watch becomes unsynced."""
        self._has_behind.clear()
        self._has_behind.wait(LEADERLESS_SECONDS)
        self._behind.extend(self._leaderless)
        self._leaderless.clear()

    def _advance(self, watcher: Watcher) -> None:
        """Queue the next chunk of history, once the client has read the previous responses."""
        # up to date, but it cannot subscribe without a leader
        if watcher.known == self._store.revision:
            self._leaderless.append(watcher)
            return
        self._has_read_all.wait()
        self._owner.parts.take_turn()
        try:
            part = self._owner.parts.after((watcher.scope, watcher.form, watcher.known))
        except Compacted:
            self._forget(watcher)
            return
        if watcher.is_open:
            if part.payload:
                self._tell(watcher, part.payload, part.revision)
            watcher.known = part.revision
            self._behind.append(watcher)

    def _forget(self, watcher: Watcher) -> None:
        """Cancel a watch whose next events were compacted."""
        # A watch from ``compact_revision`` must succeed, so that has to be after the revision that
        # failed here.
        oldest = max(self._store.compacted, watcher.known + 2)
        self._end(watcher, pb.WatchResponse(compact_revision=oldest))

    def _end(self, watcher: Watcher, gone: pb.WatchResponse) -> None:
        if watcher.is_open:
            del self._watchers[watcher.number]
            watcher.leave(self._store.watches)
            gone.watch_id, gone.canceled = watcher.number, True
            self._say(gone)
