"""Cooperative yielding, so that long work does not block the event loop.

``gevent.sleep(0)`` runs the ready greenlets, but polls the sockets only after about 50 such yields,
so a client would wait 250 ms during a long export. A real sleep polls every time. A sleep of 1 µs
has expired before the loop computes its poll timeout, and costs 7 µs; a sleep of 10 µs would cost 1
ms.
"""

from __future__ import annotations

import time

import gevent
from gevent.lock import BoundedSemaphore

YIELD_INTERVAL_SECONDS = 0.001
MIN_SLEEP_SECONDS = 1e-6


def yield_to_loop() -> None:
    """Yield to the event loop, and make it poll the sockets."""
    gevent.sleep(MIN_SLEEP_SECONDS)


_yield_queue = BoundedSemaphore()


def yield_fairly() -> None:
    """Yield, and resume in FIFO order with other long tasks, one per loop iteration.

    Otherwise 100 long tasks would each run between two polls, and delay all other requests.
    """
    with _yield_queue:
        yield_to_loop()


class Yielder:
    """Makes one long task yield regularly. Call ``maybe_yield`` after each of its steps."""

    __slots__ = ("_yield_at",)

    def __init__(self) -> None:
        self._yield_at = time.perf_counter() + YIELD_INTERVAL_SECONDS

    def maybe_yield(self) -> bool:
        """Yield if the task has run for ``YIELD_INTERVAL_SECONDS``; return whether it did."""
        if time.perf_counter() < self._yield_at:
            return False
        yield_fairly()
        self._yield_at = time.perf_counter() + YIELD_INTERVAL_SECONDS
        return True
