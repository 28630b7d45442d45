"""A limited resource that requests wait for, and that stalled holders give up.

Each connection has its own FIFO queue, and the queues are served round-robin. A connection with
many waiting requests therefore delays a request of another connection by only one of them.
"""

from __future__ import annotations

import time
from collections import OrderedDict, deque
from typing import Protocol

from gevent.event import Event

from anchor.system.request_trace import Queueing

_POLL_SECONDS = 0.005
_CANCELLATION_POLL_SECONDS = 1.0
_PRIORITY = -1  # the key of the queue that is served before those of the connections


class Holder(Protocol):
    """A response that holds a share of a budget."""

    def reclaim(self) -> None:
        """Release the share, now or soon, if the client is stalled. Others are waiting."""

    def check_cancelled(self) -> None:
        """Raise an exception if the client no longer waits for the response."""


class Budget:
    """``limit`` units of a resource. A share larger than the limit is granted alone."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0
        self._shares: dict[Holder, int] = {}
        self.waiting = 0  # the number of requests that wait for a share
        self._queues: OrderedDict[int, deque[Event]] = OrderedDict()

    def try_acquire(self, holder: Holder, size: int) -> bool:
        """Take a share if that needs no waiting. The holder must not have one already."""
        if self.waiting or not self._fits(size):
            return False
        self._grant(holder, size)
        return True

    def try_grow(self, holder: Holder, size: int) -> bool:
        """Add to the holder's share, which may be empty, if that stays within the limit."""
        if self.waiting or self.used + size > self.limit:
            return False
        self._shares[holder] = self._shares.get(holder, 0) + size
        self.used += size
        return True

    def shrink(self, holder: Holder, size: int) -> None:
        """Return up to this much of the holder's share."""
        size = min(size, self._shares[holder])
        self._shares[holder] -= size
        self.used -= size
        self._wake()

    def acquire(
        self,
        holder: Holder,
        size: int,
        timeout_seconds: float,
        *,
        connection_id: int = 0,
        first: bool = False,
    ) -> bool:
        """Wait for a share, ahead of all others if ``first``. Return False after the timeout.

        Raises what ``holder.check_cancelled`` raises.
        """
        deadline, wakeup = time.monotonic() + timeout_seconds, Event()
        key = _PRIORITY if first else connection_id
        queue = self._queues.setdefault(key, deque())
        queue.append(wakeup)
        self.waiting += 1
        try:
            while True:
                holder.check_cancelled()
                # Only the head of the queue looks for holders that have stalled since.
                is_head = self._head() is wakeup
                if is_head and self._reclaim_until_fits(size):
                    self._grant(holder, size)
                    self._queues.move_to_end(key)
                    return True
                remaining = deadline - time.monotonic()
                if remaining <= 0:
                    return False
                interval = _POLL_SECONDS if is_head else _CANCELLATION_POLL_SECONDS
                with Queueing():
                    wakeup.wait(min(remaining, interval))
                wakeup.clear()
        finally:
            self.waiting -= 1
            queue.remove(wakeup)
            if not queue:
                del self._queues[key]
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

    def _head(self) -> Event:
        return (self._queues.get(_PRIORITY) or next(iter(self._queues.values())))[0]

    def _wake(self) -> None:
        if self.waiting:
            self._head().set()
