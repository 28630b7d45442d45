"""Collects the requests of a frontend into batches for the main process.

It uses the node's group-commit policy (:mod:`anchor.node.batching.policy`): clients that got their
responses together tend to return together, so a short wait saves a message. While a batch is in
flight the next one fills, but only briefly, so that a batch that waits for a leader delays no
other.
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

BATCH_BYTES = 512 << 10  # the size of a log entry, unless a single write is larger
PATIENCE_SECONDS = 0.005  # the longest wait for the batches in flight
BUSY_SECONDS = 0.02
"""The longest time that a frontend fills a batch while its event loop is never idle.

It has served some hundred requests by then; smaller batches would only cost the main process more.
"""


class Gatherer(Generic[Kind, Together]):
    """Batches reads or writes. Requests of the same ``Kind`` share a batch.

    ``send`` is called with each batch. Call ``answered`` once all its requests have completed.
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
        """Add a request to the open batch of its kind."""
        batch = self._gathering.get(kind)
        if batch is not None and batch.size_bytes + len(command) > BATCH_BYTES:
            self._leave()
            batch = None
        if batch is None:
            batch = self._gathering[kind] = self._begin()
        batch.add(key, command, waiter)
        self._look_soon()

    def _look_soon(self) -> None:
        """Check at the end of this loop iteration whether to send the open batches."""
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
        """Remove and return the batches that have not been sent."""
        gathering, self._gathering = self._gathering, {}
        return gathering

    def answered(self, batch: Together) -> None:
        """Record that all requests of a batch have completed."""
        self._under_way -= 1
        self._pace.round_ended(batch.count, self._count())
        if self._gathering:
            self._look_soon()
