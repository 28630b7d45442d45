"""Failpoints."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli.config.loader import unknown_variables
from anchor.system import failpoints

SOURCES = Path(failpoints.__file__).parents[1]


def test_every_point_is_passed_at_one_place_and_has_a_meaning() -> None:
    passed = [
        name
        for path in sorted(SOURCES.rglob("*.py"))
        for name in re.findall(r"^ +point\(\"([a-z.]+)\"\)", path.read_text(), re.MULTILINE)
    ]
    assert sorted(passed) == sorted(failpoints.POINTS)


@pytest.mark.parametrize(("wanted", "passes"), [("sync.after", 0), ("sync.after:3", 2)])
def test_a_process_dies_at_the_point_it_was_told(wanted: str, passes: int) -> None:
    program = (
        "from anchor.system.failpoints import point\n"
        "while True:\n"
        "    point('sync.before')\n"
        "    point('sync.after')\n"
        "    print('passed', flush=True)\n"
    )
    ended = subprocess.run(
        [sys.executable, "-c", program],
        env=os.environ | {failpoints.VARIABLE: wanted},
        capture_output=True,
        timeout=20,
        check=False,
    )
    assert ended.returncode == -signal.SIGKILL
    assert ended.stdout == b"passed\n" * passes


def test_without_the_variable_a_point_is_nothing() -> None:
    assert failpoints._resolve({}) is failpoints._nothing


def test_what_was_built_ignores_the_variable_and_says_so() -> None:
    line = failpoints.complaint({failpoints.VARIABLE: "sync.after"}, available=False)
    assert line == "ANCHOR_CRASH_AT: ignored: failpoints work only in a source checkout"
    assert failpoints.complaint({}, available=False) is None
    assert failpoints.complaint({failpoints.VARIABLE: "sync.after"}) is None


def test_an_installed_package_has_no_points(tmp_path: Path) -> None:
    assert failpoints.is_available()
    assert not failpoints.is_available(tmp_path / "site-packages" / "anchor")


@pytest.mark.parametrize("wanted", ["sync", "sync.after:0", "sync.after:x", "no.such"])
def test_a_name_that_is_none_is_said_to_be_ignored(wanted: str) -> None:
    (line,) = unknown_variables({failpoints.VARIABLE: wanted})
    assert "expected a failpoint's NAME" in line
    assert failpoints._resolve({failpoints.VARIABLE: wanted}) is failpoints._nothing
