"""Per-second request rates and latencies for the last minutes, derived from polled counters."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.documents.status import Requests

    _Values = list[float | None]
    _Aggregate = Callable[[list[float]], float]

CHART_SECONDS = 300
HISTORY_SECONDS = 600
"""How much history is kept."""

MAX_GAP_SECONDS = 10.0
"""After a longer gap between polls, no rate is derived."""


@dataclass(slots=True)
class Series:
    """One value per second, indexed by whole seconds on the dashboard's clock."""

    values: dict[int, float] = field(default_factory=dict)

    def record(self, first: int, last: int, value: float) -> None:
        """Set the value for the seconds from ``first`` to ``last``, inclusive."""
        for second in range(first, last + 1):
            self.values[second] = value
        oldest = last - HISTORY_SECONDS
        while self.values and (first_kept := next(iter(self.values))) < oldest:
            del self.values[first_kept]

    def columns(self, now: float, count: int, seconds_each: int) -> list[float | None]:
        """Return the means of the last ``count`` intervals, oldest first; None if there is no data.

        Intervals start at multiples of their length, so a chart scrolls only when one is complete.
        """
        newest = (int(now) - 1) // seconds_each  # the current second is incomplete
        return [
            self._mean((newest - back) * seconds_each, seconds_each)
            for back in reversed(range(count))
        ]

    def _mean(self, first: int, seconds: int) -> float | None:
        known = [
            self.values[second] for second in range(first, first + seconds) if second in self.values
        ]
        return sum(known) / len(known) if known else None


@dataclass(slots=True)
class RequestStats:
    """The rate and latency of one kind of request on one node."""

    rates: Series = field(default_factory=Series)
    p99_history: Series = field(default_factory=Series)
    """The 99th percentile latency, in milliseconds."""
    rate: float | None = None
    """Requests per second at the last poll."""
    p50_ms: float | None = None
    p99_ms: float | None = None
    _total: int | None = None
    _at: float = 0.0

    def record(
        self, at: float, total: int | None, p50_ms: float | None, p99_ms: float | None
    ) -> None:
        """Record the node's request counter and latencies at time ``at``."""
        self.p50_ms, self.p99_ms = p50_ms, p99_ms
        before, since = self._total, self._at
        self._total, self._at, self.rate = total, at, None
        if p99_ms is not None:
            self.p99_history.record(int(at), int(at), p99_ms)
        if total is None or before is None or not 0 < at - since <= MAX_GAP_SECONDS:
            return
        # A lower counter means that the node has restarted.
        self.rate = (total - before if total >= before else total) / (at - since)
        self.rates.record(int(since) + 1, int(at), self.rate)

    def mark_unreachable(self) -> None:
        """Clear the current values, keeping the history."""
        self.rate = self.p50_ms = self.p99_ms = None


@dataclass(slots=True)
class ClusterRates:
    """The write and read statistics of all members, by member id."""

    writes: dict[str, RequestStats] = field(default_factory=dict)
    reads: dict[str, RequestStats] = field(default_factory=dict)

    def record(self, member_id: str, at: float, requests: Requests) -> None:
        """Record a member's request counters at time ``at``."""
        write, read = requests["write_ms"], requests["read_ms"]
        self.writes.setdefault(member_id, RequestStats()).record(
            at, requests["writes"], write["p50"], write["p99"]
        )
        self.reads.setdefault(member_id, RequestStats()).record(
            at, requests["reads"], read["p50"], read["p99"]
        )

    def mark_unreachable(self, member_id: str) -> None:
        """Clear the current values of an unreachable member."""
        for stats_by_member in (self.writes, self.reads):
            if member_id in stats_by_member:
                stats_by_member[member_id].mark_unreachable()

    def for_member(self, member_id: str) -> ClusterRates:
        """Return the statistics of one member."""
        return ClusterRates(
            *({node_id: stats for node_id, stats in stats_by_member.items() if node_id == member_id}
              for stats_by_member in (self.writes, self.reads))
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class Total:
    """The summed rate of several nodes, and the latencies of the slowest."""

    rate: float | None
    p50_ms: float | None
    p99_ms: float | None


def total_of(members: Mapping[str, RequestStats]) -> Total:
    """Combine the current values of all members."""
    return Total(
        _combine(sum, [stats.rate for stats in members.values()]),
        _combine(max, [stats.p50_ms for stats in members.values()]),
        _combine(max, [stats.p99_ms for stats in members.values()]),
    )


def rate_columns(members: Mapping[str, RequestStats], now: float, count: int) -> _Values:
    """Return the summed rate of all members over the chart's period, in ``count`` columns."""
    return _columns(sum, [stats.rates for stats in members.values()], now, count)


def p99_columns(members: Mapping[str, RequestStats], now: float, count: int) -> _Values:
    """Return the highest p99 latency over the chart's period, in ``count`` columns."""
    return _columns(max, [stats.p99_history for stats in members.values()], now, count)


def _columns(function: _Aggregate, series: Sequence[Series], now: float, count: int) -> _Values:
    seconds_each = max(1, math.ceil(CHART_SECONDS / max(1, count)))
    rows = [member_series.columns(now, count, seconds_each) for member_series in series]
    return [_combine(function, column) for column in zip(*rows, strict=True)] or [None] * count


def _combine(function: _Aggregate, values: Sequence[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return function(known) if known else None
