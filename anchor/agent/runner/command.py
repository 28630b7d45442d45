"""A user's command, and the ways in which it can fail or exit."""

from __future__ import annotations

import errno
import os
import shutil
import signal
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from anchor.agent.runner import reaper
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping

GRACE_SECONDS = 5.0
SHELL = "/bin/sh"
_QUOTING_HINT = "; if that is a whole command line, remove its quotes or put sh -c before it"


class CommandError(Exception):
    """The command cannot be started."""

    def __init__(self, name: str, reason: str | None = None) -> None:
        hint = _QUOTING_HINT if " " in name else ""
        missing = f"{name}: command not found or not executable{hint}"
        if reason == os.strerror(errno.ENOENT):
            reason += hint
        super().__init__(f"cannot start {name}: {reason}" if reason else missing)
        self.reason = reason


class Command(NamedTuple):
    """A program with its arguments, and the variables that it gets in addition to ours."""

    words: tuple[str, ...]
    variables: Mapping[str, bytes]
    grace_seconds: float = GRACE_SECONDS
    """The time from SIGTERM to SIGKILL."""

    @property
    def name(self) -> str:
        """The program, for messages."""
        return printable(self.words[0], 80)

    def with_variables(self, variables: Mapping[str, bytes]) -> Command:
        """Return the command with further variables."""
        return self._replace(variables={**self.variables, **variables})

    def shell(self, line: str) -> Command:
        """Return a shell command with the same variables."""
        return self._replace(words=(SHELL, "-c", line))

    def environment(self) -> dict[bytes, bytes]:
        """Return all variables of the command."""
        return {**os.environb, **{name.encode(): value for name, value in self.variables.items()}}

    def require_program(self) -> None:
        """Raise CommandError if the program is missing, so as to fail before a long wait."""
        path = os.fsdecode(self.variables["PATH"]) if "PATH" in self.variables else None
        if shutil.which(self.words[0], path=path) is None:
            raise CommandError(self.name)

    def replace_process(self) -> NoReturn:
        """Run the command in place of this process. Raises CommandError."""
        try:
            reaper.execute([*map(os.fsencode, self.words)], self.environment())
        except OSError as error:
            raise CommandError(self.name, error.strerror) from None


def require_shell() -> None:
    """Raise ValueError if no shell command can run here."""
    if not os.access(SHELL, os.X_OK):
        raise ValueError(
            f"needs {SHELL}, which is missing; anchor's container image has no shell, "
            "so add anchor.pyz to an image that has one"
        )


def shell_exit_code(code: int) -> int:
    """Return a run's exit code as a shell reports it: 128 plus the number of a fatal signal."""
    return code if code >= 0 else 128 - code


def describe_exit(code: int) -> str:
    """Describe an exit code: ``exited with 1``, ``was killed by SIGKILL``."""
    if code >= 0:
        return f"exited with {code}"
    try:
        return f"was killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"was killed by signal {-code}"


def exit_by_signal(number: int) -> int:
    """Terminate this process with a signal. If it survives, as PID 1 does, return the exit code."""
    signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
    signal.raise_signal(number)
    return 128 + number
