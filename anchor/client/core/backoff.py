"""Exponential backoff with jitter, for every retry of the clients and subcommands.

Hosts that fail together must not retry together. A loop that does its own waiting takes its delays
from ``Delays``. A protocol gets a ``Backoff`` from its caller, so that a simulation can supply the
time and the seed.
"""

from __future__ import annotations

import math
import random
import time
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.errors import ClientError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

BACKOFF_SECONDS = 0.05
MAX_BACKOFF_SECONDS = 1.0

OVERLOAD_SECONDS = (0.5, 2.0)
"""The first and the highest bound of the delay after a node has reported overload."""

OUTAGE_SECONDS = (1.0, 2.0)
"""The same after a whole call has failed, including its retries."""

_RNG = random.SystemRandom()  # Applications may seed the global generator, or fork.


def jittered(seconds: float, jitter: float = 1.0, rng: random.Random = _RNG) -> float:
    """Shorten a time by a random fraction of at most ``jitter``."""
    return rng.uniform((1 - jitter) * seconds, seconds)


class Delays:
    """Random delays below a bound that doubles with each failure."""

    def __init__(
        self,
        first_seconds: float,
        max_seconds: float,
        rng: random.Random = _RNG,
        jitter: float = 0.5,
    ) -> None:
        self._bound = self._first_seconds = min(first_seconds, max_seconds)
        self._max_seconds = max_seconds
        self._rng = rng
        self._jitter = jitter

    def next(self) -> float:
        """Return the seconds to wait after another failure."""
        bound, self._bound = self._bound, min(self._max_seconds, 2 * self._bound)
        return jittered(bound, self._jitter, self._rng)

    def reset(self) -> None:
        """Start again with the first bound, after a success."""
        self._bound = self._first_seconds


def retry[T](
    action: Callable[[], T],
    is_retryable: Callable[[ClientError], bool],
    report: Callable[[ClientError], object] | None = None,
    *,
    until: float = math.inf,
) -> T:
    """Wait out an outage: call ``action`` until it succeeds, and report only its first error.

    Raises an error that is not retryable, or that occurs after the deadline ``until``.
    """
    delays = Delays(*OUTAGE_SECONDS)
    while True:
        try:
            return action()
        except ClientError as error:
            if clock() >= until or not is_retryable(error):
                raise
            if report is not None:
                report(error)
                report = None
        time.sleep(min(delays.next(), max(0.0, until - clock())))


class Backoff:
    """Sleeps for delays that are short enough for a fast failover, up to a deadline."""

    def __init__(
        self, rng: random.Random, sleep: Callable[[float], Awaitable[None]], until: float
    ) -> None:
        self._delays = Delays(BACKOFF_SECONDS, MAX_BACKOFF_SECONDS, rng, 1.0)
        self._sleep = sleep
        self._until = until

    @property
    def is_over(self) -> bool:
        """Whether the deadline has passed."""
        return clock() >= self._until

    async def pause(self, until: float = math.inf) -> None:
        """Sleep for the next delay, but not past the deadline or ``until``."""
        remaining = max(0.0, min(self._until, until) - clock())
        await self._sleep(min(self._delays.next(), remaining))
