"""A limited resource that requests wait for: bytes of memory, or slots.

Every limit is an instance of its own. A request that held a share of one pool while it waited for
more of the same pool could deadlock.

Waiters are served in order. They may be divided into queues, such as one for each connection, which
are served round-robin. A connection with many waiting requests then delays a request of another
connection by only one of them.
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict
from typing import TYPE_CHECKING, Protocol

from gevent.event import Event

from anchor.event_loop.request_trace import Queueing

if TYPE_CHECKING:
    from collections.abc import Callable

_RECLAIM_POLL_SECONDS = 0.005
_CANCELLATION_POLL_SECONDS = 1.0
_MIN_WAIT_SECONDS = 0.1  # a clock may advance in steps
_PRIORITY = -1  # the key of the queue that is served before the others


class _Waiter:
    """A queued request. ``is_granted`` is None while it waits."""

    __slots__ = ("is_granted", "owner", "queue", "size", "wakeup")

    def __init__(self, owner: object, size: int, queue: int) -> None:
        self.owner = self if owner is None else owner
        self.size = size
        self.queue = queue
        self.is_granted: bool | None = None
        self.wakeup = Event()


class Budget:
    """``limit`` units of a resource. A share larger than the limit is granted alone.

    ``clock`` returns the seconds that timeouts are measured in.
    """

    def __init__(self, limit: int, clock: Callable[[], float] = time.monotonic) -> None:
        self.limit = limit
        self.used = 0
        self.waiting = 0  # the number of requests that wait for a share
        self._clock = clock
        self._queues: OrderedDict[int, OrderedDict[object, _Waiter]] = OrderedDict()

    @property
    def is_exhausted(self) -> bool:
        """Whether a request is waiting, or more than the limit is in use."""
        return bool(self.waiting) or self.used > self.limit

    def is_available(self, size: int) -> bool:
        """Return whether ``reserve`` would succeed without waiting."""
        return not self.waiting and (not self.used or self.used + size <= self.limit)

    def reserve(
        self, size: int, timeout_seconds: float = math.inf, *, owner: object = None
    ) -> bool:
        """Wait for a share. Return False after the timeout, or if ``owner`` is cancelled."""
        if self.is_available(size):
            self.used += size
            return True
        return timeout_seconds > 0 and self._wait(_Waiter(owner, size, 0), timeout_seconds)

    def release(self, size: int) -> None:
        """Return a share, and pass it on to the waiters. A negative size overdraws the budget."""
        self.used -= size
        while self.waiting:
            waiter = self._head()
            waiter.wakeup.set()
            if self.used and self.used + waiter.size > self.limit:
                return
            self.used += waiter.size
            self._queues.move_to_end(waiter.queue)
            self._dequeue(waiter, is_granted=True)

    def cancel(self, owner: object) -> None:
        """End the owner's ``reserve``, if it is waiting."""
        if self.waiting and (waiter := self._queues[0].get(owner)):
            self._give_up(waiter)

    def _wait(
        self, waiter: _Waiter, timeout_seconds: float, poll: Callable[[], float] | None = None
    ) -> bool:
        """``poll`` runs whenever the waiter wakes up, and returns how long it may sleep."""
        deadline = self._clock() + timeout_seconds
        self._queues.setdefault(waiter.queue, OrderedDict())[waiter.owner] = waiter
        self.waiting += 1
        try:
            while True:
                seconds = poll() if poll else math.inf
                if waiter.is_granted is not None or (remaining := deadline - self._clock()) <= 0:
                    return bool(waiter.is_granted)
                seconds = min(seconds, max(remaining, _MIN_WAIT_SECONDS))
                waiter.wakeup.clear()
                with Queueing():
                    waiter.wakeup.wait(None if seconds == math.inf else seconds)
        except BaseException:
            if waiter.is_granted:
                self.release(waiter.size)
            raise
        finally:
            if waiter.is_granted is None:
                self._give_up(waiter)

    def _give_up(self, waiter: _Waiter) -> None:
        self._dequeue(waiter, is_granted=False)
        waiter.wakeup.set()
        self.release(0)

    def _dequeue(self, waiter: _Waiter, *, is_granted: bool) -> None:
        queue = self._queues[waiter.queue]
        del queue[waiter.owner]
        if not queue:
            del self._queues[waiter.queue]
        self.waiting -= 1
        waiter.is_granted = is_granted

    def _head(self) -> _Waiter:
        queue = self._queues.get(_PRIORITY) or next(iter(self._queues.values()))
        return next(iter(queue.values()))


class Holder(Protocol):
    """A response that holds a share of a budget."""

    def reclaim(self) -> None:
        """Release the share, now or soon, if the client is stalled. Others are waiting."""

    def check_cancelled(self) -> None:
        """Raise an exception if the client no longer waits for the response."""


class ReclaimingBudget(Budget):
    """A budget that knows the holder of each share, so that waiters can ask for stalled ones."""

    def __init__(self, limit: int) -> None:
        super().__init__(limit)
        self._shares: dict[Holder, int] = {}

    def try_acquire(self, holder: Holder, size: int) -> bool:
        """Take a share if that needs no waiting. The holder must not have one already."""
        if is_reserved := self.reserve(size, 0):
            self._shares[holder] = size
        return is_reserved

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
        self.release(size)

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
        waiter = _Waiter(holder, size, _PRIORITY if first else connection_id)

        def poll() -> float:
            holder.check_cancelled()
            # Only the head of the queue looks for holders that have stalled since.
            if waiter.is_granted or self._head() is not waiter:
                return _CANCELLATION_POLL_SECONDS
            self.release(0)  # a small request that has gone to the front may fit already
            for other in list(self._shares):
                if not waiter.is_granted:
                    other.reclaim()
            return _RECLAIM_POLL_SECONDS

        if is_granted := self._wait(waiter, timeout_seconds, poll):
            self._shares[holder] = size
        return is_granted

    def release_share(self, holder: Holder) -> None:
        """Return the holder's share, if it has one."""
        self.release(self._shares.pop(holder, 0))
