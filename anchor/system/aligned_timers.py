"""Has greenlets that look round now and then wake up at the same moment.

To wake up costs more than most of what is looked at: by then the processor's caches hold something
else. So who sleeps for an interval sleeps until its next multiple, counted from one moment for the
whole process. Intervals that are multiples of each other then share their wake-ups.
"""

from __future__ import annotations

import random
import time

# By chance: nodes on one machine shall not all do it at once, nor campaign at once.
_FIRST = time.monotonic() - random.random()  # noqa: S311 - no secret


def since(interval_seconds: float) -> float:
    """Seconds since the last shared moment of this interval."""
    return (time.monotonic() - _FIRST) % interval_seconds


def until(interval_seconds: float) -> float:
    """Seconds until the next one; who comes a little early has met this one already."""
    left = interval_seconds - since(interval_seconds)
    return left if left > interval_seconds / 10 else left + interval_seconds
