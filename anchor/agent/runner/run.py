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
from typing import TYPE_CHECKING, Any, Self

from anchor.agent.runner import reaper
from anchor.agent.runner.command import CommandError
from anchor.client.clock import clock
from anchor.system import interpreter

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.agent.runner.command import Command

# The reaper gets its source and the command on its socket. So an upgrade that replaces our files
# does not affect later runs, and a ``pkill -f`` for anchor or the command does not match it.
_REAPER_SOURCE = interpreter.read_file(reaper.__file__)
_FLAGS = "-PS" if "PYTHONHOME" in os.environ and not sys.flags.ignore_environment else "-IS"
_BOOTSTRAP = (
    "import marshal,sys;i,s,a=marshal.load(open(int(sys.argv[1]),'rb',closefd=False));"
    "exec(i,{});exec(s);main(*a)"
)
_spawning = threading.Lock()


@contextlib.contextmanager
def _inheritable(descriptors: list[int]) -> Iterator[list[int]]:
    """Let one reaper inherit these descriptors, unlike all others that Python opens."""
    with _spawning, contextlib.ExitStack() as stack:
        for descriptor in descriptors:
            os.set_inheritable(descriptor, True)
            stack.callback(os.set_inheritable, descriptor, False)
        yield descriptors


class Run:
    """A running command with its descendants. Leaving the context kills whatever still runs."""

    def __init__(  # noqa: PLR0913 - the policies are optional keywords
        self,
        command: Command,
        on_exit: Callable[[Run], object] = lambda _: None,
        *,
        stdin: bool = False,
        inherits_descriptors: bool = False,
        shares_group: bool = False,
        keeps_daemons: bool = False,
        is_separate: bool = False,
        deadline: float = reaper.NEVER,
        output: int | None = None,
    ) -> None:
        """Start the command in a new process group, or in ours. Raises CommandError.

        Processes that it leaves behind get a moment to exit, then SIGTERM, and SIGKILL after its
        grace period. With ``keeps_daemons``, they stay if the run was never signaled. ``on_exit``
        is called in another thread when the command exits, and again when any such processes are
        stopped and when they are gone. ``output`` replaces standard output and error. For
        ``deadline``, see ``set_deadline``. A signal for the reaper goes to this process, but a stop
        signal goes to a run that ``is_separate``.
        """
        self.exit_code = -signal.SIGKILL.value
        """The command's, once it ``has_exited``; the negated number if a signal killed it."""
        self.leftovers = ""
        """The names of the processes that had to be stopped after it, until they are gone."""
        self.killed = ""
        """The names of the processes that the reaper had to kill, once the run has ended."""
        self.has_exited = self.is_stopping = False
        self.has_ended = False
        """Whether the command has exited, and all that had to be stopped is gone."""
        self.was_interrupted = False
        """Whether it got a SIGINT or SIGQUIT that it was free to survive."""
        self._on_exit, self._grace_seconds = on_exit, command.grace_seconds
        self._kill_at = reaper.NEVER
        self._sending = threading.Lock()
        arguments = (
            [*map(os.fsencode, command.words)], command.environment(), deadline,
            command.grace_seconds, keeps_daemons, inherits_descriptors, is_separate,
        )  # fmt: skip

        def spawn(passed: list[int]) -> subprocess.Popen[bytes]:
            python, words, environment = interpreter.invocation(_FLAGS)
            return subprocess.Popen(  # noqa: S603 - our own program
                [*words, "-c", _BOOTSTRAP, str(passed[0])],
                executable=python,
                env=environment,
                stdin=None if stdin else subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                close_fds=not inherits_descriptors,
                pass_fds=[] if inherits_descriptors else passed,
                # Out of the reach of the terminal and of a kill of our group, or it leaves later.
                process_group=None if shares_group else 0,
            )

        try:
            self._start(spawn, arguments)
        except OSError as error:
            raise CommandError(command.name, error.strerror) from None
        self._waiter = threading.Thread(target=self._wait, daemon=True, name="run")
        self._waiter.start()

    def _start(
        self, spawn: Callable[[list[int]], subprocess.Popen[bytes]], arguments: tuple[Any, ...]
    ) -> None:
        # The reaper needs only the standard library, which a standalone file has in its bundle.
        bundle = interpreter.bundle_descriptors() if interpreter.is_standalone() else []
        import_setup = interpreter.import_setup(bundle) if bundle else ""
        self._channel, other_end = socket.socketpair()
        self._replies = self._channel.makefile("rb")
        with contextlib.ExitStack() as on_failure, other_end:
            on_failure.enter_context(self._channel)
            on_failure.enter_context(self._replies)
            # Another run, or children from before an ``exec``, must not be taken for this run's.
            self._is_subreaper = not _has_children() and _adopt_orphans(True)
            on_failure.callback(self._stop_adopting)
            with _inheritable([other_end.fileno(), *bundle]) as passed:
                self._reaper = spawn(passed)
            other_end.close()
            self._send(marshal.dumps((import_setup, _REAPER_SOURCE, arguments)))
            self.pid = self._receive() or 0
            if self.pid < 0:
                self._reaper.wait()
                raise OSError(-self.pid, os.strerror(-self.pid))
            if not self.pid and self._reaper.wait() >= 0:
                raise OSError(errno.ECHILD, f"its helper process {sys.executable} failed")
            on_failure.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.set_deadline(0.0)
        self.wait()

    def signal(self, number: int) -> None:
        """Send a termination signal to every process of the run. The command may take its time."""
        self._send(b"signal %d\n" % number)

    def forward(self, number: int) -> None:
        """Send a signal to the command alone, as if it had been addressed directly."""
        self._send(b"forward %d\n" % number)

    def set_deadline(self, deadline: float) -> None:
        """Have the run killed at this time of the client's ``clock``, even if we are paused."""
        self._send(b"deadline %f\n" % deadline)

    def expect_exit(self, seconds: float | None = None) -> None:
        """Kill the run after ``seconds`` or its grace period. Repeating this adds no time."""
        self.is_stopping = True
        kill_at = clock() + (self._grace_seconds if seconds is None else seconds)
        if kill_at < self._kill_at:
            self._kill_at = kill_at
            self.set_deadline(kill_at)

    def stop(self, seconds: float | None = None) -> None:
        """Send SIGTERM to every process of the run, and SIGKILL as ``expect_exit`` does."""
        self.is_stopping = True
        self.signal(signal.SIGTERM)  # first, because no time may be left
        self.expect_exit(seconds)

    def wait(self, seconds: float | None = None) -> bool:
        """Wait until the run has ended, including all that had to be stopped; False on timeout."""
        self._waiter.join(seconds)
        return not self._waiter.is_alive()

    def _wait(self) -> None:
        if (code := self._receive()) is not None:
            self.exit_code = code
        else:  # the reaper was killed
            self._reaper.wait()
            command = self.pid or self._reaper.pid  # It may have died before its first reply.
            if self._is_subreaper:
                reaper.Descendants(command, is_subreaper=True).kill()
            else:
                reaper.signal_group(command, signal.SIGKILL)
        self._stop_adopting()  # before the reaper exits, so that daemons move to init
        with self._sending:
            self._replies.close()
            self._channel.close()
        self._reaper.wait()
        self.leftovers, self.has_exited, self.has_ended = "", True, True
        self._on_exit(self)

    def _stop_adopting(self) -> None:
        if self._is_subreaper:
            _adopt_orphans(False)

    def _send(self, data: bytes) -> None:
        with self._sending, contextlib.suppress(OSError):  # the run has ended
            self._channel.sendall(data)

    def _receive(self) -> int | None:
        with contextlib.suppress(ConnectionError):
            while line := self._replies.readline():
                kind, _, rest = os.fsdecode(line.strip()).partition(" ")
                if kind == "killed":
                    self.killed = rest
                elif kind == "exited":
                    self.exit_code, self.has_exited = int(rest), True
                    self._on_exit(self)
                elif kind == "leftovers":
                    self.leftovers = rest
                    self._on_exit(self)
                else:
                    return int(line)
        return None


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
