"""The ``lock`` and ``elect`` subcommands, which run a command while holding a lock.

- The command does not read from the terminal. Termination signals are forwarded to it and to all
  its descendants.
- If the lock is lost, they get SIGTERM, and SIGKILL before another client can acquire the lock.
- Processes that it leaves behind are terminated the same way before the lock is released.
- If this process is killed, they are killed immediately. If it is paused, they are killed before
  the lock can expire.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import sys
import time
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import LOCK_TOKEN_VARIABLE, OWN, Option
from anchor.cli.parse.subcommands import Subcommand, check_name
from anchor.cli.serve.children import EventQueue
from anchor.cli.terminal.errors import fail, print_error
from anchor.cli.terminal.output import ERROR, LOCKED, describe_error
from anchor.client import Client, ClientError, Lock, Locked
from anchor.client.clock import clock
from anchor.client.core.backoff import OUTAGE_SECONDS, Delays
from anchor.client.core.lock_protocol import TTL_SECONDS
from anchor.client.core.responses import is_transient
from anchor.conventions.text import printable
from anchor.runner.run import EXITED, GRACE_SECONDS, Run
from anchor.runner.service import describe_start_error, shell_exit_code

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand

LIMIT_OPTION = Option(
    "limit", "N", value_types.integer(1, 100_000), OWN,
    "how many clients may hold the lock at once (default 1)",
)  # fmt: skip
HOLDER_OPTIONS = (
    Option("wait", "TIME", value_types.milliseconds(0, 86_400_000, default_unit_ms=1000), OWN,
           "how long to wait for other holders, such as 1m (default: no limit)"),
    Option("ttl", "TIME", value_types.milliseconds(1000, 86_400_000, default_unit_ms=1000), OWN,
           "session TTL: how long others wait after the holder dies (default 15s)"),
    Option("value", "TEXT", str, OWN,
           "identifies the holder to other clients (default: process ID and host name)"),
)  # fmt: skip

LOST = "lost"

_MIN_CHECK_SECONDS = 0.01  # between checks whether the lock is still held


class Stopped(BaseException):
    """A termination signal arrived while no command was running."""

    def __init__(self, number: int) -> None:
        self.exit_code = 128 + number


def run(client: Client, plan: RunSubcommand) -> int:
    """Run ``lock`` or ``elect``, and return the command's exit code."""
    subject = f"{plan.subcommand} {printable(plan.operands[0], 80)}"
    if shutil.which(plan.command[0]) is None:  # fail now rather than after waiting for the lock
        name = printable(plan.command[0], 80)
        return fail(subject, f"{name}: command not found or not executable", ERROR)
    with contextlib.closing(EventQueue()) as events:
        runner = _LockRunner(client, plan, events, subject)
        try:
            return runner.run_once() if plan.subcommand == "lock" else runner.run_while_leader()
        except Locked as locked:
            return fail(subject, str(locked), LOCKED)
        except Stopped as stopped:
            return stopped.exit_code
        finally:
            runner.is_finished = True


class _LockRunner:
    """Acquires the lock and runs the command while it is held."""

    def __init__(
        self, client: Client, plan: RunSubcommand, events: EventQueue, subject: str
    ) -> None:
        self.is_finished = False  # once set, signals are ignored
        self._subject = subject
        self._was_lost = False
        self._was_signaled = False  # a termination signal was forwarded
        self._client = client
        self._plan = plan
        self._events = events
        self._is_running = False
        self._run_count = 0
        events.on_termination_signal(self._on_signal)
        signal.signal(signal.SIGTSTP, lambda _number, _frame: None)  # pausing would lose the lock

    def run_once(self) -> int:
        """Acquire the lock, run the command and release. Raises Stopped, Locked or ClientError."""
        self._run_count += 1
        self._was_lost = False
        with contextlib.ExitStack() as releases:
            held = self._acquire(releases)
            deadline = clock() + held.grace_seconds
            command = self._start(held, deadline)
            if command is None:
                return ERROR
            with command:
                self._supervise(command, held, deadline)
            self._is_running = False
        code = command.exit_code
        if self._was_lost and not code:
            return ERROR
        return shell_exit_code(code)

    def run_while_leader(self) -> int:
        """Repeat ``run_once`` until the command exits on its own.

        An unreachable cluster is an error at the start, when the endpoints may be wrong. Later
        outages are waited out indefinitely.
        """
        self._client.election(os.fsencode(self._plan.operands[0])).leader()
        is_unavailable, delays = False, Delays(*OUTAGE_SECONDS)
        while True:
            try:
                code = self.run_once()
            except Locked:
                raise
            except ClientError as error:
                if not is_transient(error):
                    raise
                if not is_unavailable:
                    print_error(f"{self._subject}: {printable(str(error), 300)}; retrying")
                is_unavailable = True
                time.sleep(delays.next())
                continue
            delays.reset()
            is_unavailable = False
            if self._was_signaled or not self._was_lost:
                return code

    def _acquire(self, releases: contextlib.ExitStack) -> Lock:
        """Acquire the lock. On a terminal, first report who holds it."""
        wait = self._plan.seconds("wait")
        if sys.stderr.isatty() and wait != 0:
            try:
                return self._try_acquire(0.0, releases)
            except Locked as locked:
                print_error(f"{self._subject}: {printable(str(locked), 300)}; waiting")
        return self._try_acquire(wait, releases)

    def _try_acquire(self, wait: float | None, releases: contextlib.ExitStack) -> Lock:
        lost = LOST, self._run_count
        value = self._plan.options.get("value")
        lock_handle = self._client.semaphore(
            os.fsencode(self._plan.operands[0]),
            self._plan.options.get("limit", 1),
            wait=wait,
            ttl=self._plan.seconds("ttl") or TTL_SECONDS,
            value=None if value is None else os.fsencode(value),
            on_lost=lambda: self._events.put(lost),
        )
        releases.callback(lock_handle.release)  # before acquiring, in case a signal follows at once
        lock_handle.acquire()
        return lock_handle

    def _start(self, held: Lock, deadline: float) -> Run | None:
        variables = {LOCK_TOKEN_VARIABLE: str(held.token).encode()}
        stdin = sys.stdin is not None and not sys.stdin.isatty()
        grace_seconds = min(GRACE_SECONDS, held.grace_seconds)
        self._is_running = True  # from now on, signals are forwarded to the command
        try:
            return Run(
                self._plan, variables, self._events.put,
                stdin=stdin, grace_seconds=grace_seconds, deadline=deadline,
            )  # fmt: skip
        except OSError as error:
            print_error(f"{self._subject}: {describe_start_error(self._plan, error)}")
            self._is_running = False
            return None

    def _supervise(self, command: Run, held: Lock, deadline: float) -> None:
        """Wait for the run to end, and postpone its deadline for as long as the lock is renewed."""
        event = None
        while event != EXITED:
            seconds = None if self._was_lost else max(held.seconds_left / 4, _MIN_CHECK_SECONDS)
            event = self._events.get(seconds)
            if isinstance(event, signal.Signals):
                command.signal(event)
            if self._was_lost:
                continue
            if event == EXITED:  # It may have been killed while this process was paused.
                is_lost = clock() >= deadline and command.exit_code == -signal.SIGKILL
            else:
                is_lost = event == (LOST, self._run_count) or held.lost or clock() >= deadline
            if is_lost:
                self._was_lost = True
                rejection = held._protocol.rejection  # noqa: SLF001 - not for applications
                if rejection is not None and rejection.status in {401, 403}:
                    print_error(f"{self._subject}: {describe_error(rejection)}")
                print_error(f"{self._subject}: lock lost; terminating the command")
                command.stop(held.grace_seconds)
            else:
                deadline = clock() + held.grace_seconds
                command.set_deadline(deadline)

    def _on_signal(self, number: signal.Signals) -> None:
        if self._is_running:
            self._was_signaled = True
            self._events.put(number)
        elif not self.is_finished:
            raise Stopped(number)


SUBCOMMANDS = {
    "lock": Subcommand(
        run, (1, 1),
        "Waiters acquire the lock in arrival order. ANCHOR_LOCK_TOKEN gives the command a fencing "
        "token, which increases with each new holder; systems that the command writes to should "
        "reject lower tokens (see 'help locks'). If the lock is lost, the command is terminated "
        "before another client can acquire it. Exits with the command's exit code, or with 6 if "
        "--wait expires. With --limit N, the lock is a semaphore: up to N commands run at once, "
        "and their tokens only give their order of arrival.",
        options=(LIMIT_OPTION, *HOLDER_OPTIONS), check=check_name, uses_sessions=True,
    ),
    "elect": Subcommand(
        run, (1, 1),
        "One of the candidates that campaign for NAME is elected and runs its command. If it loses "
        "leadership, the command is terminated as with lock, and restarted when it is elected "
        "again. Exits when the command exits on its own.",
        options=HOLDER_OPTIONS, check=check_name, uses_sessions=True,
    ),
}  # fmt: skip
