"""Times commits and fsyncs per batch, and measures event-loop lag.

The log has no clock, so it is timed from outside.
"""

from __future__ import annotations

import logging
import time
from bisect import bisect_left
from collections import deque
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.conventions.warning_limiter import WarningLimiter

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.node.events import Events


BUCKETS_PER_DOUBLING = 4
DOUBLINGS = 22  # from 16 µs to 67 s
BOUNDS = tuple(
    16e-6 * 2 ** (bucket / BUCKETS_PER_DOUBLING)
    for bucket in range(DOUBLINGS * BUCKETS_PER_DOUBLING + 1)
)
RECENT_SECONDS = 10


class Histogram:
    """A histogram of durations since the node started.

    Recording a sample takes about 0.2 µs, so it can be done for every request. There are four
    buckets per doubling, which is fine enough for quantiles; ``/metrics`` exports every fourth
    bound.
    """

    __slots__ = ("counts", "sum_seconds")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS) + 1)
        self.sum_seconds = 0.0

    def add(self, seconds: float, times: int = 1) -> None:
        """Record ``times`` samples of this duration."""
        self.counts[bisect_left(BOUNDS, seconds)] += times
        self.sum_seconds += seconds * times

    @property
    def count(self) -> int:
        return sum(self.counts)

    def cumulative(self) -> Iterator[tuple[float, int]]:
        """Yield (upper bound, cumulative count) for each doubling; the last bound is infinite."""
        total = 0
        for bucket, count in enumerate(self.counts[:-1]):
            total += count
            if bucket % BUCKETS_PER_DOUBLING == 0:
                yield round(BOUNDS[bucket], 6), total
        yield float("inf"), total + self.counts[-1]


class RecentQuantiles:
    """Quantiles of about the last ten seconds. Call ``rotate`` once a second."""

    def __init__(self, histogram: Histogram) -> None:
        self._histogram = histogram
        self._earlier_counts = deque([histogram.counts[:]], maxlen=RECENT_SECONDS)

    def rotate(self) -> None:
        self._earlier_counts.append(self._histogram.counts[:])

    def quantile_ms(self, quantile: float) -> float | None:
        """Return the given quantile (0 to 1) in ms, or None if there were no samples."""
        counts = [
            now - before
            for now, before in zip(self._histogram.counts, self._earlier_counts[0], strict=True)
        ]
        rank = quantile * sum(counts)
        if not rank:
            return None
        for bucket, count in enumerate(counts):
            if count and rank <= count:
                lower = BOUNDS[bucket - 1] if bucket else 0.0
                upper = BOUNDS[min(bucket, len(BOUNDS) - 1)]
                return round(1000 * (lower + (upper - lower) * rank / count), 3)
            rank -= count
        return None


WARNING_INTERVAL_SECONDS = 10.0  # minimum interval between warnings of one kind


class CommitTimer:
    """Measures the time from appending entries to the local log until they are committed."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._pending: deque[tuple[int, float]] = deque()  # last index and time of each append
        self.durations = Histogram()

    def written(self, first_index: int, last_index: int) -> None:
        """Record an append, which replaces any entries from ``first_index`` on."""
        while self._pending and self._pending[-1][0] >= first_index:
            self._pending.pop()
        self._pending.append((last_index, self._clock()))

    def committed(self, index: int) -> None:
        while self._pending and self._pending[0][0] <= index:
            self.durations.add(self._clock() - self._pending.popleft()[1])


class SyncTimer:
    """Records fsync latencies of the log, and warns about slow ones."""

    def __init__(
        self, events: Events, slow_seconds: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._events = events
        self._slow_seconds = slow_seconds
        self._clock = clock
        self._warnings = WarningLimiter(WARNING_INTERVAL_SECONDS)
        self._slow: list[float] = []  # since the last warning
        self.durations = Histogram()

    def record(self, seconds: float) -> None:
        """Record a finished sync."""
        self.durations.add(seconds)
        if seconds >= self._slow_seconds:
            self._slow.append(seconds)
            if self._warnings.allow(self._clock()):
                self._warn()

    def _warn(self) -> None:
        worst, others = max(self._slow), len(self._slow) - 1
        self._slow.clear()
        message = f"the disk is slow: syncing the log took {worst:.2f} s"
        if others:
            message += f", and {counted(others, 'more sync was', 'more syncs were')} slow"
        self._events.emit("disk", message, logging.WARNING, seconds=round(worst, 3))


class LoopLag(Histogram):
    """A histogram of timer delays. Warns if a delay was long enough for peers to time out."""

    __slots__ = ("_clock", "_events", "_warn_seconds", "_warnings")

    def __init__(
        self, events: Events, warn_seconds: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        super().__init__()
        self._events = events
        self._warn_seconds = warn_seconds
        self._clock = clock
        self._warnings = WarningLimiter(WARNING_INTERVAL_SECONDS)

    def add(self, seconds: float, times: int = 1) -> None:
        super().add(seconds, times)
        if seconds >= self._warn_seconds and self._warnings.allow(self._clock()):
            message = f"the event loop ran {seconds:.2f} s late: the process was paused or starved"
            self._events.emit("node", message, logging.WARNING, seconds=round(seconds, 3))
