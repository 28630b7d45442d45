"""The target of ``exec --restart``: a command that is restarted when its variables change."""

from __future__ import annotations

import contextlib
import hashlib
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.conventions.text import printable
from anchor.delivery.target import CheckError, DeliveryError, StoppedError
from anchor.runner import checks
from anchor.runner.command import CommandError, describe_exit
from anchor.runner.supervisor import Stopped

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.delivery.source import Input
    from anchor.runner.command import Command
    from anchor.runner.run import Run
    from anchor.runner.supervisor import Reporter, Supervisor

STARTUP_SECONDS = 20.0  # after the trial, for a slow server to pass its check
CHECK_INTERVAL_SECONDS, CHECK_TIMEOUT_SECONDS = 0.5, 5.0


@dataclass
class ProcessTarget:
    """The one running copy of the command, whose exit finishes the supervisor. See ``Target``."""

    command: Command
    render: Callable[[Input], dict[str, bytes]]
    supervisor: Supervisor
    reporter: Reporter
    trial_seconds: float = 0.0
    """In a rollout, an exit this soon after a restart only fails the change."""
    check: str = ""
    """A URL or a shell command that must succeed at the end of the trial."""
    _confirmed: Command | None = field(default=None, init=False)
    _started: Command | None = field(default=None, init=False)  # that of the latest run
    _serving: Run | None = field(default=None, init=False)  # None until a run has passed its trial

    @property
    def has_content(self) -> bool:
        """Whether the command has been started successfully."""
        return self._confirmed is not None

    def digest_for(self, keys: Input) -> str:
        """Return a digest of the variables. Raises DeliveryError."""
        return hashlib.sha256(repr(sorted(self.render(keys).items())).encode()).hexdigest()

    def change_for(self, keys: Input) -> Callable[[], None] | None:
        """Return the restart, if these keys give other variables. Raises DeliveryError."""
        command = self.command.with_variables(self.render(keys))
        if command == self._confirmed and self._serving is not None:
            return None
        return partial(self._apply, command, keys.revision)

    def revert(self) -> None:
        """After a failed restart, give the previous variables a trial. Raises DeliveryError."""
        if self._confirmed is None:
            return
        with contextlib.suppress(StoppedError):
            self._require_program(self._confirmed)
            if self._serving is None:
                self._try(self._confirmed, "with the previous variables")

    def _apply(self, command: Command, revision: int) -> None:
        if self.has_content:
            self._require_program(command)
        self._try(command, f"for revision {revision}")

    def _require_program(self, command: Command) -> None:
        try:
            command.require_program()
        except CommandError as error:
            raise CheckError(str(error)) from None

    def _try(self, command: Command, purpose: str) -> None:
        """Run and confirm the command. If it runs already, only its check has yet to pass."""
        run = self.supervisor.run
        if run is None or run.has_exited or command != self._started:
            run = self._restart(command, purpose)
            if self.trial_seconds:
                self._expect_running(run, self.trial_seconds)
        if self.check:
            self._await_health(run, command)
        self._confirmed = command
        self._serve(run)

    def _expect_running(self, run: Run, seconds: float) -> None:
        """Wait, and raise DeliveryError if the command exits or is being stopped."""
        run.wait(seconds)
        if self.supervisor.is_finished() or (run.has_exited and self.supervisor.was_stopped(run)):
            raise StoppedError
        if run.has_exited:
            if not self.has_content:  # There is nothing to return to.
                self.supervisor.finish()
            when = f"within {self.trial_seconds:g} s of its start"
            when = "before it passed the check" if self.check else when
            raise DeliveryError(f"the command {describe_exit(run.exit_code)} {when}")

    def _await_health(self, run: Run, command: Command) -> None:
        check, deadline = checks.check_of(self.check, command), clock() + STARTUP_SECONDS
        while True:
            try:
                check(CHECK_TIMEOUT_SECONDS)
                break
            except checks.CheckError as error:
                self._expect_running(run, CHECK_INTERVAL_SECONDS)
                if clock() >= deadline:
                    if error.output:
                        self.reporter.warning(f"the check printed: {printable(error.output, 300)}")
                    raise DeliveryError(f"the command is not healthy: {error}") from None
        self._expect_running(run, 0.0)

    def _restart(self, command: Command, purpose: str) -> Run:
        """Replace the run. Raises DeliveryError."""
        if self.supervisor.is_finished():
            raise StoppedError
        self._serving, self._started = None, command
        if (old := self.supervisor.run) is not None:
            self.reporter.info(f"restarting the command {purpose}")
            old.was_interrupted = False
            if not old.is_stopping:
                old.stop()
            old.wait()
        try:
            return self.supervisor.start(command, self._on_exit)
        except Stopped:
            raise StoppedError from None
        except CommandError as error:
            if self.has_content and self.trial_seconds:
                raise DeliveryError(str(error)) from None
            self.supervisor.finish(error)
            raise StoppedError from None

    def _serve(self, run: Run) -> None:
        self._serving = run
        if run.has_exited:
            self.supervisor.finish()

    def _on_exit(self, run: Run) -> None:
        if run is self._serving or run.was_interrupted:
            self.supervisor.finish()
