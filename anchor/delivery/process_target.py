"""The target of ``exec --restart``: a command that is restarted when its variables change."""

from __future__ import annotations

import contextlib
import hashlib
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from anchor.delivery.target import Change, DeliveryError
from anchor.runner.command import CommandError, describe_exit
from anchor.runner.supervisor import Stopped

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.delivery.source import Input
    from anchor.runner.command import Command
    from anchor.runner.run import Run
    from anchor.runner.supervisor import Reporter, Supervisor


@dataclass
class ProcessTarget:
    """The one running copy of the command, whose exit finishes the supervisor. See ``Target``."""

    command: Command
    render: Callable[[Input], dict[str, bytes]]
    supervisor: Supervisor
    reporter: Reporter
    trial_seconds: float = 0.0
    """In a rollout, an exit this soon after a restart only fails the change."""
    _confirmed: Command | None = field(default=None, init=False)
    _serving: Run | None = field(default=None, init=False)  # None during a restart and its trial

    @property
    def has_content(self) -> bool:
        """Whether the command has been started successfully."""
        return self._confirmed is not None

    def digest_for(self, keys: Input) -> str:
        """Return a digest of the variables. Raises DeliveryError."""
        return hashlib.sha256(repr(sorted(self.render(keys).items())).encode()).hexdigest()

    def change_for(self, keys: Input) -> Change | None:
        """Return the restart, if these keys give other variables. Raises DeliveryError."""
        variables = self.render(keys)
        command = self.command.with_variables(variables)
        if command == self._confirmed and self._serving is not None:
            return None
        digest = hashlib.sha256(repr(sorted(variables.items())).encode()).hexdigest()
        return Change(digest, partial(self._apply, command, keys.revision))

    def revert(self) -> None:
        """After a failed restart, start the command with the variables that it had before."""
        if self._serving is None and self._confirmed and not self.supervisor.stop_signal:
            self.reporter.error("restarting the command with the previous variables")
            with contextlib.suppress(Stopped):
                self._serve(self._restart(self._confirmed, can_revert=False))

    def _apply(self, command: Command, revision: int) -> None:
        try:
            if self.has_content and not self.supervisor.stop_signal:
                command.require_program()
                self.reporter.info(f"restarting the command for revision {revision}")
            run = self._restart(command, can_revert=self.has_content and self.trial_seconds > 0)
        except CommandError as error:
            raise DeliveryError(str(error)) from None
        except Stopped:
            if self.trial_seconds:  # The rollout must not record a success.
                raise DeliveryError("stopped during the restart") from None
            return
        if self.trial_seconds:
            self._await_trial(run)
        self._confirmed = command
        self._serve(run)

    def _await_trial(self, run: Run) -> None:
        run.wait(self.trial_seconds)
        if not run.has_exited:
            return
        if not self.has_content:  # There is nothing to return to.
            self.supervisor.finish()
            if run.is_stopping or run.was_interrupted:
                return
        how = describe_exit(run.exit_code)
        raise DeliveryError(f"the command {how} within {self.trial_seconds:g} s of its start")

    def _restart(self, command: Command, *, can_revert: bool) -> Run:
        """Replace the run. Raises Stopped, or with ``can_revert`` also CommandError."""
        self._serving = None
        if (old := self.supervisor.run) is not None:
            old.was_interrupted = False
            if not old.is_stopping:
                old.stop()
            old.wait()
        try:
            return self.supervisor.start(command, self._on_exit)
        except CommandError as error:
            if can_revert:
                raise
            self.supervisor.finish(error)
            raise Stopped from None

    def _serve(self, run: Run) -> None:
        self._serving = run
        if run.has_exited:
            self.supervisor.finish()

    def _on_exit(self, run: Run) -> None:
        if run is self._serving or run.was_interrupted:
            self.supervisor.finish()
