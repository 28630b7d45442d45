"""What ``exec --restart``, ``register`` and ``lock`` need to stand in for their command."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.conventions.text import printable
from anchor.runner.signals import FORWARDED_SIGNALS, wait_for_signal

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand

GRACE_OPTION = Option(
    "grace", "TIME", value_types.milliseconds(0, 86_400_000, default_unit_ms=1000), OWN,
    "time from SIGTERM to SIGKILL when the command is stopped (default 30s)",
)  # fmt: skip


def grace_seconds(plan: RunSubcommand) -> float:
    """Return the value of ``--grace``."""
    seconds = plan.seconds("grace")
    return 30.0 if seconds is None else seconds


def receive_signals(on_signal: Callable[[int, bool], object]) -> None:
    """Call ``on_signal`` in a new thread with each signal, and whether the terminal sent it.

    Call this before other threads start, because they must inherit the signal mask.
    """
    numbers = {each for each in FORWARDED_SIGNALS if signal.getsignal(each) != signal.SIG_IGN}
    signal.pthread_sigmask(signal.SIG_BLOCK, numbers)

    def receive() -> None:
        while True:
            on_signal(*wait_for_signal(numbers))

    threading.Thread(target=receive, daemon=True, name="signals").start()


def has_terminal() -> bool:
    """Return whether this process has a controlling terminal."""
    return _foreground_group() is not None


def is_in_foreground() -> bool:
    """Return whether this process is in the foreground job of a terminal."""
    return _foreground_group() == os.getpgrp()


def _foreground_group() -> int | None:
    with contextlib.suppress(OSError):
        terminal = os.open(os.ctermid(), os.O_RDONLY | os.O_NONBLOCK)
        try:
            return os.tcgetpgrp(terminal)
        finally:
            os.close(terminal)
    return None


def describe_start_error(plan: RunSubcommand, error: OSError) -> str:
    """Return why the plan's command could not be started."""
    return f"cannot start {printable(plan.command[0], 80)}: {error.strerror or error}"


def shell_exit_code(code: int) -> int:
    """Return a run's exit code as a shell reports it: 128 plus the number of a fatal signal."""
    return code if code >= 0 else 128 - code
