"""A small process that outlives this one just long enough to kill a command and all it has started.

The kernel can do that too, but for the command alone.
"""

from __future__ import annotations

import contextlib
import os
import signal
from typing import NoReturn

_NOT_FOR_IT = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP)


class Guard:
    """Kills the process group that it watches if this process is killed.

    It is a fork, so let no thread begin before it.
    """

    def __init__(self) -> None:
        hears, self._tells = os.pipe()
        self._pid = os.fork()
        if not self._pid:
            os.close(self._tells)
            _guard(hears)
        os.close(hears)

    def watch_me(self) -> None:
        """Watch the group that this process leads: for a command, right before it begins.

        The guard hears that this program was killed once nobody holds the pipe's other end. The
        command's process does until it begins, so it cannot begin unwatched.
        """
        self._watch(os.getpid())

    def rest(self) -> None:
        """Watch nothing, until the next command begins."""
        self._watch(0)

    def _watch(self, group: int) -> None:
        with contextlib.suppress(BrokenPipeError):  # somebody has killed it
            os.write(self._tells, b"%d\n" % group)

    def close(self) -> None:
        """Let it end, and wait for that."""
        os.close(self._tells)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _guard(hears: int) -> NoReturn:
    """Wait for the other end of the pipe to be closed, whatever closes it."""
    try:
        os.setpgid(0, 0)
        for number in _NOT_FOR_IT:
            signal.signal(number, signal.SIG_IGN)
        group = 0
        while told := os.read(hears, 4096):
            group = int(told.split()[-1])
        if group:
            os.killpg(group, signal.SIGKILL)
    finally:
        os._exit(0)
