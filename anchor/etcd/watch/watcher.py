"""One watch of a watch stream."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Protocol

from anchor.etcd.watch.fragments import batch_at

if TYPE_CHECKING:
    from anchor.etcd.store import Watches
    from anchor.etcd.watch.events import EventFormat
    from anchor.node.watch.fan_out import Scope
    from anchor.replica.errors import NodeError


class Stream(Protocol):
    """The methods that a watcher calls on its stream. None of them blocks."""

    def offer(self, watcher: Watcher, payload: bytes, revision: int) -> bool:
        """Queue the events. Return False if the send queue is full."""

    def report(self, watcher: Watcher, revision: int) -> None:
        """Queue a progress notification for this watch."""

    def leave_behind(self, watcher: Watcher, payload: bytes = b"", revision: int = 0) -> None:
        """Let the watch catch up from history. ``payload`` has the events that did not fit."""

    def resume(self, watcher: Watcher) -> None:
        """Subscribe a watch whose start revision is next, or whose wait the node has cancelled."""


class Watcher:
    """A subscriber of :mod:`anchor.node.watch.fan_out` for one etcd watch.

    All events up to ``revision`` have been queued for the client, or precede the watch's start.
    """

    __slots__ = (
        "_stream",
        "_told_at",
        "form",
        "is_open",
        "keeps_up",
        "known",
        "number",
        "reports_after",
        "scope",
    )

    def __init__(
        self, stream: Stream, number: int, scope: Scope, form: EventFormat, known: int
    ) -> None:
        self._stream = stream
        self.number = number
        self.scope = scope
        self.form = form
        self.known = known
        self.reports_after = 0.0  # idle seconds before a progress notification; 0 disables them
        self.is_open = True
        self.keeps_up = False
        self._told_at = time.monotonic()

    def leave(self, watches: Watches) -> None:
        """Unsubscribe from the node's changes."""
        self.is_open = self.keeps_up = False
        watches.leave(self, self.scope, self.form)
        watches.forget(self.arrive)

    def told(self) -> None:
        """Restart the idle time for progress notifications."""
        if self.reports_after:
            self._told_at = time.monotonic()

    def arrive(self) -> None:
        """Resume a watch that waited for a future revision. The node also calls this to cancel."""
        self._stream.resume(self)

    # --- Callbacks from the fan-out, on the hub ---

    def take(self, payload: bytes, revision: int) -> bool:
        """Queue the events. Return False, and become unsynced, if the send queue is full."""
        if payload:
            # The range has not changed between the last delivery and this payload.
            self.known = max(self.known, batch_at(payload).first_revision - 1)
            if not self._stream.offer(self, payload, revision):
                self._stream.leave_behind(self, payload, revision)
                return False
        elif self.reports_after and time.monotonic() >= self._told_at + self.reports_after:
            self._stream.report(self, revision)
        self.known = revision
        return True

    def fall_behind(self, revision: int) -> None:
        """Become unsynced, and catch up from this revision or from a later start revision."""
        self.known = max(self.known, revision)
        self._stream.leave_behind(self)

    def end(self, why: NodeError) -> None:  # noqa: ARG002 - the stream checks the cause itself
        """Become unsynced because the node cancelled all watches; resume if a leader returns."""
        self._stream.leave_behind(self)
