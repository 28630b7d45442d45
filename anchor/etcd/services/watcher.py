"""One watch of a watch stream."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.event_loop.yielding import Yielder, yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.etcd.services.watch_events import EventFormat
    from anchor.node.watch.fan_out import WatchHub, WatchScope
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

    The fan-out calls its subscribers on the event loop.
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


ALL_WATCHES = -1
"""The watch ID of a response that is not about one watch."""

_TICKS_PER_INTERVAL = 2  # so that a watch is never silent for longer than the interval
_MANY_WATCHES = 100  # a request for more yields, because a client can send thousands at once


class ProgressReporter:
    """Sends the notifications of one stream.

    ``queue`` takes a watch ID and a revision, and does not block. ``await_client`` blocks while the
    client leaves many responses unread.

    A notification is a response without events. One for revision N promises that no event up to N
    follows it. Clients resume after N, and kube-apiserver serves consistent lists from its cache
    once it has one. N must not be lower than an event that was already sent either, because a
    client that resumed there would get that event twice.

    Notifications share the stream's queue with the events, so it is enough that the events are
    *queued* first. They use only local state: no read index, and no leader.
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
