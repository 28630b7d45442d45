"""Failpoints."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli.options.loader import unknown_variables
from anchor.system import failpoints

SOURCES = Path(failpoints.__file__).parents[1]


def test_every_documented_failpoint_occurs_once_in_the_source() -> None:
    passed = [
        name
        for path in sorted(SOURCES.rglob("*.py"))
        for name in re.findall(r"^ +point\(\"([a-z.]+)\"\)", path.read_text(), re.MULTILINE)
    ]
    assert sorted(passed) == sorted(failpoints.POINTS)


@pytest.mark.system
@pytest.mark.parametrize(("value", "passes"), [("sync.after", 0), ("sync.after:3", 2)])
def test_process_is_killed_the_nth_time_it_reaches_the_failpoint(value: str, passes: int) -> None:
    program = (
        "from anchor.system.failpoints import point\n"
        "while True:\n"
        "    point('sync.before')\n"
        "    point('sync.after')\n"
        "    print('passed', flush=True)\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", program],
        env=os.environ | {failpoints.VARIABLE: value},
        capture_output=True,
        timeout=20,
        check=False,
    )
    assert result.returncode == -signal.SIGKILL
    assert result.stdout == b"passed\n" * passes


def test_failpoints_are_no_ops_without_the_variable() -> None:
    assert failpoints._resolve({}) is failpoints._no_op


def test_built_program_ignores_the_variable_with_a_warning() -> None:
    line = failpoints.ignored_warning({failpoints.VARIABLE: "sync.after"}, available=False)
    assert line == "ANCHOR_CRASH_AT: ignored: failpoints work only in a source checkout"
    assert failpoints.ignored_warning({}, available=False) is None
    assert failpoints.ignored_warning({failpoints.VARIABLE: "sync.after"}) is None


def test_installed_package_has_no_failpoints(tmp_path: Path) -> None:
    assert failpoints.is_available()
    assert not failpoints.is_available(tmp_path / "site-packages" / "anchor")


@pytest.mark.parametrize("value", ["sync", "sync.after:0", "sync.after:x", "no.such"])
def test_invalid_failpoint_name_is_ignored_with_a_warning(value: str) -> None:
    (line,) = unknown_variables({failpoints.VARIABLE: value})
    assert "expected a failpoint's NAME" in line
    assert failpoints._resolve({failpoints.VARIABLE: value}) is failpoints._no_op
