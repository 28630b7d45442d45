"""The target of ``exec``."""

from __future__ import annotations

import hashlib
import os
import queue
import shutil
import signal
import threading
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.terminal.errors import INFO, fail, print_error, print_line
from anchor.cli.terminal.output import ERROR
from anchor.conventions.text import printable
from anchor.delivery.target import Change, DeliveryError
from anchor.delivery.variables import variables_of
from anchor.runner import service
from anchor.runner.run import Run

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.delivery.source import Input

MIN_UPTIME_SECONDS = 10.0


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
