"""Requests gather in a front process, and leave together.

They go by the pace of a member's own rounds (:mod:`anchor.node.batching.policy`): those who were answered
together come back together, and to wait for them a moment makes one message of two. While messages
are under way others gather, but not for long: one that waits for a leader, say, holds nobody up.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

from gevent import get_hub

from anchor.node.batching.idle_flush import OnceIdle
from anchor.node.batching.policy import QUIET_SECONDS, Gathering
from anchor.node.sync import Alarm

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.frontend.batches import Requests
    from anchor.replica.writes import Pending

Kind = TypeVar("Kind")
Together = TypeVar("Together", bound="Requests")

BATCH_BYTES = 512 << 10  # so much may become an entry of the log, or a single write
PATIENCE_SECONDS = 0.005  # with those that are under way
BUSY_SECONDS = 0.02
"""So long a process that is never idle gathers. It has answered some hundred by then: to send less
would cost the owner more, and nobody is answered sooner by a process that has too much to do."""


class Gatherer(Generic[Kind, Together]):
    """Gathers reads, or writes; those of one kind leave together, as ``begin`` makes them.

    ``send`` is called with each; ``answered`` has to be called once all of it is.
    """

    def __init__(
        self, begin: Callable[[], Together], send: Callable[[Kind, Together], None]
    ) -> None:
        self._begin = begin
        self._send = send
        self._gathering: dict[Kind, Together] = {}
        self._under_way = 0
        self._looks_soon = False
        quiet = Alarm(QUIET_SECONDS, self._look)
        self._pace = OnceIdle(Gathering(quiet.set), self._look, BUSY_SECONDS)
        self._patience = Alarm(PATIENCE_SECONDS, self._leave)

    def add(self, waiter: Pending, kind: Kind, key: bytes, command: bytes = b"") -> None:
        """Take a request in for somebody who waits for its answer."""
        batch = self._gathering.get(kind)
        if batch is not None and batch.size_bytes + len(command) > BATCH_BYTES:
            self._leave()
            batch = None
        if batch is None:
            batch = self._gathering[kind] = self._begin()
        batch.add(key, command, waiter)
        self._look_soon()

    def _look_soon(self) -> None:
        """See at the end of the hub's turn whether it is time to leave."""
        if not self._looks_soon:
            self._looks_soon = True
            get_hub().loop.run_callback(self._look)

    def _look(self) -> None:
        self._looks_soon = False
        if not self._gathering:
            return
        if self._under_way:
            self._patience.set()
        elif self._pace.may_begin(self._count()):
            self._leave()

    def _count(self) -> int:
        return sum([batch.count for batch in self._gathering.values()])

    def _leave(self) -> None:
        for kind, batch in self.take().items():
            self._under_way += 1
            self._send(kind, batch)

    def take(self) -> dict[Kind, Together]:
        """Give what has gathered, which leaves no more."""
        gathering, self._gathering = self._gathering, {}
        return gathering

    def answered(self, batch: Together) -> None:
        """Note that all of this was answered."""
        self._under_way -= 1
        self._pace.round_ended(batch.count, self._count())
        if self._gathering:
            self._look_soon()
