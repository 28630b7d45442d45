"""The ``exec`` subcommand, which runs a command with keys as its environment variables.

Without ``--restart``, the command replaces this process, and so has its signals, terminal and exit
code. That is safe as PID 1, where a small init has been forked off (:mod:`anchor.cli.process`).

With ``--restart``, the reconciler's thread starts and stops the command, another thread passes on
signals, and the main thread waits for the exit code. In a terminal, the command stays in our
process group, so that it can read there, and Ctrl-C and Ctrl-Z reach it directly.
"""

from __future__ import annotations

import hashlib
import os
import queue
import shutil
import signal
import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.commands.configure.options import (
    ROLLOUT_OPTIONS,
    check_prefixes,
    check_rollout,
    report_error,
    rollout_of,
)
from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option, switch
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.terminal.errors import INFO, fail, print_error, print_line
from anchor.cli.terminal.output import ERROR, describe_error
from anchor.client import ClientError
from anchor.client.core.backoff import OUTAGE_SECONDS, Delays
from anchor.client.core.responses import is_transient
from anchor.conventions.text import printable
from anchor.delivery.reconciler import Reconciler
from anchor.delivery.source import read_input
from anchor.delivery.target import Change, DeliveryError
from anchor.delivery.variables import variables_of
from anchor.runner import service
from anchor.runner.run import Run, environment_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.delivery.source import Input

MIN_UPTIME_SECONDS = 10.0


def run(client: Client, plan: RunSubcommand) -> int:
    """Run ``exec``, and return the command's exit code unless the command replaces this process."""
    subject = printable(" ".join(("exec", *plan.operands)), 200)
    try:
        if "PATH" not in plan.options.get("allow", ()):
            _require_program(plan, {})  # fail now rather than after waiting for the cluster
        if "--restart" in plan.switches:
            return _supervise(client, plan, subject)
        variables = _variables(plan, _read_when_available(client, plan, subject))
        client.close()
        sys.stdout.flush()
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
            signal.signal(number, signal.SIG_DFL)
        try:
            os.execvpe(plan.command[0], plan.command, environment_of(plan, variables))  # noqa: S606 - the user's command
        except OSError as error:
            raise _start_error(plan, error) from None
    except DeliveryError as error:
        return fail(subject, str(error), ERROR)


def _read_when_available(client: Client, plan: RunSubcommand, subject: str) -> Input:
    has_reported, delays = False, Delays(*OUTAGE_SECONDS)
    while True:
        try:
            return read_input(client, [*map(os.fsencode, plan.operands)])
        except ClientError as error:
            if not is_transient(error):
                raise
            if not has_reported:
                print_error(f"{subject}: {describe_error(error)}; waiting for the cluster")
            has_reported = True
            time.sleep(delays.next())


def _variables(plan: RunSubcommand, keys: Input) -> dict[str, bytes]:
    """Return the variables, if the command can start with them. Raises DeliveryError."""
    if not keys.keys and "--allow-empty" not in plan.switches:
        raise DeliveryError("there are no keys; --allow-empty runs the command without any")
    return variables_of(keys, plan.options.get("allow", ()), plan.command)


def _require_program(plan: RunSubcommand, variables: Mapping[str, bytes]) -> None:
    path = os.fsdecode(variables["PATH"]) if "PATH" in variables else None
    if shutil.which(plan.command[0], path=path) is None:
        name = printable(plan.command[0], 80)
        raise DeliveryError(f"{name}: command not found or not executable")


def _start_error(plan: RunSubcommand, error: OSError) -> DeliveryError:
    return DeliveryError(service.describe_start_error(plan, error))


def _supervise(client: Client, plan: RunSubcommand, subject: str) -> int:
    target = ProcessTarget(plan, subject)
    service.receive_signals(target.on_signal)
    prefixes = [*map(os.fsencode, plan.operands)]
    report = partial(report_error, subject)
    reconciler = Reconciler(client, prefixes, target, report, rollout=rollout_of(client, plan))
    reconciler.start(target.outcomes.put)
    outcome = target.outcomes.get()
    target.close()
    reconciler.close()
    if isinstance(outcome, BaseException):
        raise outcome
    return service.shell_exit_code(outcome)


class ProcessTarget:
    """The one running copy of the command, whose content is its variables."""

    def __init__(self, plan: RunSubcommand, subject: str) -> None:
        self.outcomes: queue.SimpleQueue[int | BaseException] = queue.SimpleQueue()
        """Gets the exit code, or the negated number of a signal, when ``exec`` must end."""
        self._plan = plan
        self._subject = subject
        self._grace_seconds = service.grace_seconds(plan)
        self._min_uptime_seconds = plan.seconds("min-uptime") or MIN_UPTIME_SECONDS
        self._has_terminal = service.has_terminal()
        self._lock = threading.RLock()
        self._run: Run | None = None
        self._exited = threading.Event()
        self._exited.set()
        self._confirmed: dict[str, bytes] | None = None
        self._is_changing = False  # the confirmed command is being replaced, so an exit is no end
        self._is_ending = False  # no other run may start
        self._was_interrupted = False  # since the last change began, so an exit is an end

    @property
    def has_content(self) -> bool:
        """Whether the command has been started successfully."""
        return self._confirmed is not None

    def change_for(self, keys: Input) -> Change | None:
        """Return the restart, if these keys give other variables. Raises DeliveryError."""
        variables = _variables(self._plan, keys)
        if variables == self._confirmed and not self._is_changing:
            return None
        digest = hashlib.sha256(repr(sorted(variables.items())).encode()).hexdigest()
        return Change(digest, partial(self._apply, variables, keys.revision))

    def revert(self) -> None:
        """After a failed restart, start the command with the variables that it had before."""
        if self._is_changing and self._confirmed is not None and not self._is_ending:
            print_error(f"{self._subject}: restarting the command with the previous variables")
            self._restart(self._confirmed, is_trial=False)

    def on_signal(self, number: int, is_from_terminal: bool) -> None:  # noqa: FBT001 - a callback
        """Pass a signal to the command alone, which decides what its workers get."""
        with self._lock:
            if number in {signal.SIGINT, signal.SIGQUIT}:  # A shell or a JVM survives these.
                self._was_interrupted = True
                is_final = self._exited.is_set()
                is_final |= number == signal.SIGINT and not is_from_terminal
            else:
                is_final = number == signal.SIGTERM or (number == signal.SIGHUP and not self._run)
            self._is_ending |= is_final
            if self._run is None or self._exited.is_set():
                if is_final:
                    self.outcomes.put(-number)
            elif not (is_from_terminal and self._has_terminal):
                self._run.forward(number)

    def close(self) -> None:
        """Stop the command if it still runs, and start no other."""
        with self._lock:
            self._is_ending = True
        self._stop()

    def _apply(self, variables: dict[str, bytes], revision: int) -> None:
        if self._is_ending:
            raise DeliveryError("stopped before the restart")
        self._was_interrupted = False
        if self.has_content:
            _require_program(self._plan, variables)
            print_line(f"{self._subject}: restarting the command for revision {revision}", INFO)
        is_trial = "rollout" in self._plan.options
        started = self._restart(variables, is_trial=is_trial)
        if is_trial:
            self._exited.wait(self._min_uptime_seconds)
            with self._lock:
                if self._exited.is_set() and (self.has_content or not self._is_ending):
                    if not self.has_content:  # There is nothing to return to.
                        self._end(started.exit_code if started else ERROR)
                    raise DeliveryError(self._describe_exit(started))
                self._is_changing = False
        self._confirmed = variables

    def _describe_exit(self, started: Run | None) -> str:
        if started is None:
            return "stopped during the restart"
        code = started.exit_code
        how = f"exited with {code}" if code >= 0 else f"was ended by signal {-code}"
        return f"the command {how} within {self._min_uptime_seconds:g} s of its start"

    def _restart(self, variables: dict[str, bytes], *, is_trial: bool) -> Run | None:
        """Replace the run, unless ``exec`` is ending. Only a trial may fail without ending it."""
        with self._lock:
            self._is_changing = True
        self._stop()
        with self._lock:
            if self._is_ending:
                return None
            try:
                self._run = Run(
                    self._plan, variables, self._on_exit, stdin=True,
                    shares_group=self._has_terminal, grace_seconds=self._grace_seconds,
                )  # fmt: skip
            except OSError as error:
                if is_trial and self.has_content:
                    raise _start_error(self._plan, error) from None
                self._end(fail(self._subject, str(_start_error(self._plan, error)), ERROR))
                return None
            self._exited.clear()
            self._is_changing = is_trial
            return self._run

    def _stop(self) -> None:
        if (current := self._run) is not None:
            current.stop(self._grace_seconds)
            self._exited.wait()
            current.close()

    def _on_exit(self, _event: str) -> None:
        with self._lock:
            self._exited.set()
            is_final = self._is_ending or self._was_interrupted or not self._is_changing
            if self._run is not None and is_final:
                self._end(self._run.exit_code)

    def _end(self, exit_code: int) -> None:
        self._is_ending = True
        self.outcomes.put(exit_code)


def _names(text: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(","))
    if not all(name.isidentifier() and name == name.upper() for name in names):
        raise ValueError("must be the name of a variable in upper case, such as PYTHONPATH")
    return names


def _check(line: CommandLine) -> Iterator[str]:
    yield from check_prefixes("exec", *line.operands)
    yield from check_rollout(line)
    for name in ("grace", "rollout"):
        if name in line.flags.options and "--restart" not in line.flags.switches:
            yield f"--{name}: requires --restart"
    if "min-uptime" in line.flags.options and "rollout" not in line.flags.options:
        yield "--min-uptime: requires --rollout"


_OPTIONS = (
    Option("allow", "NAME", _names, OWN,
           "let a key set this variable although it chooses which code runs; may be repeated",
           "list"),
    service.GRACE_OPTION,
    *ROLLOUT_OPTIONS,
    Option("min-uptime", "TIME", value_types.milliseconds(1, 86_400_000, default_unit_ms=1000), OWN,
           "in a rollout, a restart has succeeded once the command has run this long "
           "(default 10s)"),
)  # fmt: skip
_SWITCHES = (
    switch("restart", "restart the command when a variable changes"),
    switch("allow-empty", "run the command even if the prefixes have no keys"),
)

SUBCOMMANDS = {
    "exec": Subcommand(
        run, (1, sys.maxsize),
        "The key db/host below a prefix becomes DB_HOST. Later prefixes override earlier ones, and "
        "keys override inherited variables. A key may not set a variable that chooses which code "
        "runs, such as PATH, LD_PRELOAD or PYTHONPATH, unless --allow names it. Waits for the "
        "cluster, passes on signals and standard input, and exits with the command's exit code. "
        "With --restart, the old command has ended before the new one starts, and it keeps running "
        "if the cluster is unreachable, a key is invalid or all keys are gone. With --rollout, a "
        "command that exits within --min-uptime is started again with its previous variables.",
        options=_OPTIONS, switches=_SWITCHES, check=_check, has_prefix=True, uses_sessions=True,
    ),
}  # fmt: skip
