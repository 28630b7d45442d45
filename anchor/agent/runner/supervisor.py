"""Decides what each signal does to the command and to this process.

A *stop signal* goes to the command, and no further run starts. All other signals go to the command
alone, and are dropped while none runs. A thread receives them, so no other work can delay them.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.agent.runner.command import describe_exit
from anchor.agent.runner.reaper import FORWARDED_SIGNALS, NEVER, TERMINATION_SIGNALS
from anchor.agent.runner.run import Run
from anchor.agent.runner.scripts import foreground_commands, has_null_input
from anchor.agent.runner.signals import wait_for_signal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.agent.runner.command import Command

_INTERRUPT = signal.SIGURG  # ends a wait of the main thread; it has no effect by default
_INTERRUPT_SECONDS = 0.01
_LIKELY_STOP_SECONDS, _UNLIKELY_STOP_SECONDS = 1.0, 0.25
_SCRIPT_SECONDS = 0.5  # for a script to act on SIGTERM, before its foreground command gets it
_POLL_SECONDS = 0.1
_GRACE_ADVICE = "; raise --grace if the server is slow, or end its start script with 'exec SERVER'"


class Role(NamedTuple):
    """What a command is to the process that runs it."""

    is_wrapped: bool = False
    """We stand in for it: it gets our input and descriptors, and may leave no daemon."""
    is_server: bool = False
    """It gets our terminal, signals its workers itself, and may survive SIGHUP and SIGQUIT."""
    enforces_grace: bool = False
    """It is killed if it outlasts a stop signal by its grace period, and each kill is logged."""
    is_separate: bool = False
    """A stop signal for its reaper, our only child, ends the run and not this process."""


JOB = Role()  # watch
CRON = Role(is_separate=True)
HOOK = Role(enforces_grace=True)  # sync
HOLDER = Role(is_wrapped=True)  # lock and elect
SERVER = Role(is_wrapped=True, is_server=True, enforces_grace=True)  # exec and register


class Reporter(Protocol):
    """Takes messages for the operator, from any thread."""

    def info(self, message: str) -> None: ...
    def warning(self, message: str) -> None: ...
    def error(self, error: Exception | str, consequence: str = "") -> None: ...


class Signal(NamedTuple):
    """A received signal. One from the terminal also reaches a command in our process group."""

    number: int
    has_reached_command: bool
    received_at: float


class Stopped(BaseException):
    """The supervisor has finished, usually because of a stop signal."""


class Supervisor:
    """Starts one run at a time, and receives the signals of this process."""

    def __init__(
        self, role: Role, reporter: Reporter, *, drain: Callable[[Signal], object] | None = None
    ) -> None:
        """``drain`` gets the stop signals, including Ctrl-C, until one is passed to ``stop``."""
        self.run: Run | None = None
        """The latest run."""
        self.stop_signal = 0
        self._role, self._reporter, self._drain = role, reporter, drain
        self._shares_group = role.is_server and _has_terminal(in_foreground=drain is not None)
        self._lock = threading.RLock()
        self._finished = threading.Event()
        self._error: BaseException | None = None
        self._is_interruptible = False
        numbers = {each for each in FORWARDED_SIGNALS if signal.getsignal(each) != signal.SIG_IGN}
        signal.signal(_INTERRUPT, self._interrupt)
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)  # Later threads inherit the mask.
        threading.Thread(target=self._receive, args=[numbers], daemon=True, name="signals").start()

    def start(
        self,
        command: Command,
        on_exit: Callable[[Run], object] = lambda _: None,
        deadline: float = NEVER,
    ) -> Run:
        """Start a ``Run``, after the last one has ended. Raises CommandError or Stopped."""
        role = self._role
        gets_input = role.is_server or (role.is_wrapped and not os.isatty(0))

        def report_exit(run: Run) -> None:
            if run.leftovers and not (run.is_stopping or run.was_interrupted):
                advice = "" if run.exit_code else "; a server must stay in the foreground"
                self._reporter.warning(
                    f"{command.name} {describe_exit(run.exit_code)}, so what it left in the "
                    f"background is stopped: {run.leftovers}{advice}"
                )
            if run.killed and role.enforces_grace:
                advice = _GRACE_ADVICE if role.is_server else ""
                self._reporter.warning(
                    f"sent SIGKILL to what did not stop in time: {run.killed}{advice}"
                )
            on_exit(run)

        with self._lock:
            if self._finished.is_set():
                raise Stopped
            self.run = Run(
                command, report_exit, deadline=deadline, shares_group=self._shares_group,
                stdin=gets_input and not has_null_input(),  # It then gets a writable /dev/null.
                inherits_descriptors=role.is_wrapped, keeps_daemons=not role.is_wrapped,
                is_separate=role.is_separate,
            )  # fmt: skip
            return self.run

    def stop(self, received: Signal) -> None:
        """Finish, and pass a stop signal to the run."""
        with self._lock:
            self.stop_signal = self.stop_signal or received.number
            self.finish()
            if self.run is None:
                return
            self.run.expect_exit(None if self._role.enforces_grace else NEVER)
            if not self._role.is_server:
                self.run.signal(signal.SIGTERM if self._role is HOOK else received.number)
            elif not received.has_reached_command:
                self.run.forward(received.number)

    def end_run(self) -> None:
        """Make the latest run end within its grace period. The caller waits for that.

        A server gets SIGTERM alone and only once, so that it can let its workers finish. That also
        holds for a server in the foreground of a script that has a trap.
        """
        with self._lock:
            if (run := self.run) is None:
                return
            if not self._role.is_server:
                run.stop()
            if run.is_stopping:
                return
            foreground = foreground_commands(run.pid)  # first, to spare the commands of a trap
            for each in foreground:
                each.pause()
            run.expect_exit()
            run.forward(signal.SIGTERM)
        for each in foreground:
            run.wait(_SCRIPT_SECONDS)
            each.terminate()

    def await_run(self, run: Run, seconds: float = NEVER) -> None:
        """Wait until the run has ended, this time has passed, or ``finish`` is called."""
        deadline = time.monotonic() + seconds
        while not self.is_finished() and (remaining := deadline - time.monotonic()) > 0:
            if run.wait(min(remaining, _POLL_SECONDS)):
                return

    def finish(self, error: BaseException | None = None) -> None:
        """Start no further run, and end ``wait`` and ``interruptible``, from any thread."""
        with self._lock:
            if not self._finished.is_set():
                self._error = error
            self._finished.set()
        while self._is_interruptible:  # A signal just before a system call does not interrupt it.
            signal.pthread_kill(threading.main_thread().ident or 0, _INTERRUPT)
            time.sleep(_INTERRUPT_SECONDS)

    def wait(self) -> None:
        """Wait for ``finish``. If that got an error, stop the run and raise the error."""
        self._finished.wait()
        if self._error is not None:
            self.end_run()
            if self.run is not None:
                self.run.wait()
            raise self._error

    def is_finished(self, within_seconds: float = 0.0) -> bool:
        """Return whether ``finish`` has been called, or is called within this time."""
        return self._finished.wait(within_seconds)

    def was_stopped(self, run: Run) -> bool:
        """Return whether a stop of this process explains the unexpected exit of a run.

        systemd and ``timeout`` signal all processes, so this waits a moment for our own signal.
        """
        is_own_error = 0 < run.exit_code < 128
        return self.is_finished(_UNLIKELY_STOP_SECONDS if is_own_error else _LIKELY_STOP_SECONDS)

    @contextlib.contextmanager
    def interruptible(self) -> Iterator[None]:
        """Let a stop signal raise Stopped in the main thread, while that waits to start a run."""
        self._is_interruptible = True
        try:
            self._interrupt()
            yield
        finally:
            self._is_interruptible = False

    def _interrupt(self, *_: object) -> None:
        if self._is_interruptible and self._finished.is_set():
            self._is_interruptible = False
            raise Stopped

    def _receive(self, numbers: set[int]) -> None:
        while True:
            number, is_from_terminal = wait_for_signal(numbers)
            with self._lock:
                is_shared = is_from_terminal and self._shares_group and self.run is not None
                received = Signal(number, is_shared, time.monotonic())
                if self._is_stop(received):
                    handle = self._drain if self._drain and not self.stop_signal else self.stop
                    handle(received)
                elif self.run is not None:
                    self.run.was_interrupted |= number in {signal.SIGINT, signal.SIGQUIT}
                    if not is_shared:
                        self.run.forward(number)

    def _is_stop(self, received: Signal) -> bool:
        if self._role.is_server and self.run is not None:
            if received.number == signal.SIGHUP:
                return False
            is_ctrl_c = received.number == signal.SIGINT and received.has_reached_command
            if received.number == signal.SIGQUIT or (is_ctrl_c and not self._drain):
                return self.run.has_exited  # A JVM or a shell survives these.
        return received.number in TERMINATION_SIGNALS


def _has_terminal(*, in_foreground: bool) -> bool:
    """Return whether this process has a terminal and, if required, is in its foreground job."""
    with contextlib.suppress(OSError):
        terminal = os.open(os.ctermid(), os.O_RDONLY | os.O_NONBLOCK)
        try:
            return not in_foreground or os.tcgetpgrp(terminal) == os.getpgrp()
        finally:
            os.close(terminal)
    return False
