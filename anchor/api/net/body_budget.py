"""A memory budget for large request and response bodies, with a FIFO queue.

A large value costs the node milliseconds and several times its size: as a body, as a command and as
part of a log entry. Only a limited number of bytes is therefore admitted at once. Waiting requests
are not read yet, so their bodies stay in the clients' buffers. A request that waits too long is
rejected.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from gevent.event import AsyncResult

from anchor.api.http.responses import Problem
from anchor.system.request_trace import Queueing

if TYPE_CHECKING:
    from collections.abc import Callable


class _Waiter(NamedTuple):
    """A queued request; ``outcome`` is True if it was admitted and False if it timed out."""

    size: int
    deadline: float
    outcome: AsyncResult[bool]


class BodyBudget:
    """Limits the bytes in use. ``clock`` returns seconds; call ``expire`` periodically."""

    def __init__(self, limit_bytes: int, clock: Callable[[], float]) -> None:
        self._limit_bytes = limit_bytes
        self._clock = clock
        self._used_bytes = 0
        self._queue: deque[_Waiter] = deque()

    @property
    def is_contended(self) -> bool:
        """Whether any request is waiting."""
        return bool(self._queue)

    def acquire(self, size: int, timeout_seconds: float = 0.0) -> None:
        """Reserve ``size`` bytes; raises Problem (503) if they are not free within the timeout.

        A size above the limit is admitted when nothing else is reserved.
        """
        if not self._queue and self._fits(size):
            self._used_bytes += size
            return
        waiter = _Waiter(size, self._clock() + timeout_seconds, AsyncResult())
        if timeout_seconds:
            self._queue.append(waiter)
            with Queueing():
                waiter.outcome.wait()
        if not timeout_seconds or not waiter.outcome.get():
            detail = "too many large values are in flight on this node; nothing was done"
            raise Problem(503, "overloaded", detail, retryable=True)

    def release(self, size: int) -> None:
        """Release ``size`` bytes and admit waiting requests in order."""
        self._used_bytes -= size
        self._admit_waiters()

    def expire(self) -> None:
        """Reject the waiting requests whose timeout has passed."""
        now = self._clock()
        while self._queue and self._queue[0].deadline <= now:
            self._queue.popleft().outcome.set(False)
        self._admit_waiters()

    def _admit_waiters(self) -> None:
        while self._queue and self._fits(self._queue[0].size):
            waiter = self._queue.popleft()
            self._used_bytes += waiter.size
            waiter.outcome.set(True)

    def _fits(self, size: int) -> bool:
        return not self._used_bytes or self._used_bytes + size <= self._limit_bytes
