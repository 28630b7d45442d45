"""The ``cron`` subcommand, which runs a command at the scheduled times that this process claims.

- This process claims nothing while its command runs, so its own runs never overlap. It warns if a
  run passes the next scheduled time, and ends a run that exceeds ``--time-limit``.
- A failed run is reported and not repeated. The schedule continues.
- The command has no standard input. A termination signal is forwarded to it and its descendants;
  after they exit, this process terminates with the same signal.
- If this process is killed, the running command and its descendants are killed too.
- Processes that are left by a run that ended by itself stay, because they may be daemons.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
import shutil
import signal
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, TICK_PREVIOUS, TICK_TIME, Option
from anchor.cli.parse.subcommands import Subcommand, check_name
from anchor.cli.serve.children import EventQueue, describe_exit, exit_by_signal
from anchor.cli.terminal.errors import INFO, fail, print_error, print_line
from anchor.cli.terminal.output import ERROR, USAGE
from anchor.client.clock import clock
from anchor.client.ticks.protocol import GRACE_SECONDS, LOGGER, REPEAT_WARNING_SECONDS
from anchor.conventions.text import printable
from anchor.runner.run import EXITED, Run

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Tick, Ticks

CRON_OPTIONS: tuple[Option, ...] = (
    Option("timezone", "ZONE", str, OWN,
           "time zone of the schedule, such as Europe/Berlin or +05:30 (default UTC, whatever "
           "the host's zone is)"),
    Option("grace", "TIME", value_types.milliseconds(1000, 31_622_400_000, default_unit_ms=1000),
           OWN, "how late a run may still start, such as 12h (default 5m)"),
    Option("time-limit", "TIME", value_types.milliseconds(1, 31_622_400_000, default_unit_ms=1000),
           OWN, "terminate a run that takes longer, such as 10m (default: no limit)"),
)  # fmt: skip

KILL_SECONDS = 5.0  # from SIGTERM to SIGKILL, after the time limit
_POLL_SECONDS = 1.0  # as for the schedule, which follows the wall clock


class _Stopped(BaseException):
    """A termination signal arrived while no command was running."""


def run(client: Client, plan: RunSubcommand) -> int:
    """Run the command on its schedule until a signal arrives. Raises permanent client errors."""
    name, expression = plan.operands
    timezone, grace = plan.options.get("timezone"), plan.seconds("grace") or GRACE_SECONDS
    try:
        ticks = client.ticks(os.fsencode(name), cron=expression, timezone=timezone, grace=grace)
    except ValueError as error:
        return fail(f"cron {name}", str(error), USAGE)
    if shutil.which(plan.command[0]) is None:  # fail now rather than at the first run
        reason = f"{printable(plan.command[0], 80)}: command not found or not executable"
        return fail(f"cron {name}", reason, ERROR)
    logger = logging.getLogger(LOGGER)
    logger.addHandler(_StandardErrorHandler())
    logger.setLevel(logging.INFO)
    logger.propagate = False
    with contextlib.closing(EventQueue()) as events:
        stop_signal = _CronRunner(plan, events).run(ticks)
    client.close()
    return exit_by_signal(stop_signal)


class _CronRunner:
    """Runs the command once for each tick."""

    def __init__(self, plan: RunSubcommand, events: EventQueue) -> None:
        self._plan = plan
        self._events = events
        self._is_waiting = False
        self._signals: list[signal.Signals] = []  # at most the first one

    def run(self, ticks: Ticks) -> signal.Signals:
        """Return the signal that ended the loop."""
        self._events.on_termination_signal(self._on_signal)
        with contextlib.suppress(_Stopped):
            while True:
                self._is_waiting = True
                try:
                    if self._signals:
                        break
                    tick = next(ticks)
                finally:
                    self._is_waiting = False
                self._run_command(tick, ticks)
        return self._signals[0]

    def _on_signal(self, number: signal.Signals) -> None:
        self._signals = self._signals or [number]
        if self._is_waiting:
            self._is_waiting = False
            raise _Stopped
        self._events.put(number)

    def _run_command(self, tick: Tick, ticks: Ticks) -> None:
        time = tick.time.isoformat()
        previous = "" if tick.previous is None else tick.previous.isoformat()
        variables = {TICK_TIME: time.encode(), TICK_PREVIOUS: previous.encode()}
        subject = f"{self._plan.operands[0]}: the run for {time}"
        _log(logging.INFO, f"{subject} starts")
        try:
            command = Run(self._plan, variables, self._events.put, keeps_daemons=True)
        except OSError as error:
            reason = f"{self._plan.command[0]}: {error.strerror or error}"
            _log(logging.WARNING, f"{subject} could not start: {reason}")
            return
        with command:
            self._supervise(command, subject, ticks)
        code = command.exit_code
        _log(logging.WARNING if code else logging.INFO, f"{subject} {describe_exit(code)}")

    def _supervise(self, command: Run, subject: str, ticks: Ticks) -> None:
        """Wait for the command to exit, and forward signals to it."""
        limit = self._plan.seconds("time-limit") or math.inf
        stop_at, warn_at, next_time = clock() + limit, 0.0, ticks.next_time
        while (event := self._events.get(min(_POLL_SECONDS, stop_at - clock()))) != EXITED:
            if isinstance(event, signal.Signals):
                command.signal(event)
            if clock() >= stop_at:
                command.stop(KILL_SECONDS)
                stop_at = math.inf
                signals = f"SIGTERM, and SIGKILL after {KILL_SECONDS:g}s"
                _log(logging.WARNING, f"{subject} exceeds --time-limit; sending {signals}")
            elif ticks.next_time > next_time and clock() >= warn_at:
                warn_at = clock() + REPEAT_WARNING_SECONDS
                _log(
                    logging.WARNING,
                    f"{subject} is still running past the next time, {next_time.isoformat()}; this "
                    "process starts no other run until it ends (see --time-limit)",
                )


class _StandardErrorHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        _log(record.levelno, record.getMessage())


def _log(level: int, message: str) -> None:
    line = f"cron {printable(message, 2000)}"
    if level >= logging.WARNING:
        print_error(f"warning: {line}")
    else:
        print_line(line, INFO)


SUBCOMMANDS = {
    "cron": Subcommand(
        run, (2, 2),
        "Start it on several hosts: each scheduled time goes to at most one of the processes that "
        "use NAME. SCHEDULE is a cron expression in quotes, for example '*/5 * * * *', "
        "@daily, or an interval such as '@every 90s'. ANCHOR_TICK_TIME gives the command its "
        "scheduled time. A failed run is reported and not repeated. Of the times that were "
        "missed, only the latest runs, within --grace. cron waits out outages and runs until it "
        "is stopped (see 'help scheduling').",
        options=CRON_OPTIONS, check=check_name, uses_sessions=True,
        extra_operands_hint="Quote the schedule, as in '*/5 * * * *', so that the shell leaves it "
        "alone.",
    ),
}  # fmt: skip
