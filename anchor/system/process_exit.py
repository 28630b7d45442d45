"""Terminates a forked process, immediately or when its parent dies."""

from __future__ import annotations

import ctypes
import logging
import os
import signal
import sys
from contextlib import suppress
from typing import NoReturn

from anchor.system.line_writer import drain_stderr

_PR_SET_PDEATHSIG = 1


def die_with_parent(parent_pid: int) -> None:
    """Make the kernel kill this process when its parent dies for any reason (Linux)."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent_pid:  # the parent died before prctl
        exit_immediately(1)


def exit_immediately(status: int) -> NoReturn:
    """Flush output and exit now, without unwinding the stack inherited from the parent."""
    logging.shutdown()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):  # The log may be a file on a full disk.
            stream.flush()
    drain_stderr()
    os._exit(status)
