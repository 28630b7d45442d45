"""Timer coalescing: periodic greenlets wake up together.

A wake-up costs more than most periodic checks, because the CPU caches are cold. So each greenlet
sleeps until the next multiple of its interval, counted from one process-wide epoch. Intervals that
are multiples of each other then share their wake-ups.
"""

from __future__ import annotations

import random
import time

# Random, so that nodes on one machine do not wake up, or campaign, at the same time.
_EPOCH = time.monotonic() - random.random()  # noqa: S311 - not a secret


def since(interval_seconds: float) -> float:
    """Return the seconds since this interval's last tick."""
    return (time.monotonic() - _EPOCH) % interval_seconds


def until(interval_seconds: float) -> float:
    """Return the seconds until the next tick, skipping one under 10% of an interval away."""
    remaining = interval_seconds - since(interval_seconds)
    return remaining if remaining > interval_seconds / 10 else remaining + interval_seconds
