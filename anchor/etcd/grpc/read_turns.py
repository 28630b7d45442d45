"""Limits how many client connections are read in one iteration of the event loop.

gevent handles every readable socket in each iteration, but runs callbacks only for some
milliseconds. After a failover, thousands of connections are readable at once. Reading them all
would take seconds, and Raft's callbacks would then queue behind those of their requests. So further
connections wait, in order, until the callbacks of the earlier ones have run.
"""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import TYPE_CHECKING, Any

from gevent import get_hub

from anchor.event_loop.yielding import MIN_SLEEP_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable

READS_PER_ITERATION = 96
DEFERRAL_SECONDS = 0.08
BEHIND_SECONDS = 0.1  # well below the time after which etcd's client repeats a renewal


class ReadTurns:
    """The connections of a node that wait to read their sockets."""

    def __init__(self) -> None:
        self._loop: Any = get_hub().loop
        self._next_iteration = self._loop.timer(MIN_SLEEP_SECONDS)
        self._reads = 0
        self._waiting: deque[tuple[Callable[[], None], float]] = deque()  # and since when
        self._deferred: list[Callable[[], None]] = []
        self._deferral = self._loop.timer(DEFERRAL_SECONDS, DEFERRAL_SECONDS)

    def is_behind(self) -> bool:
        """Return whether a connection has waited for ``BEHIND_SECONDS``."""
        return bool(self._waiting) and monotonic() - self._waiting[0][1] >= BEHIND_SECONDS

    def defer(self, read: Callable[[], None]) -> None:
        """Let a connection's input collect for up to ``DEFERRAL_SECONDS``, then call ``read``."""
        if not self._deferred:
            self._deferral.again(self._read_deferred)
        self._deferred.append(read)

    def _read_deferred(self) -> None:
        self._deferral.stop()
        deferred, self._deferred = self._deferred, []
        for read in deferred:
            if self.take(read):
                read()

    def take(self, read_later: Callable[[], None]) -> bool:
        """Return whether the caller may read now. If not, ``read_later`` is called in its turn."""
        if self._reads >= READS_PER_ITERATION:
            self._waiting.append((read_later, monotonic()))
            return False
        if not self._reads:
            self._loop.run_callback(self._end_iteration)
        self._reads += 1
        return True

    def _end_iteration(self) -> None:
        if self._waiting:
            self._next_iteration.start(self._read_waiting)
        else:
            self._reads = 0

    def _read_waiting(self) -> None:
        try:
            for _ in range(min(len(self._waiting), READS_PER_ITERATION)):
                read, _ = self._waiting.popleft()
                read()
        finally:
            self._loop.run_callback(self._end_iteration)
