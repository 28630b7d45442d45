"""The ``exec`` subcommand, which runs a command with keys as its environment variables.

Without ``--restart``, the command replaces this process, and so has its signals, terminal and exit
code. That is safe as PID 1, where a small init has been forked off (:mod:`anchor.cli.process`).

With ``--restart``, the reconciler's thread starts and stops the command, another thread passes on
signals, and the main thread waits for the exit code. In a terminal, the command stays in our
process group, so that it can read there, and Ctrl-C and Ctrl-Z reach it directly.
"""

from __future__ import annotations

import os
import signal
import sys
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
from anchor.cli.terminal.errors import fail, print_error
from anchor.cli.terminal.output import ERROR, describe_error
from anchor.client import ClientError
from anchor.client.core.backoff import OUTAGE_SECONDS, Delays
from anchor.client.core.responses import is_transient
from anchor.conventions.text import printable
from anchor.delivery.process_target import ProcessTarget, _require_program, _start_error, _variables
from anchor.delivery.reconciler import Reconciler
from anchor.delivery.source import read_input
from anchor.delivery.target import DeliveryError
from anchor.runner import service
from anchor.runner.run import environment_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.delivery.source import Input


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
