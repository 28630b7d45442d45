"""How the process ends when a command leaves daemon threads behind."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.cli.processes import ROOT

pytestmark = pytest.mark.system

# The handler that exits with 99 stands for OpenSSL's cleanup, which crashes only in a race.
PROGRAM = """
import atexit, ctypes, sys, threading
from anchor.__main__ import main
from anchor.cli import run

def execute(*_):
    libc = ctypes.CDLL(None)
    libc.__cxa_atexit(libc._exit, ctypes.c_void_p(99), None)
    atexit.register(print, "hook")
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    return 3

run.execute = execute
status = main()
print("returned")
sys.exit(status)
"""


def test_c_libraries_are_not_cleaned_up_while_a_daemon_thread_runs() -> None:
    """Python's hooks still run, and the buffered output and the exit code are kept."""
    command = [sys.executable, "-E", "-c", PROGRAM, "--version"]
    result = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False
    )
    assert (result.returncode, result.stdout, result.stderr) == (3, "returned\nhook\n", "")
