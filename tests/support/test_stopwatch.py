"""The stopwatch excludes time in which the process could not run."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.stopwatch import Stopwatch

pytestmark = pytest.mark.system

STOPPED = """
import os, signal
from tests.support.stopwatch import Stopwatch
with Stopwatch() as watch:
    os.kill(os.getpid(), signal.SIGSTOP)
print(watch.seconds)
"""
STOPPED_SECONDS = 0.5


def test_the_stopwatch_counts_at_most_the_elapsed_time() -> None:
    began = time.monotonic()
    with Stopwatch() as watch:
        while not watch.seconds:
            time.sleep(0.01)
    assert 0 < watch.seconds <= time.monotonic() - began


def test_time_in_a_stopped_process_is_not_counted() -> None:
    with subprocess.Popen(
        [sys.executable, "-c", STOPPED], cwd=Path(__file__).parents[2], stdout=subprocess.PIPE
    ) as process:
        os.waitpid(process.pid, os.WUNTRACED)
        time.sleep(STOPPED_SECONDS)
        process.send_signal(signal.SIGCONT)
        assert process.stdout is not None
        assert float(process.stdout.read()) < STOPPED_SECONDS
