"""Per-second request rates and latencies for the last minutes, derived from polled counters."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.tui.model.status import Requests

KEPT_SECONDS = 600
"""How much history is kept."""

GAP_SECONDS = 10.0
"""After a longer gap between polls, no rate is derived."""


@dataclass(slots=True)
class Series:
    """One value per second, indexed by whole seconds on the dashboard's clock."""

    values: dict[int, float] = field(default_factory=dict)

    def note(self, first: int, last: int, value: float) -> None:
        """Set the value for the seconds from ``first`` to ``last``, inclusive."""
        for second in range(first, last + 1):
            self.values[second] = value
        oldest = last - KEPT_SECONDS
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
        found = [
            self.values[second] for second in range(first, first + seconds) if second in self.values
        ]
        return sum(found) / len(found) if found else None


@dataclass(slots=True)
class Flow:
    """The rate and latency of one kind of request on one node."""

    rates: Series = field(default_factory=Series)
    slowness: Series = field(default_factory=Series)
    """The 99th percentile latency, in milliseconds."""
    rate: float | None = None
    """Requests per second at the last poll."""
    p50_ms: float | None = None
    p99_ms: float | None = None
    _total: int | None = None
    _at: float = 0.0

    def note(
        self, at: float, total: int | None, p50_ms: float | None, p99_ms: float | None
    ) -> None:
        """Record the node's request counter and latencies at time ``at``."""
        self.p50_ms, self.p99_ms = p50_ms, p99_ms
        before, since = self._total, self._at
        self._total, self._at, self.rate = total, at, None
        if p99_ms is not None:
            self.slowness.note(int(at), int(at), p99_ms)
        if total is None or before is None or not 0 < at - since <= GAP_SECONDS:
            return
        # A lower counter means that the node has restarted.
        self.rate = (total - before if total >= before else total) / (at - since)
        self.rates.note(int(since) + 1, int(at), self.rate)

    def fall_silent(self) -> None:
        """Clear the current values, keeping the history."""
        self.rate = self.p50_ms = self.p99_ms = None


@dataclass(slots=True)
class Traffic:
    """The write and read statistics of all members, by member id."""

    writes: dict[str, Flow] = field(default_factory=dict)
    reads: dict[str, Flow] = field(default_factory=dict)

    def note(self, member_id: str, at: float, requests: Requests) -> None:
        """Record a member's request counters at time ``at``."""
        write, read = requests.write, requests.read
        self.writes.setdefault(member_id, Flow()).note(
            at, requests.writes, write.p50_ms, write.p99_ms
        )
        self.reads.setdefault(member_id, Flow()).note(at, requests.reads, read.p50_ms, read.p99_ms)

    def fall_silent(self, member_id: str) -> None:
        """Clear the current values of an unreachable member."""
        for flows in (self.writes, self.reads):
            if member_id in flows:
                flows[member_id].fall_silent()

    def of(self, member_id: str) -> Traffic:
        """Return the statistics of one member."""
        return Traffic(
            *({each: flow for each, flow in flows.items() if each == member_id}
              for flows in (self.writes, self.reads))
        )  # fmt: skip


@frozen
class Total:
    """The summed rate of several nodes, and the latencies of the slowest."""

    rate: float | None
    p50_ms: float | None
    p99_ms: float | None


def total_of(flows: Mapping[str, Flow]) -> Total:
    """Combine the current values of all members."""
    rates = [flow.rate for flow in flows.values() if flow.rate is not None]
    return Total(
        sum(rates) if rates else None,
        max((flow.p50_ms for flow in flows.values() if flow.p50_ms is not None), default=None),
        max((flow.p99_ms for flow in flows.values() if flow.p99_ms is not None), default=None),
    )


def columns_of(
    flows: Mapping[str, Flow], now: float, count: int, minutes: int = 5
) -> list[float | None]:
    """Return the summed rate of all members over the last minutes, in ``count`` columns."""
    return _columns([flow.rates for flow in flows.values()], now, count, minutes, sum)


def slowness_of(
    flows: Mapping[str, Flow], now: float, count: int, minutes: int = 5
) -> list[float | None]:
    """Return the highest p99 latency of any member over the last minutes, in ``count`` columns."""
    return _columns([flow.slowness for flow in flows.values()], now, count, minutes, max)


def _columns(
    series: Sequence[Series],
    now: float,
    count: int,
    minutes: int,
    combine: Callable[[list[float]], float],
) -> list[float | None]:
    seconds_each = max(1, math.ceil(60 * minutes / max(1, count)))
    each = [one.columns(now, count, seconds_each) for one in series]
    return [
        combine(known) if (known := [value for value in column if value is not None]) else None
        for column in zip(*each, strict=True)
    ] or [None] * count
