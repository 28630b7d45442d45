"""Elections. The holder of a lock is the leader, and its queue key's value identifies it."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.client.core.retry import TimeBudget
from anchor.client.errors import ClientError, Compacted
from anchor.client.http.responses import is_transient

if TYPE_CHECKING:
    from anchor.client.core.backoff import Backoff
    from anchor.client.core.lock_queue import LockQueue
    from anchor.client.core.retry import RetryingCaller
    from anchor.client.core.watch_resume import ResumingWatch
    from anchor.client.entries import Entry
    from anchor.client.http.connections import Stream


@dataclass(frozen=True, slots=True)
class Leader:
    """An election's leader: its campaign value, and a fencing token that grows with each leader."""

    value: bytes
    token: int


def leader_of(entry: Entry | None) -> Leader | None:
    """Return the leader, given the first entry of the lock queue."""
    return None if entry is None else Leader(entry.value, entry.create_revision)


class LeaderObserver:
    """Yields each new leader of an election. The caller must serialize calls.

    It watches the lock queue and rereads its head whenever the leader's key changes or is deleted.
    """

    def __init__(self, caller: RetryingCaller, queue: LockQueue, watch: ResumingWatch) -> None:
        self._caller = caller
        self._queue = queue
        self._watch = watch
        self._first: Entry | None = None
        self._is_known = False  # whether ``_first`` is still the head of the queue
        self._closed = False

    async def start(self) -> None:
        """Start the watch. Call it once, before ``next``."""
        await self._watch.start()

    async def next(self) -> Leader | None:
        """Wait for a leader that differs from the previous one; return None after ``close``."""
        previous = self._first
        while not self._closed:
            if not self._is_known:
                self._first = await self._read_head()
                self._is_known = True
                if self._first is not None and self._first != previous:
                    return leader_of(self._first)
            await self._wait_for_change()
        return None

    async def _wait_for_change(self) -> None:
        """Wait for the next change, and note whether it may have changed the leader."""
        try:
            change = await self._watch.next()
        except Compacted:
            await self._watch.restart()
            self._is_known = False
        else:
            self._is_known = (
                change is not None and self._first is not None and change.key != self._first.key
            )

    async def _read_head(self) -> Entry | None:
        """Read the head of the queue, retrying transient errors indefinitely."""
        backoff: Backoff = self._caller.backoff(TimeBudget.start(math.inf))
        while not self._closed:
            try:
                return await self._queue.first()
            except ClientError as error:
                if not is_transient(error):
                    raise
            await backoff.pause()
        return None

    def close(self) -> None:
        """Stop observing, and wake a pending ``next``."""
        self._closed = True
        self._watch.close()

    def disconnect(self) -> None:
        """Close the connection. No reader may be active."""
        self._watch.disconnect()

    def detach(self) -> Stream | None:
        """Detach the connection and return it."""
        return self._watch.detach()
