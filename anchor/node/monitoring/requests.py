"""Counts client reads and writes, with their latencies and errors.

A latency covers the node's part of a request and excludes HTTP processing. A read that is served
without waiting is counted in the lowest bucket.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from anchor.node.monitoring.histograms import Histogram, RecentQuantiles

if TYPE_CHECKING:
    from anchor.replica.errors import NodeError


class RequestStats:
    """Request statistics. Call ``rotate`` once a second."""

    def __init__(self) -> None:
        self.writes = Histogram()
        self.reads = Histogram()
        self.failed_writes: Counter[str] = Counter()  # by error code
        self._recent = {
            "write_ms": RecentQuantiles(self.writes),
            "read_ms": RecentQuantiles(self.reads),
        }

    def write_failed(self, error: NodeError, times: int = 1) -> None:
        """Count ``times`` writes that failed or whose outcome is unknown."""
        self.failed_writes[error.code] += times

    def count_immediate_read(self) -> None:
        """Count a read that did not have to wait."""
        self.reads.counts[0] += 1

    def rotate(self) -> None:
        for recent in self._recent.values():
            recent.rotate()

    def status(self) -> dict[str, object]:
        """Return the ``requests`` object of ``/status``."""
        return {
            "writes": self.writes.count,
            "reads": self.reads.count,
            **{
                name: {"p50": recent.quantile_ms(0.5), "p99": recent.quantile_ms(0.99)}
                for name, recent in self._recent.items()
            },
        }
