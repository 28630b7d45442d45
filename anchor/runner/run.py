"""One run of a command, as its owner sees it."""

from __future__ import annotations

import contextlib
import errno
import marshal
import os
import signal
import socket
import subprocess
import sys
import threading
from typing import TYPE_CHECKING, Self

from anchor.client.clock import clock
from anchor.runner import reaper
from anchor.system import interpreter

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.cli.parse.actions import RunSubcommand

EXITED = "exited"
"""The event for the end of a run: the command has exited, and so has all that had to be stopped."""

GRACE_SECONDS = 5.0
"""The default time from SIGTERM to SIGKILL."""

# The reaper gets its source and the command on its socket. So an upgrade that replaces our files
# does not affect later runs, and a ``pkill -f`` for anchor or the command does not match it.
_REAPER_SOURCE = interpreter.read_file(reaper.__file__)
_BOOTSTRAP = (
    "import marshal,sys;s,a=marshal.load(open(int(sys.argv[1]),'rb',closefd=False));"
    "exec(s);main(*a)"
)


def environment_of(plan: RunSubcommand, variables: Mapping[str, bytes]) -> dict[bytes, bytes]:
    """Return the environment of the plan's command: ours, the endpoints and ``variables``."""
    variables = {"ANCHOR_ENDPOINTS": ",".join(plan.endpoints).encode(), **variables}
    return {**os.environb, **{name.encode(): value for name, value in variables.items()}}


class Run:
    """A running command with its descendants. Leaving the context kills whatever still runs."""

    def __init__(  # noqa: PLR0913 - the policies are optional keywords
        self,
        plan: RunSubcommand,
        variables: Mapping[str, bytes],
        on_event: Callable[[str], None],
        *,
        stdin: bool = False,
        shares_group: bool = False,
        keeps_daemons: bool = False,
        grace_seconds: float = GRACE_SECONDS,
        deadline: float = reaper.NEVER,
        output: int | None = None,
        on_command_exit: Callable[[], None] = lambda: None,
    ) -> None:
        """Start the plan's command in a new process group. Raises OSError.

        ``on_event`` is called with EXITED in another thread. If descendants outlive the command,
        ``on_command_exit`` is called first. ``output`` replaces standard output and error.
        The command inherits standard input only if ``stdin`` is true. Processes that it leaves
        behind get SIGTERM, and SIGKILL after ``grace_seconds``. With ``keeps_daemons``, they stay
        if the run was never signaled. For ``deadline``, see ``set_deadline``. With
        ``shares_group``, the command stays in our process group, and so can use our terminal.
        """
        self.exit_code = -signal.SIGKILL.value
        """The command's, once it has exited; the negated number if a signal killed it."""
        environment = environment_of(plan, variables)
        command = [os.fsencode(word) for word in plan.command]
        arguments = command, environment, deadline, grace_seconds, keeps_daemons
        self._on_event, self._on_command_exit = on_event, on_command_exit
        self._channel, other_end = socket.socketpair()
        self._replies = self._channel.makefile("rb")
        with contextlib.ExitStack() as on_failure, other_end:
            on_failure.enter_context(self._channel)
            on_failure.enter_context(self._replies)
            # Another run, or children from before an ``exec``, must not be taken for this run's.
            self._is_subreaper = not _has_children() and _adopt_orphans(True)
            on_failure.callback(self._stop_adopting)
            self._reaper = _start_reaper(
                other_end.fileno(), output, stdin=stdin, shares_group=shares_group
            )
            other_end.close()
            self._send(marshal.dumps((_REAPER_SOURCE, arguments)))
            self._pid = self._receive() or 0
            if self._pid < 0:
                self._reaper.wait()
                raise OSError(-self._pid, os.strerror(-self._pid))
            if not self._pid and self._reaper.wait() >= 0:
                raise OSError(errno.ECHILD, f"its helper process {sys.executable} failed")
            on_failure.pop_all()
        self._waiter = threading.Thread(target=self._wait, daemon=True, name="run")
        self._waiter.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def signal(self, number: int) -> None:
        """Send a termination signal to every process of the run. The command may take its time."""
        self._send(b"signal %d\n" % number)

    def forward(self, number: int) -> None:
        """Send a signal to the command alone, as if it had been addressed directly."""
        self._send(b"forward %d\n" % number)

    def set_deadline(self, deadline: float) -> None:
        """Have the run killed at this time of the client's ``clock``, even if we are paused."""
        self._send(b"deadline %f\n" % deadline)

    def stop(self, seconds: float = GRACE_SECONDS) -> None:
        """Send SIGTERM to every process of the run, and SIGKILL after ``seconds``."""
        self.signal(signal.SIGTERM)
        self.set_deadline(clock() + seconds)

    def close(self) -> None:
        """Kill the run unless it has ended, and wait until its processes are gone."""
        self._hang_up()
        self._waiter.join()
        self._replies.close()
        self._channel.close()

    def _wait(self) -> None:
        if (code := self._receive()) is not None:
            self.exit_code = code
        else:  # the reaper was killed
            self._reaper.wait()
            command = self._pid or self._reaper.pid  # It may have died before its first reply.
            if self._is_subreaper:
                reaper.Descendants(command, is_subreaper=True).kill()
            else:
                reaper.signal_group(command, signal.SIGKILL)
        self._stop_adopting()  # before the reaper exits, so that daemons move to init
        self._hang_up()
        self._reaper.wait()
        self._on_event(EXITED)

    def _stop_adopting(self) -> None:
        if self._is_subreaper:
            _adopt_orphans(False)

    def _send(self, data: bytes) -> None:
        with contextlib.suppress(OSError):  # the run has ended
            self._channel.sendall(data)

    def _receive(self) -> int | None:
        with contextlib.suppress(ConnectionError):
            while line := self._replies.readline():
                if not line.startswith(b"leftovers"):
                    return int(line)
                self.exit_code = int(line.split()[1])
                self._on_command_exit()
        return None

    def _hang_up(self) -> None:
        with contextlib.suppress(OSError):
            self._channel.shutdown(socket.SHUT_WR)


def _start_reaper(
    channel: int, output: int | None, *, stdin: bool, shares_group: bool
) -> subprocess.Popen[bytes]:
    needs_home = "PYTHONHOME" in os.environ and not sys.flags.ignore_environment
    return subprocess.Popen(  # noqa: S603 - our own program
        [interpreter.executable(), "-PS" if needs_home else "-IS", "-c", _BOOTSTRAP, str(channel)],
        stdin=None if stdin else subprocess.DEVNULL,
        stdout=output,
        stderr=output,
        pass_fds=[channel],
        # Out of the reach of the terminal, and of a kill of our group. Otherwise it leaves later.
        process_group=None if shares_group else 0,
    )


def _adopt_orphans(is_enabled: bool) -> bool:  # noqa: FBT001 - a setter
    return reaper.prctl(reaper.PR_SET_CHILD_SUBREAPER, is_enabled)


def _has_children() -> bool:
    if sys.platform != "linux":
        return True
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
