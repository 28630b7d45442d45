"""The ``lock`` and ``elect`` subcommands, which run a command while holding a lock.

- If the lock is lost, the command and its descendants get SIGTERM, and SIGKILL before another
  client can acquire the lock.
- Processes that it leaves behind are terminated the same way before the lock is released.
- If this process is killed, they are killed immediately. If it is paused, they are killed before
  the lock can expire.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
from functools import partial
from typing import TYPE_CHECKING

from anchor.agent.runner.command import CommandError, shell_exit_code
from anchor.agent.runner.supervisor import HOLDER, Stopped, Supervisor
from anchor.cli.commands.coordinate import skipped_runs
from anchor.cli.commands.running import StderrReporter, command_of
from anchor.cli.options import value_types
from anchor.cli.options.options import LOCK_TOKEN_VARIABLE, OWN, Option
from anchor.cli.parse.subcommands import Subcommand, always, check_name
from anchor.cli.terminal.errors import fail
from anchor.cli.terminal.output import ERROR, LOCKED
from anchor.client import Client, ClientError, Lock, Locked, internal
from anchor.client.clock import clock
from anchor.client.core.backoff import retry
from anchor.client.core.lock_protocol import TTL_SECONDS
from anchor.client.http.responses import is_transient
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from anchor.agent.runner.run import Run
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


_MIN_CHECK_SECONDS = 0.01  # between checks whether the lock is still held
# Scripts often lock around a short command, and these would double the time that it takes.
_NEVER_USED = (
    "anchor.cli.options", "anchor.cli.parse", "anchor.cli.usage", "anchor.client.config",
    "anchor.client.discovery", "anchor.client.history", "anchor.client.ticks",
    "anchor.conventions.durations", "anchor.conventions.instances", "anchor.settings", "bz2",
    "compression", "decimal", "inspect", "lzma", "tempfile", "textwrap",
)  # fmt: skip


def run(client: Client, plan: RunSubcommand) -> int:
    """Run ``lock`` or ``elect``, and return the command's exit code."""
    reporter = StderrReporter(f"{plan.subcommand} {printable(plan.operands[0], 80)}")
    holder = _Holder(client, plan, reporter)
    try:
        command_of(plan).require_program()
        return holder.run_once() if plan.subcommand == "lock" else holder.run_while_leader()
    except CommandError as error:
        return fail(reporter.subject, str(error), ERROR)
    except Locked as error:
        skipped_runs.mark()
        return fail(reporter.subject, str(error), LOCKED)
    except Stopped:
        return shell_exit_code(-holder.supervisor.stop_signal)


class _Holder:
    """Acquires the lock and runs the command while it is held."""

    def __init__(self, client: Client, plan: RunSubcommand, reporter: StderrReporter) -> None:
        self.supervisor = Supervisor(HOLDER, reporter)
        self._client = client
        self._plan = plan
        self._reporter = reporter
        self._was_lost = False
        self._woken = threading.Event()  # by an exit, or the loss of the lock
        signal.signal(signal.SIGTSTP, lambda _number, _frame: None)  # pausing would lose the lock

    def run_once(self) -> int:
        """Acquire the lock, run the command and release. Raises Stopped, Locked or ClientError."""
        report = partial(self._reporter.error, consequence="retrying")
        with contextlib.ExitStack() as releases:
            with self.supervisor.interruptible():
                held = retry(partial(self._acquire, releases), self._is_retryable, report)
            token = {LOCK_TOKEN_VARIABLE: str(held.token).encode()}
            command = command_of(self._plan).with_variables(token)
            command = command._replace(grace_seconds=min(command.grace_seconds, held.grace_seconds))
            deadline = clock() + held.grace_seconds
            with self.supervisor.start(command, lambda _: self._woken.set(), deadline) as running:
                self._was_lost = not self._hold(running, held, deadline)
        return shell_exit_code(running.exit_code) or (ERROR if self._was_lost else 0)

    def run_while_leader(self) -> int:
        """Repeat ``run_once`` until the command exits on its own.

        An unreachable cluster is an error at the start, when the endpoints may be wrong. Later
        outages are waited out indefinitely.
        """
        with self.supervisor.interruptible():
            self._client.election(os.fsencode(self._plan.operands[0])).leader()
        while True:
            code = self.run_once()
            if self.supervisor.stop_signal or not self._was_lost:
                return code

    def _is_retryable(self, error: ClientError) -> bool:
        is_outage = is_transient(error) and not isinstance(error, Locked)
        return is_outage and self._plan.subcommand == "elect"

    def _acquire(self, releases: contextlib.ExitStack) -> Lock:
        """Acquire the lock. On a terminal, first report who holds it."""
        wait = self._plan.seconds("wait")
        if sys.stderr.isatty() and wait != 0:
            try:
                return self._try_acquire(0.0, releases)
            except Locked as locked:
                self._reporter.error(printable(str(locked), 300), "waiting")
        return self._try_acquire(wait, releases)

    def _try_acquire(self, wait: float | None, releases: contextlib.ExitStack) -> Lock:
        releases.close()  # of an earlier attempt
        value = self._plan.options.get("value")
        lock_handle = self._client.semaphore(
            os.fsencode(self._plan.operands[0]),
            self._plan.options.get("limit", 1),
            wait=wait,
            ttl=self._plan.seconds("ttl") or TTL_SECONDS,
            value=None if value is None else os.fsencode(value),
            on_lost=self._woken.set,
        )
        internal.silenced(lock_handle)
        releases.callback(lock_handle.release)  # before acquiring, in case a signal follows at once
        lock_handle.acquire()
        return lock_handle

    def _hold(self, running: Run, held: Lock, deadline: float) -> bool:
        """Postpone the run's deadline until it ends, or terminate it if the lock is lost.

        Return whether the command's exit was seen while the lock was held. A later loss affects
        only its leftovers, and must not fail or repeat the command.
        """
        has_finished = False
        while True:
            # These are read first, because this process may be paused at any point.
            has_ended, has_exited = running.has_ended, running.has_exited
            if held.lost or clock() >= deadline:
                self._terminate(running, held)
                return has_finished
            if has_ended:
                return True
            has_finished = has_exited
            deadline = clock() + held.grace_seconds
            running.set_deadline(deadline)
            self._woken.wait(max(held.seconds_left / 4, _MIN_CHECK_SECONDS))
            self._woken.clear()

    def _terminate(self, running: Run, held: Lock) -> None:
        rejection = internal.rejection_of(held)
        if rejection is not None and rejection.status in {401, 403}:
            self._reporter.error(rejection)
        self._reporter.error("lock lost", "terminating the command")
        running.stop(held.grace_seconds)
        running.wait()


SUBCOMMANDS = {
    "lock": Subcommand(
        run, (1, 1),
        "Waiters acquire the lock in arrival order. ANCHOR_LOCK_TOKEN gives the command a fencing "
        "token, which increases with each new holder; systems that the command writes to should "
        "reject lower tokens (see 'help locks'). If the lock is lost, the command is terminated "
        "before another client can acquire it. Exits with the command's exit code, or with 6 if "
        "--wait expires. With --limit N, the lock is a semaphore: up to N commands run at once, "
        "and their tokens only give their order of arrival.",
        examples=("anchor.pyz lock nightly --wait 1m -- ./backup.sh",), page="locks",
        options=(LIMIT_OPTION, *HOLDER_OPTIONS), check=check_name, uses_sessions=True,
        runs_long=always, never_uses=_NEVER_USED,
    ),
    "elect": Subcommand(
        run, (1, 1),
        "One of the candidates that campaign for NAME is elected and runs its command. If it loses "
        "leadership, the command is terminated as with lock, and restarted when it is elected "
        "again. Exits when the command exits on its own.",
        examples=("anchor.pyz elect scheduler -- ./scheduler",), page="locks",
        options=HOLDER_OPTIONS, check=check_name, uses_sessions=True,
        runs_long=always, never_uses=_NEVER_USED,
    ),
}  # fmt: skip
