"""Crash points: there where they are said to be, and only for who runs the sources."""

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
    """The table is what the sources do."""
    passed = [
        name
        for path in sorted(SOURCES.rglob("*.py"))
        for name in re.findall(r"^ +point\(\"([a-z.]+)\"\)", path.read_text(), re.MULTILINE)
    ]
    assert sorted(passed) == sorted(failpoints.POINTS)


@pytest.mark.parametrize(("wanted", "passes"), [("sync.after", 0), ("sync.after:3", 2)])
def test_a_process_dies_at_the_point_it_was_told(wanted: str, passes: int) -> None:
    """The nth time it gets there, by SIGKILL, whatever else it passes."""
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
    """Not even a comparison."""
    assert failpoints._resolve({}) is failpoints._nothing


def test_what_was_built_ignores_the_variable_and_says_so() -> None:
    """One line; nothing where it is not set."""
    line = failpoints.complaint({failpoints.VARIABLE: "sync.after"}, available=False)
    assert line == "ANCHOR_CRASH_AT: ignored: crash points work from the sources only"
    assert failpoints.complaint({}, available=False) is None
    assert failpoints.complaint({failpoints.VARIABLE: "sync.after"}) is None


def test_an_installed_package_has_no_points(tmp_path: Path) -> None:
    """What tells the sources is the project's own file beside the package."""
    assert failpoints.is_available()
    assert not failpoints.is_available(tmp_path / "site-packages" / "anchor")


@pytest.mark.parametrize("wanted", ["sync", "sync.after:0", "sync.after:x", "no.such"])
def test_a_name_that_is_none_is_said_to_be_ignored(wanted: str) -> None:
    """A test that waits for a crash should know why there is none."""
    (line,) = unknown_variables({failpoints.VARIABLE: wanted})
    assert "is not a crash point's name" in line
    assert failpoints._resolve({failpoints.VARIABLE: wanted}) is failpoints._nothing
