"""A share of the event loop's time for work that comes in many short steps.

A thousand greenlets that each send 64 KB block the loop as long as one that sends 64 MB. They share
one :class:`TimeSlice`, which lets steps run for ``SLICE_SECONDS`` per iteration of the loop and
queues the others in order. Unlike ``turns.yield_fairly``, it runs as many steps as fit into that time.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from time import perf_counter
from typing import TYPE_CHECKING, Any

from gevent import get_hub
from gevent.hub import Waiter

from anchor.system.yielding import MIN_SLEEP_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable

SLICE_SECONDS = 0.002


class TimeSlice:
    """Limits the time that its users together take between two polls of the sockets."""

    def __init__(self) -> None:
        self._expires_at = 0.0
        self._queue: deque[Callable[[], None]] = deque()
        self._timer: Any = None

    @property
    def has_time(self) -> bool:
        """Whether another step may run now."""
        return perf_counter() < self._expires_at

    def call_later(self, step: Callable[[], None]) -> None:
        """Call ``step`` on the hub in a later slice. It must not block."""
        self._queue.append(step)
        if self._timer is None:
            self._schedule()

    def wait(self) -> None:
        """Block the calling greenlet until a step may run."""
        if not self.has_time:
            waiter: Waiter[None] = Waiter()
            self.call_later(partial(waiter.switch, None))
            waiter.get()

    def _schedule(self) -> None:
        self._timer = get_hub().loop.timer(MIN_SLEEP_SECONDS)
        self._timer.start(self._run)

    def _run(self) -> None:
        self._expires_at = perf_counter() + SLICE_SECONDS
        try:
            self._queue.popleft()()
            while self._queue and self.has_time:
                self._queue.popleft()()
        finally:
            self._timer.close()
            self._timer = None
            if self._queue:
                self._schedule()
