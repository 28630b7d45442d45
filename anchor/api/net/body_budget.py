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

if TYPE_CHECKING:
    from collections.abc import Callable


class _Waiting(NamedTuple):
    """A queued request; ``outcome`` is True if it was admitted and False if it timed out."""

    size: int
    deadline: float
    outcome: AsyncResult[bool]


class Capacity:
    """Limits the bytes in use. ``clock`` returns seconds; call ``expire`` periodically."""

    def __init__(self, limit_bytes: int, clock: Callable[[], float]) -> None:
        self._limit_bytes = limit_bytes
        self._clock = clock
        self._taken_bytes = 0
        self._line: deque[_Waiting] = deque()

    @property
    def is_contended(self) -> bool:
        """Whether any request is waiting."""
        return bool(self._line)

    def take(self, size: int, patience_seconds: float = 0.0) -> None:
        """Reserve ``size`` bytes; raises Problem (503) if they are not free within the timeout.

        A size above the limit is admitted when nothing else is reserved.
        """
        if not self._line and self._has(size):
            self._taken_bytes += size
            return
        waiting = _Waiting(size, self._clock() + patience_seconds, AsyncResult())
        if patience_seconds:
            self._line.append(waiting)
        if not patience_seconds or not waiting.outcome.get():
            detail = "too many large values are in flight on this node; nothing was done"
            raise Problem(503, "overloaded", detail, retryable=True)

    def give_back(self, size: int) -> None:
        """Release ``size`` bytes and admit waiting requests in order."""
        self._taken_bytes -= size
        self._serve()

    def expire(self) -> None:
        """Reject the waiting requests whose timeout has passed."""
        now = self._clock()
        while self._line and self._line[0].deadline <= now:
            self._line.popleft().outcome.set(False)
        self._serve()

    def _serve(self) -> None:
        while self._line and self._has(self._line[0].size):
            waiting = self._line.popleft()
            self._taken_bytes += waiting.size
            waiting.outcome.set(True)

    def _has(self, size: int) -> bool:
        return not self._taken_bytes or self._taken_bytes + size <= self._limit_bytes
