"""Latency histograms and their recent quantiles."""

from __future__ import annotations

import math

import pytest

from anchor.node.monitoring.histograms import RECENT_SECONDS, Histogram, RecentQuantiles


def test_cumulative_counts_double_their_bounds_and_end_with_all() -> None:
    """This is the form that Prometheus expects."""
    durations = Histogram()
    for seconds in (0.0, 16e-6, 17e-6, 0.001):
        durations.add(seconds)
    durations.add(100.0, times=2)
    found = dict(durations.cumulative())
    bounds = list(found)
    assert bounds[:3] == [16e-6, 32e-6, 64e-6]
    assert bounds[-1] == math.inf
    assert (found[16e-6], found[32e-6], found[0.001024], found[math.inf]) == (2, 3, 4, 6)
    assert durations.count == 6
    assert durations.sum_seconds == pytest.approx(200.001033)


def test_quantiles_are_right_to_a_fifth() -> None:
    """That is the distance between bounds."""
    durations = Histogram()
    recent = RecentQuantiles(durations)
    for number in range(1, 1001):
        durations.add(number / 1000)
    assert recent.quantile_ms(0.5) == pytest.approx(500, rel=0.2)
    assert recent.quantile_ms(0.99) == pytest.approx(990, rel=0.2)


def test_what_was_ten_seconds_ago_is_forgotten() -> None:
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
