"""A helper process that kills a command's process group if this process is killed.

The kernel's parent-death signal would reach only the command, not its descendants.
"""

from __future__ import annotations

import contextlib
import os
import signal
from typing import NoReturn

_IGNORED_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP)


class Reaper:
    """Kills the registered process group when this process dies.

    The constructor forks, so create it before starting any thread.
    """

    def __init__(self) -> None:
        read_end, self._write_end = os.pipe()
        self._pid = os.fork()
        if not self._pid:
            os.close(self._write_end)
            _run_reaper(read_end)
        os.close(read_end)

    def register_own_group(self) -> None:
        """Register the calling process's group. Use it as a command's ``preexec_fn``.

        The reaper acts when the pipe's last write end closes. The command's process holds one until
        it calls exec, so the command cannot start unregistered.
        """
        self._register(os.getpid())

    def unregister(self) -> None:
        """Unregister the process group."""
        self._register(0)

    def _register(self, group: int) -> None:
        with contextlib.suppress(BrokenPipeError):  # the reaper was killed
            os.write(self._write_end, b"%d\n" % group)

    def close(self) -> None:
        """Stop the reaper and wait for it to exit."""
        os.close(self._write_end)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _run_reaper(read_end: int) -> NoReturn:
    """Read group IDs until the pipe closes, then kill the last registered group."""
    try:
        os.setpgid(0, 0)
        for number in _IGNORED_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        group = 0
        while data := os.read(read_end, 4096):
            group = int(data.split()[-1])
        if group:
            os.killpg(group, signal.SIGKILL)
    finally:
        os._exit(0)
