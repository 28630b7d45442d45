"""Counts clients' reads and writes: how many, how long they took, why they failed.

A duration is what the node took, from the request to its outcome; HTTP comes on top. A read that
could be served at once took next to nothing, and that is how it is counted.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from anchor.node.monitoring.histograms import Histogram, RecentQuantiles

if TYPE_CHECKING:
    from anchor.replica.errors import NodeError


class RequestStats:
    """Counts reads and writes. Call ``rotate`` once a second."""

    def __init__(self) -> None:
        self.writes = Histogram()
        self.reads = Histogram()
        self.failed_writes: Counter[str] = Counter()  # by the code of the error
        self._recent = {
            "write_ms": RecentQuantiles(self.writes),
            "read_ms": RecentQuantiles(self.reads),
        }

    def write_failed(self, error: NodeError, times: int = 1) -> None:
        """Count a write that was not done, or may not have been; or some together."""
        self.failed_writes[error.code] += times

    def count_immediate_read(self) -> None:
        """Count a read that did not have to wait."""
        self.reads.counts[0] += 1

    def rotate(self) -> None:
        for recent in self._recent.values():
            recent.rotate()

    def status(self) -> dict[str, object]:
        """What ``/status`` says of them."""
        return {
            "writes": self.writes.count,
            "reads": self.reads.count,
            **{
                name: {"p50": recent.quantile_ms(0.5), "p99": recent.quantile_ms(0.99)}
                for name, recent in self._recent.items()
            },
        }
