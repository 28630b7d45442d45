"""Collects latencies in bounded memory, and reports their percentiles and histogram."""

from __future__ import annotations

import itertools
import math
from bisect import bisect_left
from collections import Counter

PERCENTILES = {"p50": 500, "p90": 900, "p99": 990, "p999": 999}
"""The reported percentiles, in thousandths."""

LABELS = {"p50": "p50", "p90": "p90", "p99": "p99", "p999": "p99.9", "max": "max"}
"""The figures that are displayed, and their labels."""

# The upper bounds of the histogram's buckets in microseconds, about evenly spaced on a log scale.
_BOUNDS = [step * 10**power for power in range(9) for step in (10, 15, 20, 30, 50, 70)]


class Latencies:
    """Counts latencies, each rounded up to three significant digits of microseconds."""

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()
        self.count = 0

    def add(self, seconds: float) -> None:
        microseconds, scale = math.ceil(seconds * 1e6), 1
        while microseconds > 1000 * scale:
            scale *= 10
        self._counts[microseconds + -microseconds % scale] += 1
        self.count += 1

    def summary_ms(self) -> dict[str, float] | None:
        """Return the minimum, the percentiles by nearest rank, and the maximum; None if empty."""
        if not self.count:
            return None
        values = sorted(self._counts)
        ranks = list(itertools.accumulate(self._counts[value] for value in values))
        percentiles = {
            name: values[bisect_left(ranks, self.count * thousandths / 1000)] / 1000
            for name, thousandths in PERCENTILES.items()
        }
        return {"min": values[0] / 1000, **percentiles, "max": values[-1] / 1000}

    def histogram(self) -> list[dict[str, float]]:
        """Return the buckets from the first to the last that is not empty."""
        buckets: Counter[int] = Counter()
        for microseconds, count in self._counts.items():
            buckets[bisect_left(_BOUNDS, microseconds)] += count
        positions = range(min(buckets, default=0), max(buckets, default=-1) + 1)
        return [{"up_to_ms": _BOUNDS[each] / 1000, "count": buckets[each]} for each in positions]
