"""A pytest plugin that splits one test run between an unprivileged user and root, for ``.ci/run``.

1. With ``TESTS_DEFER_TO=FILE``, the ID of each skipped test is appended to the file.
2. With ``TESTS_DEFERRED=FILE``, exactly the tests in the file run, and the run fails if one of them
   is not found. The summary lists those that are skipped again.

A test that needs root or a compiler therefore only has to skip without them. The tests below
``REDUCED`` do not skip but leave out faults, so the first stage skips them on their behalf.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

DEFER_TO, DEFERRED = "TESTS_DEFER_TO", "TESTS_DEFERRED"
REDUCED = ("tests/soak/",)

Report = pytest.TestReport | pytest.CollectReport


def pytest_configure(config: pytest.Config) -> None:
    """Register the stage that the environment names, if any."""
    is_worker = hasattr(config, "workerinput")  # its reports also reach the main process
    if path := os.environ.get(DEFER_TO):
        config.pluginmanager.register(FirstStage(Path(path), is_worker=is_worker))
    elif path := os.environ.get(DEFERRED):
        config.pluginmanager.register(SecondStage(Path(path), is_worker=is_worker))


def pytest_collection_finish() -> None:
    """Hide the stage from the pytest processes that some tests start."""
    os.environ.pop(DEFER_TO, None)
    os.environ.pop(DEFERRED, None)


def _file_of(test_id: str) -> str:
    return test_id.partition("::")[0]


def _is_skipped(report: Report) -> bool:
    return report.skipped and not hasattr(report, "wasxfail")


class FirstStage:
    """Records the skipped tests, and the files that are skipped as a whole."""

    def __init__(self, path: Path, *, is_worker: bool) -> None:
        self._path = path
        self._is_worker = is_worker

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        """Skip a test that would check less here than it does as root."""
        if item.nodeid.startswith(REDUCED):
            item.add_marker(pytest.mark.skip(reason="injects more faults as root"))

    def pytest_runtest_logreport(self, report: Report) -> None:
        """Record it if it was skipped."""
        if _is_skipped(report) and not self._is_worker:
            with self._path.open("a") as file:
                print(report.nodeid, file=file)

    pytest_collectreport = pytest_runtest_logreport


class SecondStage:
    """Runs what the first stage recorded."""

    def __init__(self, path: Path, *, is_worker: bool) -> None:
        self._wanted = set(path.read_text().splitlines())
        self._missing = set() if is_worker else set(self._wanted)
        self._skipped: set[str] = set()

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Drop the tests that ran in the first stage."""
        items[:] = [item for item in items if {item.nodeid, _file_of(item.nodeid)} & self._wanted]

    def pytest_runtest_logreport(self, report: Report) -> None:
        """Record that the test was found, and whether it was skipped again."""
        self._missing -= {report.nodeid, _file_of(report.nodeid)}
        if _is_skipped(report):
            self._skipped.add(report.nodeid)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Treat a file that is skipped again like a test."""
        if report.skipped:
            self.pytest_runtest_logreport(report)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Fail the run if a deferred test did not run."""
        if self._missing and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """List every test that ran in neither stage."""
        for title, test_ids in (
            ("skipped in both stages", self._skipped),
            ("FAILED: deferred, but not run", self._missing),
        ):
            if test_ids:
                terminalreporter.section(title)
                terminalreporter.line("\n".join(sorted(test_ids)))
