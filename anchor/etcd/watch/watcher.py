"""One watch of a watch stream."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.etcd import etcd_pb2 as pb

if TYPE_CHECKING:
    from anchor.etcd.watch.events import EventFormat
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
