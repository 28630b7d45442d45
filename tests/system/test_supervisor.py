"""The supervisor's new interpreter. ``tests/api/server/test_lifecycle.py`` has the stop signals."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

ROOT = Path(__file__).parents[2]
HANDLER = """
import signal

def on_failure(message, code):
    import anchor.conventions.units
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # as a restarted node does
    print(open("/proc/self/comm").read().strip(), message.partition("was ")[2], code, sep="|")
    return 7
"""
PROGRAM = """
import os, signal, sys
from anchor.system import supervisor
sys.path = [each for each in sys.path if each] + [sys.argv[1]]  # as with an editable installation
import handler

with open("/proc/self/comm", "w") as name:
    name.write("anchor")
signal.pthread_sigmask(signal.SIG_BLOCK, supervisor.SIGNALS)
child = os.fork()
if not child:
    os.kill(os.getpid(), signal.SIGKILL)
{before}
supervisor.become_supervisor(child, handler.on_failure)
"""


def supervise(directory, before):
    (directory / "handler.py").write_text(HANDLER)
    command = [sys.executable, "-B", "-c", PROGRAM.format(before=before), str(directory)]
    return subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=30, check=False
    )


@pytest.mark.parametrize(
    "before",
    ["", "sys.executable = '/missing'", "os.kill(os.getpid(), signal.SIGUSR1)"],
    ids=["ordinary", "no interpreter", "pending signal"],
)
def test_the_supervisor_keeps_its_name_and_reports_a_failure(tmp_path, before):
    result = supervise(tmp_path, before)
    assert (result.returncode, result.stderr) == (7, "")
    assert result.stdout == "anchor|terminated by SIGKILL; stopping|1\n"


def test_a_failure_is_reported_after_the_code_was_removed(tmp_path):
    result = supervise(tmp_path, "os.remove(handler.__file__)")
    assert result.returncode == 1
    assert "was terminated by SIGKILL" in result.stderr
    assert "Traceback" not in result.stderr
