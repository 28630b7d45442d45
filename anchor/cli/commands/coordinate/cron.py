"""The ``cron`` subcommand, which runs a command at the scheduled times that this process claims.

- This process claims nothing while its command runs, so its own runs never overlap. It warns if a
  run passes the next scheduled time, and ends a run that exceeds ``--time-limit``.
- A failed run is recorded and not repeated. The schedule continues.
- A run that a lock skips, or that a stop of this process ends, is a miss and has no outcome.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
from typing import TYPE_CHECKING

from anchor.agent.runner.command import CommandError, describe_exit, exit_by_signal, shell_exit_code
from anchor.agent.runner.supervisor import CRON, Stopped, Supervisor
from anchor.cli.commands.coordinate import skipped_runs
from anchor.cli.commands.running import StderrReporter, command_of
from anchor.cli.options import value_types
from anchor.cli.options.options import (
    OWN,
    TICK_LAST_SUCCESS,
    TICK_PREVIOUS,
    TICK_SKIP_FILE,
    TICK_TIME,
    Option,
)
from anchor.cli.parse.subcommands import Subcommand, always, check_name
from anchor.cli.terminal.errors import fail, print_error, print_line
from anchor.cli.terminal.journald import INFO
from anchor.cli.terminal.output import ERROR, LOCKED, USAGE
from anchor.client import internal
from anchor.client.clock import clock
from anchor.client.sync_io import run_sync
from anchor.client.ticks.protocol import (
    GRACE_SECONDS,
    LOGGER,
    MAX_UPDATE_SECONDS,
    REPEAT_WARNING_SECONDS,
)
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from anchor.agent.runner.run import Run
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Tick
    from anchor.client.ticks.protocol import TickProtocol

CRON_OPTIONS: tuple[Option, ...] = (
    Option("timezone", "ZONE", str, OWN,
           "time zone of the schedule, such as Europe/Berlin or +05:30 (default UTC, whatever "
           "the host's zone is)"),
    Option("grace", "TIME", value_types.milliseconds(1000, 31_622_400_000, default_unit_ms=1000),
           OWN, "how late a run may still start, such as 12h (default 5m)"),
    Option("time-limit", "TIME", value_types.milliseconds(1, 31_622_400_000, default_unit_ms=1000),
           OWN, "terminate a run that takes longer, such as 10m (default: no limit)"),
)  # fmt: skip

_NOT_STARTED = 127  # as in a shell
_POLL_SECONDS = 1.0  # as for the schedule, which follows the wall clock


def run(client: Client, plan: RunSubcommand) -> int:
    """Run the command on its schedule until a signal arrives. Raises permanent client errors."""
    name, expression = plan.operands
    supervisor = Supervisor(CRON, StderrReporter(f"cron {name}"))
    timezone, grace = plan.options.get("timezone"), plan.seconds("grace") or GRACE_SECONDS
    try:
        ticks = client.ticks(os.fsencode(name), cron=expression, timezone=timezone, grace=grace)
        command_of(plan).require_program()
    except ValueError as error:
        return fail(f"cron {name}", str(error), USAGE)
    except CommandError as error:
        return fail(f"cron {name}", str(error), ERROR)
    logger = logging.getLogger(LOGGER)
    logger.addHandler(_StandardErrorHandler())
    logger.setLevel(logging.INFO)
    logger.propagate = False
    protocol = internal.tick_protocol(ticks)
    protocol.is_loop = False
    with contextlib.suppress(Stopped):
        while True:
            with supervisor.interruptible():
                tick = next(ticks)
            run_sync(_run_command(supervisor, plan, tick, protocol))
    run_sync(protocol.leave())
    client.close()
    return exit_by_signal(supervisor.stop_signal)


async def _run_command(
    supervisor: Supervisor, plan: RunSubcommand, tick: Tick, protocol: TickProtocol
) -> None:
    """Run the command once, and record how it has ended."""
    time = tick.time.isoformat()
    earlier = {TICK_PREVIOUS: tick.previous, TICK_LAST_SUCCESS: tick.last_success}
    subject = f"{plan.operands[0]}: the run for {time}"
    _log(logging.INFO, f"{subject} starts")
    with skipped_runs.marker() as marker:
        variables = {TICK_TIME: time, TICK_SKIP_FILE: marker}
        variables |= {name: each.isoformat() if each else "" for name, each in earlier.items()}
        command = command_of(plan).with_variables(
            {name: os.fsencode(text) for name, text in variables.items()}
        )
        try:
            running = supervisor.start(command)
        except CommandError as error:
            reason = f"could not start: {command.name}: {error.reason}"
            _log(logging.WARNING, f"{subject} {reason}")
            return await protocol.finish(_NOT_STARTED, reason)
        is_late = _await_run(running, plan, subject, protocol)
        code = running.exit_code
        if code == LOCKED and not is_late and skipped_runs.is_marked(marker):
            _log(logging.INFO, f"{subject} was skipped, because its lock is held")
            return await protocol.abandon(is_skipped=True)
    _log(logging.WARNING if code else logging.INFO, f"{subject} {describe_exit(code)}")
    if is_late:
        return await protocol.finish(shell_exit_code(code), "exceeded --time-limit")
    if code and supervisor.was_stopped(running):
        return await protocol.abandon()
    return await protocol.finish(shell_exit_code(code), describe_exit(code) if code else "")


def _await_run(running: Run, plan: RunSubcommand, subject: str, protocol: TickProtocol) -> bool:
    """Send heartbeats until the run ends, and return whether it exceeded its time limit."""
    stop_at = clock() + (plan.seconds("time-limit") or math.inf)
    warn_at, next_time, is_late = 0.0, protocol.next_time, False
    while not running.wait(min(_POLL_SECONDS, stop_at - clock())):
        if clock() >= stop_at:
            running.stop()
            stop_at, is_late = math.inf, True
            signals = f"SIGTERM, and SIGKILL after {command_of(plan).grace_seconds:g}s"
            _log(logging.WARNING, f"{subject} exceeds --time-limit; sending {signals}")
        elif protocol.next_time > next_time and clock() >= warn_at:
            warn_at = clock() + REPEAT_WARNING_SECONDS
            _log(
                logging.WARNING,
                f"{subject} is still running past the next time, {next_time.isoformat()}; this "
                "process starts no other run until it ends (see --time-limit)",
            )
        elif stop_at - clock() > MAX_UPDATE_SECONDS:
            run_sync(protocol.heartbeat())
    return is_late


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
        "scheduled time, and ANCHOR_TICK_LAST_SUCCESS that of the last successful run. "
        "A failed run is not repeated, and jobs shows it. Of the times that were "
        "missed, only the latest runs, within --grace. cron waits out outages and runs until it "
        "is stopped.",
        examples=("anchor.pyz cron jobs/cleanup '*/5 * * * *' -- ./cleanup.sh",), page="jobs",
        options=CRON_OPTIONS, check=check_name, uses_sessions=True, runs_long=always,
        extra_operands_hint="Quote the schedule, as in '*/5 * * * *', so that the shell leaves it "
        "alone.",
    ),
}  # fmt: skip
