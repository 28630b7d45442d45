"""A regression against another version is decided by CPU time alone."""

from __future__ import annotations

from tests.benchmarks.cases import Case
from tests.benchmarks.measuring import Measured
from tests.benchmarks.report import OURS, Report, likely_medians

WRITES, READS = Case("write", 64), Case("read", 64)


def figures(rate: float, cpu_seconds: float) -> Measured:
    """Return the result of one run."""
    return Measured(rate, 1.0, 2.0, 0.0, cpu_seconds, 1.0, None)


def test_only_what_costs_more_processor_time_than_the_limit_passes_it() -> None:
    """A low rate or a single outlier does not count."""
    report = Report("released")
    for run in range(9):
        for case, ours in ((WRITES, 1.05), (READS, 9.0 if run == 3 else 1.02)):
            report.measured(case, OURS, figures(100, ours))
            report.measured(case, "released", figures(1000, 1.0))
    (found,) = report.dearer(3)
    assert found.startswith(f"{WRITES}: +5.0 % CPU time")
    assert report.dearer(6) == []
    assert not report.is_open(WRITES, 3)
    assert not report.is_open(WRITES, 6)


def test_more_runs_say_more_surely_what_the_median_is() -> None:
    report = Report("released")
    for ours in (1.0, 1.04, 1.08):
        report.measured(WRITES, OURS, figures(1, ours))
        report.measured(WRITES, "released", figures(1, 1.0))
    assert report.is_open(WRITES, 3)
    assert likely_medians([1.0, 2.0, 3.0, 4.0, 5.0]) == (1.0, 5.0)
    assert likely_medians([float(number) for number in range(100)]) == (40.0, 59.0)
