"""The ``lock`` and ``elect`` subcommands, which run a command while holding a lock.

- The command runs in its own process group, so that its descendants can be terminated with it. It
  does not read from the terminal. Termination signals are forwarded to it.
- If the lock is lost, the command gets SIGTERM, and SIGKILL before another client can acquire the
  lock.
- Processes that it leaves behind are terminated the same way before the lock is released.
- If this process is killed, the command is killed immediately. If this process is paused, the
  command keeps running, and only the fencing token protects against it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from typing import TYPE_CHECKING

from anchor.cli.config.options import LOCK_TOKEN
from anchor.cli.config.value_types import printable
from anchor.cli.errors import complain, fail
from anchor.cli.output import ERROR, LOCKED
from anchor.cli.process.children import Mailbox
from anchor.cli.process.reaper import Guard
from anchor.client import ClientError, Locked
from anchor.client.core.lock_protocol import TTL_SECONDS
from anchor.client.core.responses import may_pass

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

    from anchor.cli.parse import RunVerb
    from anchor.client import Client, Lock

LOST, ENDED = "lost", "ended"

_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
_PAUSE_SECONDS = 1.0  # between campaigns while the cluster is unavailable
_LEFT_SECONDS = 5.0  # grace period for processes that the command left behind
_LOOK_SECONDS = 0.02  # between checks whether they have exited


class Stopped(BaseException):
    """A termination signal arrived while no command was running."""

    def __init__(self, number: int) -> None:
        self.exit_code = 128 + number


def lock(client: Client, plan: RunVerb) -> int:
    """Run the command once while holding the lock, and return its exit code."""
    return _with_runs(client, plan, _Runs.once)


def elect(client: Client, plan: RunVerb) -> int:
    """Run the command whenever this process is elected, until the command exits on its own."""
    return _with_runs(client, plan, _Runs.while_it_leads)


def _with_runs(client: Client, plan: RunVerb, run: Callable[[_Runs], int]) -> int:
    """Set up a ``_LockRunner``, call ``run`` with it, and return the exit code."""
    subject = f"{plan.verb} {printable(plan.operands[0], 80)}"
    if shutil.which(plan.command[0]) is None:  # fail now rather than after waiting for the lock
        name = printable(plan.command[0], 80)
        return fail(subject, f"{name}: command not found or not executable", ERROR)
    with contextlib.closing(Guard()) as guard, contextlib.closing(Mailbox()) as mailbox:
        runs = _Runs(client, plan, mailbox, guard, subject)
        try:
            return run(runs)
        except Locked as locked:
            return fail(subject, str(locked), LOCKED)
        except Stopped as stopped:
            return stopped.exit_code
        finally:
            runs.are_over = True


class _Runs:
    """Acquires the lock and runs the command while it is held."""

    def __init__(
        self, client: Client, plan: RunVerb, mailbox: Mailbox, guard: Guard, subject: str
    ) -> None:
        self.are_over = False  # once set, signals are ignored
        self._subject = subject
        self._was_lost = False
        self._is_told = False  # a termination signal was forwarded
        self._client = client
        self._plan = plan
        self._mailbox = mailbox
        self._guard = guard
        self._runs = False
        self._number = 0
        mailbox.listen_to_signals()
        for number in _ENDING:
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, self._on_signal)
        signal.signal(signal.SIGTSTP, lambda _number, _frame: None)  # pausing would lose the lock

    def once(self) -> int:
        """Acquire the lock, run the command and release. Raises Stopped, Locked or ClientError."""
        self._number += 1
        self._was_lost = False
        with contextlib.ExitStack() as releases:
            held = self._acquire(releases)
            process = self._start(held)
            if process is None:
                return ERROR
            code = self._await_end(process, held)
        if self._was_lost and not code:
            return ERROR
        return code if code >= 0 else 128 - code

    def while_it_leads(self) -> int:
        """Repeat ``run_once`` until the command exits on its own.

        An unreachable cluster is an error at the start, when the endpoints may be wrong. Later
        outages are waited out indefinitely.
        """
        self._client.election(os.fsencode(self._plan.operands[0])).leader()
        is_away = False
        while True:
            try:
                code = self.once()
            except Locked:
                raise
            except ClientError as error:
                if not may_pass(error):
                    raise
                if not is_away:
                    complain(f"{self._subject}: {printable(str(error), 300)}; retrying")
                is_away = True
                time.sleep(_PAUSE_SECONDS)
                continue
            is_away = False
            if self._is_told or not self._was_lost:
                return code

    def _acquire(self, releases: contextlib.ExitStack) -> Lock:
        """Acquire the lock. On a terminal, first report who holds it."""
        wait = None if self._plan.wait_ms is None else self._plan.wait_ms / 1000
        if sys.stderr.isatty() and wait != 0:
            try:
                return self._try(0.0, releases)
            except Locked as locked:
                complain(f"{self._subject}: {printable(str(locked), 300)}; waiting")
        return self._try(wait, releases)

    def _try(self, wait: float | None, releases: contextlib.ExitStack) -> Lock:
        lost = LOST, self._number
        found = self._client.lock(
            os.fsencode(self._plan.operands[0]),
            wait=wait,
            ttl=TTL_SECONDS if self._plan.ttl_ms is None else self._plan.ttl_ms / 1000,
            value=None if self._plan.value is None else os.fsencode(self._plan.value),
            on_lost=lambda: self._mailbox.put(lost),
        )
        releases.callback(found.release)  # before acquiring, in case a signal follows at once
        found.acquire()
        return found

    def _start(self, held: Lock) -> subprocess.Popen[bytes] | None:
        environment = {
            **os.environb,
            b"ANCHOR_ENDPOINTS": ",".join(self._plan.endpoints).encode(),
            LOCK_TOKEN.encode(): str(held.token).encode(),
        }
        name = printable(self._plan.command[0], 80)
        self._runs = True  # from now on, signals are forwarded to the command
        try:
            process = subprocess.Popen(  # noqa: S603 - the user's command
                self._plan.command,
                env=environment,
                stdin=subprocess.DEVNULL if sys.stdin is None or sys.stdin.isatty() else None,
                process_group=0,
                # Safe with threads, because it takes no lock.
                preexec_fn=self._guard.watch_me,  # noqa: PLW1509
            )
        except OSError as error:
            self._guard.rest()
            complain(f"{self._subject}: cannot start {name}: {error.strerror or error}")
            self._runs = False
            return None
        threading.Thread(target=self._tell_end, args=(process,), daemon=True).start()
        return process

    def _tell_end(self, process: subprocess.Popen[bytes]) -> None:
        process.wait()
        self._mailbox.put(ENDED)

    def _await_end(self, process: subprocess.Popen[bytes], held: Lock) -> int:
        """Wait for the command to exit, terminating it in time if the lock is lost."""
        seconds: float | None = held.seconds_left
        while (event := self._mailbox.get(seconds)) != ENDED:
            if isinstance(event, signal.Signals):
                self._is_told = True
                _signal(process, event)
            if self._was_lost:
                if event is None:
                    _signal(process, signal.SIGKILL)
                    seconds = None
            elif event == (LOST, self._number) or held.lost:
                self._was_lost = True
                complain(f"{self._subject}: lock lost; terminating the command")
                _signal(process, signal.SIGTERM)
            if seconds is not None:
                seconds = held.grace_seconds if self._was_lost else held.seconds_left
        _end_the_rest(process, min(_LEFT_SECONDS, held.grace_seconds))
        self._guard.rest()
        self._runs = False
        return process.wait()

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        if self._runs:
            self._mailbox.put(signal.Signals(number))
        elif not self.are_over:
            raise Stopped(number)


def _signal(process: subprocess.Popen[bytes], number: int) -> bool:
    """Signal the command's process group; return False if the group no longer exists."""
    try:
        os.killpg(process.pid, number)
    except (ProcessLookupError, PermissionError):
        return False
    return True


def _end_the_rest(process: subprocess.Popen[bytes], seconds: float) -> None:
    """Terminate the processes that the command left behind, and kill them after ``seconds``."""
    ends = time.monotonic() + seconds
    _signal(process, signal.SIGTERM)
    while _signal(process, 0):
        if time.monotonic() >= ends:
            _signal(process, signal.SIGKILL)
            return
        time.sleep(_LOOK_SECONDS)
        with contextlib.suppress(ChildProcessError):  # as PID 1, we must reap them
            os.waitpid(-process.pid, os.WNOHANG)
