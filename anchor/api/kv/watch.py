"""``GET /watch``: streams changes, live or starting from an earlier revision."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, NamedTuple

from gevent import get_hub

from anchor.api.http.query import revision_of
from anchor.api.http.responses import bad_request
from anchor.api.http.revision_header import check_history
from anchor.api.kv.listing import parameters_of
from anchor.api.kv.watch_format import ChangeFormat
from anchor.api.net.streaming import TakenOver
from anchor.fsm import KEY_PREFIX
from anchor.node.consistency import Consistency
from anchor.node.watch.fan_out import PROGRESS_SECONDS, Scope
from anchor.node.watch.unsynced import Part, Parts
from anchor.replica.errors import Compacted, NodeError

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.api.net.connections import Connection
    from anchor.api.net.watch_limit import Places
    from anchor.api.store import Store

_PARAMETERS = ("key", "prefix", "since", "previous")
_END = b"0\r\n\r\n"
_PIECE_BYTES = 4 << 10
_BOOLEANS = {b"true": True, b"false": False}


class Watch:
    """``/watch``."""

    def __init__(self, store: Store, limits: Limits, places: Places) -> None:
        self._store = store
        self._limits = limits
        self.parts = Parts(store.watches)
        self.places = places

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Start a watch stream; raises Problem or NodeError."""
        query: str = req.env["QUERY_STRING"]
        asked = parameters_of(query.encode("latin-1"), _PARAMETERS)
        scope = _scope_of(asked)
        as_events = "text/event-stream" in (req.get_header("Accept") or "")
        last_seen = req.get_header("Last-Event-ID") if as_events else None
        since = last_seen.encode("latin-1") if last_seen else asked.get("since")
        previous = _BOOLEANS.get(asked.get("previous", b"false"))
        if previous is None:
            raise bad_request("previous is true or false")
        self._store.watches.check_may_follow(scope, ChangeFormat())
        try:
            revision = self._begin_at(None if since is None else revision_of(since, "since"))
        except NodeError as error:
            if not (as_events and error.retryable):
                raise
            # A browser gives up after any status but 200. This way it reconnects, perhaps
            # elsewhere.
            form = ChangeFormat(as_events=True, chunked=False)
            place = form.awaited(int(since)) if since else b""
            resp.data = b"retry: 1000\n" + place + form.ended(error)
            _begin(resp, self._store.revision, as_events=True)
            return
        _begin(resp, revision, as_events=as_events)
        if req.method == "HEAD":
            resp.stream = iter(())
            return
        self.places.check()
        chunked = req.env["SERVER_PROTOCOL"] != "HTTP/1.0"
        form = ChangeFormat(previous, as_events, chunked)
        resp.stream = TakenOver(Watcher(self, self._store, scope, form, revision))

    def _begin_at(self, since: int | None) -> int:
        """Return the revision after which the watch starts; raises Problem or NodeError."""
        store = self._store
        check_history(store, self._limits.request_timeout)
        store.watches.check()
        if since is None:
            # Skip the writes that were acknowledged before this request.
            store.read(b"", Consistency.LINEARIZABLE, self._limits.request_timeout)
            return store.revision
        # The changes at the compaction revision are still available, but no earlier ones.
        if since < store.compacted - 1 or not store.watches.tells_after(since):
            raise Compacted(store.compacted)
        return since


class _Unsent(NamedTuple):
    """The part of a batch that a client has not accepted: ``chunk``, then more if ``has_more``."""

    piece: bytes
    is_more: bool
    after: int
    revision: int
    offset: int


class Watcher:
    """One HTTP watch stream. While it is synced, the hub sends events and its greenlet sleeps."""

    __slots__ = (
        "_connection",
        "_ended",
        "_form",
        "_is_open",
        "_owner",
        "_revision",
        "_scope",
        "_store",
        "_told_at",
        "_unsent",
        "chunked",
    )
    _connection: Connection  # set by ``serve``

    def __init__(
        self, owner: Watch, store: Store, scope: Scope, form: ChangeFormat, revision: int
    ) -> None:
        self._owner = owner
        self._store = store
        self._scope = scope
        self._form = form
        self._revision = revision  # the client has all changes up to this revision
        self._unsent: _Unsent | None = None
        self._told_at = 0.0
        self._ended: NodeError | None = None
        self._is_open = False
        self.chunked = form.chunked

    def close(self) -> None:
        """Unsubscribe and release the watch slot."""
        if self._is_open:
            self._is_open = False
            self._owner.places.taken -= 1
            self._store.watches.leave(self, self._scope, self._form)

    # ----------------------------------------------------------------- on its own greenlet

    def serve(self, connection: Connection) -> None:
        """Stream changes until the client disconnects or the node cancels the watch."""
        self._connection = connection
        self._is_open = True
        self._owner.places.taken += 1
        try:
            if not self._await_beginning():
                return
            if self._form.as_events:  # gives the client a revision to resume from
                connection.send_patiently(self._form.reached(self._revision))
            is_there = True
            while is_there:
                with self._owner.parts:
                    self._catch_up()
                is_there = connection.rest()
        except NodeError as error:
            connection.send_patiently(self._form.ended(error) + (_END if self.chunked else b""))
            connection.linger()

    def _await_beginning(self) -> bool:
        """Wait until this node reaches the start revision. Return False if the client disconnects.

        No progress event is sent meanwhile: a client that resumed from this node's older revision
        would receive events that it already has.
        """
        store, connection = self._store, self._connection
        if store.revision >= self._revision:
            return True
        if self._form.as_events:
            connection.send_patiently(self._form.awaited(self._revision))
        store.watches.call_at(self._revision, connection.rouse)
        quiet = get_hub().loop.timer(PROGRESS_SECONDS, PROGRESS_SECONDS)
        quiet.start(connection.rouse)
        try:
            while connection.rest():
                store.watches.check()
                if store.revision >= self._revision:
                    return True
                connection.send_patiently(self._form.awaited(self._revision))
            return False
        finally:
            quiet.close()
            store.watches.forget(connection.rouse)

    def _catch_up(self) -> None:
        """Send the missed changes from history, then subscribe to live ones; raises NodeError."""
        self._told_at = time.monotonic()
        unsent, self._unsent = self._unsent, None
        if unsent is not None:
            self._connection.send_patiently(unsent.piece)
            if unsent.is_more:
                self._send(unsent.after, unsent.revision, unsent.offset)
        if self._ended is not None:
            raise self._ended
        while not self._store.watches.follow(self, self._scope, self._form, self._revision):
            self._owner.parts.take_turn()
            self._revision = self._send(self._revision)
            if time.monotonic() >= self._told_at + PROGRESS_SECONDS:
                self._connection.send_patiently(self._form.reached(self._revision))
                self._told_at = time.monotonic()

    def _send(self, after: int, revision: int | None = None, offset: int = 0) -> int:
        """Send the batch after a revision, from a byte offset. Return its last revision.

        While the client is stalled, only one small chunk is held in memory.
        """
        place = self._scope, self._form, after
        while True:
            if offset:
                self._owner.parts.sending_time.wait()
            try:
                payload, revision = self._owner.parts.after(place, revision)
            except Compacted:
                if offset:  # an error cannot be reported in the middle of a line
                    raise ConnectionAbortedError("the events being sent were compacted") from None
                raise
            offset += self._connection.send_now(memoryview(payload)[offset:])
            piece = payload[offset : offset + _PIECE_BYTES]
            offset += len(piece)
            is_all = offset >= len(payload)
            del payload
            if piece:
                self._connection.send_patiently(piece)
            if offset:
                self._told_at = time.monotonic()
            if is_all:
                return revision

    # ----------------------------------------------------------------- callbacks, on the hub

    def take(self, payload: bytes, revision: int) -> bool:
        """Send without blocking. If some bytes remain, wake the greenlet and return False."""
        after, self._revision = self._revision, revision
        sent = self._connection.send_now(payload)
        if sent == len(payload):
            return True
        piece = payload[sent : sent + _PIECE_BYTES]
        offset = sent + len(piece)
        is_more = offset < len(payload)
        if is_more:
            self._owner.parts.keep((self._scope, self._form, after), Part(payload, revision))
        self._unsent = _Unsent(piece, is_more, after, revision, offset)
        self._connection.rouse()
        return False

    def fall_behind(self, revision: int) -> None:
        """Make the greenlet read history after this revision."""
        self._revision = revision
        self._connection.rouse()

    def end(self, why: NodeError) -> None:
        """Make the greenlet report the error and close the stream."""
        self._ended = why
        self._connection.rouse()


def _begin(resp: falcon.Response, revision: int, *, as_events: bool) -> None:
    resp.content_type = "text/event-stream" if as_events else "application/x-ndjson"
    resp.set_header("Cache-Control", "no-store")
    resp.set_header("Vary", "Accept")
    if revision:
        resp.set_header("X-Revision", str(revision))


def _scope_of(asked: dict[str, bytes]) -> Scope:
    if "key" in asked and "prefix" in asked:
        raise bad_request("key and prefix exclude each other")
    if "key" in asked:
        if not asked["key"]:
            raise bad_request("the key is empty")
        return Scope(KEY_PREFIX + asked["key"])
    return Scope(KEY_PREFIX + asked.get("prefix", b""), is_prefix=True)
