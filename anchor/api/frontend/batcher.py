"""Collects the requests of a frontend into batches for the main process.

It uses the node's group-commit policy (:mod:`anchor.node.batching.policy`): clients that got their
responses together tend to return together, so a short wait saves a message. While a batch is in
flight the next one fills, but only briefly, so that a batch that waits for a leader delays no
other.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

from gevent import get_hub

from anchor.node.batching.idle_flush import IdleFlushPolicy
from anchor.node.batching.policy import QUIET_SECONDS, GroupCommitPolicy
from anchor.node.sync import Timer

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.frontend.batches import Batch
    from anchor.replica.writes import Pending

Kind = TypeVar("Kind")
BatchT = TypeVar("BatchT", bound="Batch")

MAX_BATCH_BYTES = 512 << 10  # the size of a log entry, unless a single write is larger
IN_FLIGHT_WAIT_SECONDS = 0.005  # the longest wait for the batches in flight
BUSY_WAIT_SECONDS = 0.02
"""The longest time that a frontend fills a batch while its event loop is never idle.

It has served some hundred requests by then; smaller batches would only cost the main process more.
"""


class Batcher(Generic[Kind, BatchT]):
    """Batches reads or writes. Requests of the same ``Kind`` share a batch.

    ``send`` is called with each batch. Call ``completed`` once all its requests have completed.
    """

    def __init__(
        self, new_batch: Callable[[], BatchT], send: Callable[[Kind, BatchT], None]
    ) -> None:
        self._new_batch = new_batch
        self._send = send
        self._open_batches: dict[Kind, BatchT] = {}
        self._in_flight = 0
        self._check_scheduled = False
        quiet_timer = Timer(QUIET_SECONDS, self._check)
        self._policy = IdleFlushPolicy(
            GroupCommitPolicy(quiet_timer.set), self._check, BUSY_WAIT_SECONDS
        )
        self._wait_timer = Timer(IN_FLIGHT_WAIT_SECONDS, self._send_all)

    def add(
        self, waiter: Pending, kind: Kind, key: bytes, command: bytes = b"", author: bytes = b""
    ) -> None:
        """Add a request to the open batch of its kind."""
        batch = self._open_batches.get(kind)
        if batch is not None and batch.size_bytes + len(command) > MAX_BATCH_BYTES:
            self._send_all()
            batch = None
        if batch is None:
            batch = self._open_batches[kind] = self._new_batch()
        batch.add(key, command, waiter, author)
        self._schedule_check()

    def _schedule_check(self) -> None:
        """Check at the end of this loop iteration whether to send the open batches."""
        if not self._check_scheduled:
            self._check_scheduled = True
            get_hub().loop.run_callback(self._check)

    def _check(self) -> None:
        self._check_scheduled = False
        if not self._open_batches:
            return
        if self._in_flight:
            self._wait_timer.set()
        elif self._policy.may_begin(self._count()):
            self._send_all()

    def _count(self) -> int:
        return sum([batch.count for batch in self._open_batches.values()])

    def _send_all(self) -> None:
        for kind, batch in self.take_unsent().items():
            self._in_flight += 1
            self._send(kind, batch)

    def take_unsent(self) -> dict[Kind, BatchT]:
        """Remove and return the batches that have not been sent."""
        batches, self._open_batches = self._open_batches, {}
        return batches

    def completed(self, batch: BatchT) -> None:
        """Record that all requests of a batch have completed."""
        self._in_flight -= 1
        self._policy.round_ended(batch.count, self._count())
        if self._open_batches:
            self._schedule_check()
