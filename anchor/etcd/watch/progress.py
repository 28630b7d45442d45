"""Progress notifications: responses without events that say how far a watch has got.

A notification for revision N promises that no event up to N follows it. Clients resume after N, and
kube-apiserver serves consistent lists from its cache once it has one. N must not be lower than an
event that was already sent either, because a client that resumed there would get that event twice.

Notifications share the stream's queue with the events, so it is enough that the events are *queued*
first. They use only local state: no read index, and no leader.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.system.yielding import Yielder, yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.etcd.watch.watcher import Watcher
    from anchor.node.watch.fan_out import WatchHub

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
        return watcher.start_revision <= newest and (
            watcher.is_synced or watcher.revision == newest
        )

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
