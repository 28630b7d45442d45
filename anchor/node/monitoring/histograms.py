"""Latency histograms, stored as plain lists of counts.

Recording a sample takes about 0.2 µs, so it can be done for every request. There are four buckets
per doubling, which is fine enough for quantiles; ``/metrics`` exports every fourth bound.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

BUCKETS_PER_DOUBLING = 4
DOUBLINGS = 22  # from 16 µs to 67 s
BOUNDS = tuple(
    16e-6 * 2 ** (bucket / BUCKETS_PER_DOUBLING)
    for bucket in range(DOUBLINGS * BUCKETS_PER_DOUBLING + 1)
)
RECENT_SECONDS = 10


class Histogram:
    """A histogram of durations since the node started."""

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
