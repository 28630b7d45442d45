"""One of the watches of a stream."""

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
    """What a watcher calls of its stream. Nothing of it waits."""

    def offer(self, watcher: Watcher, payload: bytes, revision: int) -> bool:
        """Send these events; False if too much is on its way already."""

    def report(self, watcher: Watcher, revision: int) -> None:
        """Say that this one has missed nothing up to there."""

    def leave_behind(self, watcher: Watcher, payload: bytes = b"", revision: int = 0) -> None:
        """Let it read on; it could not take this payload, which goes up to there."""

    def resume(self, watcher: Watcher) -> None:
        """Have it told, now that what it wants comes next; or the node ends all who wait."""


class Watcher:
    """It is told of changes in its range: a :class:`anchor.node.watch.fan_out.Follower`.

    ``known`` is a revision up to which its client is told all, or begins to care.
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
        self.reports_after = 0.0  # so many seconds without events; 0 if it never does
        self.is_open = True
        self.keeps_up = False
        self._told_at = time.monotonic()

    def leave(self, watches: Watches) -> None:
        """Be told no more."""
        self.is_open = self.keeps_up = False
        watches.leave(self, self.scope, self.form)
        watches.forget(self.arrive)

    def told(self) -> None:
        """Note that something is sent."""
        if self.reports_after:
            self._told_at = time.monotonic()

    def arrive(self) -> None:
        """Begin: what it wants comes next, or the node ends all who wait."""
        self._stream.resume(self)

    # ----------------------------------------------------------------- as a Follower, on the hub

    def take(self, payload: bytes, revision: int) -> bool:
        """Send it, unless the client is slow to read."""
        if payload:
            # Nothing in its range changed since it was told last, but what is in here.
            self.known = max(self.known, batch_at(payload).first_revision - 1)
            if not self._stream.offer(self, payload, revision):
                self._stream.leave_behind(self, payload, revision)
                return False
        elif self.reports_after and time.monotonic() >= self._told_at + self.reports_after:
            self._stream.report(self, revision)
        self.known = revision
        return True

    def fall_behind(self, revision: int) -> None:
        """Read on from there, or from where it began since."""
        self.known = max(self.known, revision)
        self._stream.leave_behind(self)

    def end(self, why: NodeError) -> None:  # noqa: ARG002 - the stream asks for itself
        """Be told no more, unless there is a leader again."""
        self._stream.leave_behind(self)
