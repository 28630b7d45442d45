"""Runs a user's command so that its process group never outlives this process.

A helper process, the reaper, kills the group if this process is killed. The kernel's parent-death
signal would reach only the command, not its descendants.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import threading
from typing import TYPE_CHECKING, NoReturn

from anchor.cli.process.event_queue import TERMINATION_SIGNALS

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.process.event_queue import EventQueue

EXITED = "exited"

_IGNORED_SIGNALS = (*TERMINATION_SIGNALS, signal.SIGTSTP)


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

    def start(
        self, plan: RunSubcommand, variables: dict[str, bytes], events: EventQueue, *, stdin: bool
    ) -> subprocess.Popen[bytes]:
        """Start the plan's command in a new process group; put EXITED in ``events`` when it exits.

        The command inherits standard input only if ``stdin`` is true. Raises OSError.
        """
        variables = {"ANCHOR_ENDPOINTS": ",".join(plan.endpoints).encode(), **variables}
        try:
            process = subprocess.Popen(  # noqa: S603 - the user's command
                plan.command,
                env={**os.environb, **{name.encode(): value for name, value in variables.items()}},
                stdin=None if stdin else subprocess.DEVNULL,
                process_group=0,
                # The reaper acts when the pipe's last write end closes. The child holds one until
                # it calls exec, so the command cannot start unregistered.
                preexec_fn=lambda: self._register(os.getpid()),  # noqa: PLW1509 - takes no lock
            )
        except OSError:
            self.unregister()
            raise

        def report_exit() -> None:
            process.wait()
            events.put(EXITED)

        threading.Thread(target=report_exit, daemon=True).start()
        return process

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
