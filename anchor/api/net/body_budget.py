"""Memory for large bodies: a limited amount, for which requests wait in line.

A large value costs a node milliseconds and several times its size: as it came, as a command, as
part of an entry. So only so many are taken in at once. The others are not read yet, which costs
next to nothing: their clients' own buffers hold them. Who waits for too long is refused.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from gevent.event import AsyncResult

from anchor.api.http.responses import Problem

if TYPE_CHECKING:
    from collections.abc import Callable


class _Waiting(NamedTuple):
    """A request in line; ``outcome`` is whether it may go on."""

    size: int
    deadline: float
    outcome: AsyncResult[bool]


class Capacity:
    """So many bytes for large bodies. ``clock`` gives seconds; call ``expire`` as they pass."""

    def __init__(self, limit_bytes: int, clock: Callable[[], float]) -> None:
        self._limit_bytes = limit_bytes
        self._clock = clock
        self._taken_bytes = 0
        self._line: deque[_Waiting] = deque()

    @property
    def is_contended(self) -> bool:
        """Whether any request waits."""
        return bool(self._line)

    def take(self, size: int, patience_seconds: float = 0.0) -> None:
        """Take this much; raises a Problem if so much is not free in time.

        What is larger than the limit gets all of it, alone.
        """
        if not self._line and self._has(size):
            self._taken_bytes += size
            return
        waiting = _Waiting(size, self._clock() + patience_seconds, AsyncResult())
        if patience_seconds:
            self._line.append(waiting)
        if not patience_seconds or not waiting.outcome.get():
            detail = "too many large values are under way here; nothing was done"
            raise Problem(503, "overloaded", detail, retryable=True)

    def give_back(self, size: int) -> None:
        """Take this much no more: those who wait get it, in their order."""
        self._taken_bytes -= size
        self._serve()

    def expire(self) -> None:
        """Refuse those whose patience is at its end."""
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
