"""A regression against another version is decided by CPU time alone."""

from __future__ import annotations

import pytest

from tests.benchmarks.comparison.results import OURS
from tests.benchmarks.harness.cases import Case
from tests.benchmarks.harness.measuring import Measurement
from tests.benchmarks.harness.report import Report, median_interval

pytestmark = pytest.mark.extended

WRITES, READS = Case("write", 64), Case("read", 64)


def measurement(rate: float, cpu_seconds: float) -> Measurement:
    """Return the result of one run."""
    return Measurement(rate, 1.0, 2.0, 0.0, cpu_seconds, 1.0, None)


def test_only_a_median_cpu_increase_over_the_limit_is_a_regression() -> None:
    """A low rate or a single outlier does not count."""
    report = Report("released")
    for run in range(9):
        for case, ours in ((WRITES, 1.05), (READS, 9.0 if run == 3 else 1.02)):
            report.add_run(case, OURS, measurement(100, ours))
            report.add_run(case, "released", measurement(1000, 1.0))
    (found,) = report.regressions(3)
    assert found.startswith(f"{WRITES}: +5.0 % CPU time")
    assert report.regressions(6) == []
    assert not report.is_inconclusive(WRITES, 3)
    assert not report.is_inconclusive(WRITES, 6)


def test_more_runs_narrow_the_confidence_interval() -> None:
    report = Report("released")
    for ours in (1.0, 1.04, 1.08):
        report.add_run(WRITES, OURS, measurement(1, ours))
        report.add_run(WRITES, "released", measurement(1, 1.0))
    assert report.is_inconclusive(WRITES, 3)
    assert median_interval([1.0, 2.0, 3.0, 4.0, 5.0]) == (1.0, 5.0)
    assert median_interval([float(number) for number in range(100)]) == (40.0, 59.0)
