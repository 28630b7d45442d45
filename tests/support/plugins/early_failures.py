"""A pytest plugin that, in CI, prints each failure when it happens and not only at the end.

It also appends a few lines for each failure to the file ``$TEST_FAILURE_SUMMARY``. ``.ci/run``
prints that file last, because a CI service may keep only the end of a long log.
"""

import os
import re
from pathlib import Path

import pytest

MAX_LINES = 60
MAX_COLUMNS = 240


class EarlyFailures:
    """Prints to the terminal of the controlling process."""

    def __init__(self, config):
        self._config = config

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report):
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        if report.failed and terminal is not None:
            terminal.write_line(f"\nFAILED NOW {report.nodeid}")
            terminal.write_line("\n".join(report.longreprtext.splitlines()[-MAX_LINES:]))
            terminal.flush()


class FailureSummary:
    """Records each failed test with its line, its statement and the start of the error."""

    def __init__(self, path):
        self._path = path

    def pytest_runtest_logreport(self, report):
        if not report.failed:
            return
        text = str(getattr(report.longrepr, "reprtraceback", report.longrepr))
        place = re.findall(r"(?m)^\S+\.py:\d+", text)[:1]
        statement = re.findall(r"(?m)^> .*", text)[:1]
        error = re.findall(r"(?m)^E +\S.*", text) or text.splitlines()
        with self._path.open("a", errors="backslashreplace") as file:
            for line in (f"FAILED {report.nodeid}", *place, *statement, *error[:2]):
                print(line[:MAX_COLUMNS], file=file)

    pytest_collectreport = pytest_runtest_logreport


def pytest_configure(config):
    # Neither the workers nor a pytest that a test starts may inherit the variable.
    if path := os.environ.pop("TEST_FAILURE_SUMMARY", ""):
        config.pluginmanager.register(FailureSummary(Path(path)))
    if "CI" in os.environ and not hasattr(config, "workerinput"):
        config.pluginmanager.register(EarlyFailures(config))
