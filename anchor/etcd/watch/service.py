"""``Watch``: any number of watches on one stream.

Each follows the node's changes by itself, as one of HTTP does: while it keeps up it is told of them
at once, and those of the same keys share what is written down. What a client has not read yet is
little: then its watches fall behind, and read on from the history once it has. Three greenlets
serve a stream:

- the call's own sends, and waits while the client does not read;
- one does what the client asks for, in order;
- one, while any watch is behind, takes them forward in turn, a part of the history each.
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
"""How long it is quiet before a watch with ``progress_notify`` is told that it missed nothing. With
etcd it is twice that; but here the past is forgotten by itself, after 600 s if nobody says
otherwise, and who comes back with the revision that it was told last shall find what follows."""

UNSENT_BYTES = 64 << 10
"""This many bytes of events may be queued for a client, or a reference to one larger payload."""

LEADER_SECONDS = 1.0  # so long a new watch waits to hear how far the leader is
LEADERLESS_SECONDS = 0.2  # and those without a leader, before they look again
PROGRESS_TURNS = 100  # so long a request for progress waits for those who are being told
UNSENT_ANSWERS = 100  # who has so many to read is not heard until then

ALL_WATCHES = -1  # whom an answer is about that is about none in particular
_RANGE_EMPTY = "mvcc: watcher range is empty"
_NUMBER_TAKEN = "mvcc: duplicate watch ID provided on the WatchStream"
_DENIED = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
_FORGOTTEN = "etcdserver: mvcc: required revision has been compacted"


class Watching:
    """The call."""

    def __init__(self, member: Member, progress_seconds: float = PROGRESS_SECONDS) -> None:
        self.member = member
        self.progress_seconds = progress_seconds
        self.parts = Parts(member.store.watches)

    def watch(
        self, requests: Iterator[pb.WatchRequest], send: Send, *, as_json: bool = False
    ) -> None:
        """Tell of changes until the client is gone; raises an EtcdError if this node ends it.

        Responses with events reach ``send`` encoded: as protobuf, or as lines of the JSON gateway.
        """
        self.member.count_revisions()
        _Stream(self, send, as_json=as_json).serve(requests)


class _Stream:
    """The watches of one client, and what it has not read yet."""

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
        self._leaderless: list[Watcher] = []  # behind too, but have read all there is
        self._has_behind = Event()
        self._catching_up: gevent.Greenlet[..., None] | None = None
        self._context = copy_context()

    # ----------------------------------------------------------------- sending

    def serve(self, requests: Iterator[pb.WatchRequest]) -> None:
        """Do what the client asks for, and send it what there is."""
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
        """Send an answer without events, as of now or of a revision."""
        answer.header.CopyFrom(self._member.header(revision))
        self._put(answer)

    def _tell(self, watcher: Watcher, payload: bytes, revision: int) -> None:
        """Queue the events after ``watcher.known`` up to this revision."""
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

    # ----------------------------------------------------------------- for its watchers

    def offer(self, watcher: Watcher, payload: bytes, revision: int) -> bool:
        """Send these events; False if too much is on its way already."""
        if self._unsent_bytes and self._unsent_bytes + len(payload) > UNSENT_BYTES:
            return False
        self._tell(watcher, payload, revision)
        return True

    def report(self, watcher: Watcher, revision: int) -> None:
        """Say that this one has missed nothing up to there."""
        self._say(pb.WatchResponse(watch_id=watcher.number), revision)
        watcher.told()

    def leave_behind(self, watcher: Watcher, payload: bytes = b"", revision: int = 0) -> None:
        """Let it read on; it could not take this payload, which goes up to there."""
        watcher.keeps_up = False
        if payload:
            place = watcher.scope, watcher.form, watcher.known
            self._owner.parts.keep(place, Part(payload, revision))
        self._behind.append(watcher)
        self._has_behind.set()
        if self._catching_up is None:
            # Perhaps from the hub, which does not know who asks.
            self._catching_up = gevent.spawn(self._context.copy().run, self._catch_up)

    def resume(self, watcher: Watcher) -> None:
        """Have it told, now that what it wants comes next; or the node ends all who wait."""
        keeps_up = False
        if watcher.known <= self._store.revision:
            with suppress(NodeError):
                keeps_up = self._follow(watcher)
        if not keeps_up:
            self.leave_behind(watcher)

    # ----------------------------------------------------------------- ending

    def _await_end(self) -> None:
        if self._is_open:
            self._store.watches.call_at(NEVER, self._look)

    def _look(self) -> None:
        """See why the node ends all watches: without a leader they wait, as etcd's do."""
        try:
            self._store.watches.check()
        except NoLeader:
            get_hub().loop.run_callback(self._await_end)
        except NodeError as error:
            self._fail(error)

    def _fail(self, why: Exception) -> None:
        """End the stream, wherever its greenlet waits."""
        error = refusal_of(why) if isinstance(why, NodeError) else why

        def end() -> None:
            if self._is_open:
                self._greenlet.throw(error)

        get_hub().loop.run_callback(end)

    # ----------------------------------------------------------------- what the client asks for

    def _read(self, requests: Iterator[pb.WatchRequest]) -> None:
        """Do it, in order. Who asks on and on without reading has to wait."""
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
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends the call
            self._fail(error)

    def _create(self, request: pb.WatchCreateRequest) -> None:
        """Begin a watch."""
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
        # Nothing has changed at revision 1, which is that of an empty store.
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
        """Get as far as the cluster is: what was answered before is no news to who asked."""
        if self._store.leader_id is not None:
            with suppress(NodeError):
                self._store.read(b"", Consistency.LINEARIZABLE, LEADER_SECONDS)

    def _cancel(self, number: int) -> None:
        watcher = self._watchers.pop(number, None)
        if watcher is not None:
            watcher.leave(self._store.watches)
            self._say(pb.WatchResponse(watch_id=number, canceled=True))

    def _report_all(self) -> None:
        """Say how far all watches are, if they keep up."""
        watches = self._store.watches
        watches.tell()
        turns = 0
        while watches.is_telling and turns < PROGRESS_TURNS:
            give_way()
            turns += 1
        keep_up = [watcher.keeps_up for watcher in self._watchers.values()]
        if keep_up and all(keep_up) and not watches.is_telling:
            self._say(pb.WatchResponse(watch_id=ALL_WATCHES), watches.revision)

    # ----------------------------------------------------------------- those that are behind

    def _follow(self, watcher: Watcher) -> bool:
        """Have it told from now on, or once it cares; False if it has to read on first."""
        watches = self._store.watches
        if watcher.known > self._store.revision:
            watches.call_at(watcher.known, watcher.arrive)
            return True
        try:
            watcher.keeps_up = watches.follow(watcher, watcher.scope, watcher.form, watcher.known)
        except NoLeader:
            return False
        except (Forbidden, Unauthenticated):  # it may no longer
            self._end(watcher, pb.WatchResponse(cancel_reason=_DENIED))
            return True
        return watcher.keeps_up

    def _catch_up(self) -> None:
        """Take all who are behind forward in turn, until none is."""
        try:
            with self._owner.parts:
                while self._behind or self._leaderless:
                    if not self._behind:
                        self._await_leader()
                    watcher = self._behind.popleft()
                    if watcher.is_open and not self._follow(watcher):
                        self._advance(watcher)
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends the call
            self._fail(error)
        finally:
            self._catching_up = None

    def _await_leader(self) -> None:
        """Wait a little, but for nobody who has something to read."""
        self._has_behind.clear()
        self._has_behind.wait(LEADERLESS_SECONDS)
        self._behind.extend(self._leaderless)
        self._leaderless.clear()

    def _advance(self, watcher: Watcher) -> None:
        """Send a part of the history, once the client has read what there was."""
        if watcher.known == self._store.revision:  # and nobody is told without a leader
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
        """End a watch: what it should be told next is forgotten."""
        # Who begins there is told all; it may be that this one wanted to, and was not.
        oldest = max(self._store.compacted, watcher.known + 2)
        self._end(watcher, pb.WatchResponse(compact_revision=oldest))

    def _end(self, watcher: Watcher, gone: pb.WatchResponse) -> None:
        if watcher.is_open:
            del self._watchers[watcher.number]
            watcher.leave(self._store.watches)
            gone.watch_id, gone.canceled = watcher.number, True
            self._say(gone)
