"""A limited resource that requests wait for in order, and that stalled holders give up."""

from __future__ import annotations

import time
from collections import deque
from typing import Protocol

from gevent.event import Event

_POLL_SECONDS = 0.005


class Holder(Protocol):
    """A response that holds a share of a budget."""

    def reclaim(self) -> None:
        """Release the share, now or soon, if the client is stalled. Others are waiting."""


class Budget:
    """``limit`` units of a resource. A share larger than the limit is granted alone."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0
        self._shares: dict[Holder, int] = {}
        self._queue: deque[Event] = deque()

    @property
    def waiting(self) -> int:
        """The number of requests that wait for a share."""
        return len(self._queue)

    def try_acquire(self, holder: Holder, size: int) -> bool:
        """Take a share if that needs no waiting. The holder must not have one already."""
        if self._queue or not self._fits(size):
            return False
        self._grant(holder, size)
        return True

    def acquire(
        self, holder: Holder, size: int, timeout_seconds: float, *, first: bool = False
    ) -> bool:
        """Wait for a share, ahead of all others if ``first``. Return False after the timeout."""
        deadline, turn, queue = time.monotonic() + timeout_seconds, Event(), self._queue
        queue.insert(0 if first else len(queue), turn)
        try:
            while not (queue[0] is turn and self._reclaim_until_fits(size)):
                left = deadline - time.monotonic()
                if left <= 0:
                    return False
                # Only the head of the queue looks for holders that have stalled since.
                turn.wait(min(left, _POLL_SECONDS) if queue[0] is turn else left)
                turn.clear()
            self._grant(holder, size)
            return True
        finally:
            queue.remove(turn)
            self._wake()

    def release(self, holder: Holder) -> None:
        """Return the holder's share, if it has one."""
        self.used -= self._shares.pop(holder, 0)
        self._wake()

    def _reclaim_until_fits(self, size: int) -> bool:
        for holder in list(self._shares):
            if self._fits(size):
                break
            holder.reclaim()
        return self._fits(size)

    def _fits(self, size: int) -> bool:
        return not self.used or self.used + size <= self.limit

    def _grant(self, holder: Holder, size: int) -> None:
        self._shares[holder] = size
        self.used += size

    def _wake(self) -> None:
        if self._queue:
            self._queue[0].set()
