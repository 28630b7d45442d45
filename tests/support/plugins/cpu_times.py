"""A pytest plugin that prints the CPU time of each test file with ``--cpu-times`` (Linux).

The time includes the processes that a test starts. Unlike pytest's ``--durations``, it hardly
depends on what the other workers do, so it shows which tier can afford a test. The exceptions
are tests with a constant load, and daemons, which leave the tree of processes and are not counted.
"""

from __future__ import annotations

import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import suppress
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--cpu-times", action="store_true", help="print each file's CPU time")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("cpu_times"):
        config.pluginmanager.register(CpuTimes())


class CpuTimes:
    """Adds the CPU time to each report, and sums up the reports in the controlling process."""

    def __init__(self) -> None:
        self._counted_seconds = 0.0
        self._orphaned_seconds = 0.0
        self._seconds_by_file: Counter[str] = Counter()
        os.kill, os.killpg = map(self._counting_orphans, (os.kill, os.killpg))

    def _counting_orphans(self, send: Callable[[int, int], None]) -> Callable[[int, int], None]:
        """Count the children of a process that is about to be killed, such as a supervisor."""

        def count_and_send(process_id: int, number: int) -> None:
            if number == signal.SIGKILL:
                self._orphaned_seconds += _seconds_below(str(process_id))
            send(process_id, number)

        return count_and_send

    def pytest_collection_finish(self) -> None:
        self._counted_seconds = _used_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown":  # the test's own patches are undone
            before = self._counted_seconds
            self._counted_seconds = _used_seconds() + self._orphaned_seconds
            # The total falls when a descendant is orphaned, as Chromium's are at its exit.
            report.cpu_seconds = max(0.0, self._counted_seconds - before)
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds_by_file[report.fspath] += getattr(report, "cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section(f"CPU time: {self._seconds_by_file.total():.0f} s")
        for path, seconds in self._seconds_by_file.most_common():
            terminalreporter.write_line(f"{seconds:7.1f} s  {path}")


def _used_seconds() -> float:
    """Return the CPU time of this process and of all its descendants, running or not."""
    times = os.times()
    exited_seconds = times.children_user + times.children_system
    return time.process_time() + exited_seconds + _seconds_below("self")


def _seconds_below(process: str) -> float:
    return sum(map(_ticks_of_tree, _children(process))) / os.sysconf("SC_CLK_TCK")


def _ticks_of_tree(process: str) -> int:
    try:
        fields = Path("/proc", process, "stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0
    return sum(map(int, fields[11:15])) + sum(map(_ticks_of_tree, _children(process)))


def _children(process: str) -> list[str]:
    children: list[str] = []
    with suppress(OSError):  # the process or one of its threads may exit meanwhile
        for path in Path("/proc", process, "task").glob("*/children"):
            children += path.read_text().split()
    return children
