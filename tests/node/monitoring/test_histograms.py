"""Latency histograms and their recent quantiles."""

from __future__ import annotations

import math

import pytest

from anchor.node.recorders.timing import RECENT_SECONDS, Histogram, RecentQuantiles


def test_cumulative_bounds_double_and_are_inclusive() -> None:
    """This is the form that Prometheus expects."""
    durations = Histogram()
    for seconds in (0.0, 16e-6, 17e-6, 0.001):
        durations.add(seconds)
    durations.add(100.0, times=2)
    counts = dict(durations.cumulative())
    bounds = list(counts)
    assert bounds[:3] == [16e-6, 32e-6, 64e-6]
    assert bounds[-1] == math.inf
    assert (counts[16e-6], counts[32e-6], counts[0.001024], counts[math.inf]) == (2, 3, 4, 6)
    assert durations.count == 6
    assert durations.sum_seconds == pytest.approx(200.001033)


def test_quantiles_are_accurate_to_20_percent() -> None:
    """That is the distance between bounds."""
    durations = Histogram()
    recent = RecentQuantiles(durations)
    for number in range(1, 1001):
        durations.add(number / 1000)
    assert recent.quantile_ms(0.5) == pytest.approx(500, rel=0.2)
    assert recent.quantile_ms(0.99) == pytest.approx(990, rel=0.2)


def test_samples_older_than_ten_seconds_leave_the_quantiles() -> None:
    durations = Histogram()
    recent = RecentQuantiles(durations)
    assert recent.quantile_ms(0.5) is None
    durations.add(0.001)
    for _ in range(RECENT_SECONDS - 1):
        recent.rotate()
        assert recent.quantile_ms(0.5) is not None
    recent.rotate()
    assert recent.quantile_ms(0.5) is None
    assert durations.count == 1
