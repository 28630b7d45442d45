"""A helper process that kills a command's process group if this process is killed.

The kernel's parent-death signal would reach only the command, not its descendants.
"""

from __future__ import annotations

import contextlib
import os
import signal
from typing import NoReturn

_NOT_FOR_IT = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP)


class Guard:
    """Kills the registered process group when this process dies.

    The constructor forks, so create it before starting any thread.
    """

    def __init__(self) -> None:
        hears, self._tells = os.pipe()
        self._pid = os.fork()
        if not self._pid:
            os.close(self._tells)
            _guard(hears)
        os.close(hears)

    def watch_me(self) -> None:
        """Register the calling process's group. Use it as a command's ``preexec_fn``.

        The reaper acts when the pipe's last write end closes. The command's process holds one until
        it calls exec, so the command cannot start unregistered.
        """
        self._watch(os.getpid())

    def rest(self) -> None:
        """Unregister the process group."""
        self._watch(0)

    def _watch(self, group: int) -> None:
        with contextlib.suppress(BrokenPipeError):  # the reaper was killed
            os.write(self._tells, b"%d\n" % group)

    def close(self) -> None:
        """Stop the reaper and wait for it to exit."""
        os.close(self._tells)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _guard(hears: int) -> NoReturn:
    """Read group IDs until the pipe closes, then kill the last registered group."""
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
