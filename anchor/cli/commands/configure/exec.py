"""The ``exec`` subcommand, which runs a command with keys as its environment variables.

Without ``--restart``, the command replaces this process, and so has its signals, terminal and exit
code. That is safe as PID 1, where a small init has been forked off
(:mod:`anchor.agent.runner.signals`).
"""

from __future__ import annotations

import contextlib
import os
import sys
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.agent.delivery.decryption import PlainTexts, decrypted
from anchor.agent.delivery.fallback import Cache, is_denied, last_valid_keys, require_response
from anchor.agent.delivery.process_target import ProcessReconciler, ProcessTarget
from anchor.agent.delivery.source import read_input, warn_of_empty
from anchor.agent.delivery.target import NOT_RUNNING, DeliveryError
from anchor.agent.delivery.variables import variables_of
from anchor.agent.runner import supervisor as supervision
from anchor.agent.runner.checks import parse_check
from anchor.agent.runner.command import CommandError, shell_exit_code
from anchor.agent.runner.signals import drop_signals
from anchor.cli.commands.configure.options import (
    DEBOUNCE_OPTION,
    KEEP_CASE_SWITCH,
    ROLLOUT_OPTIONS,
    TYPED_SWITCH,
    check_operands,
    check_rollout,
    reader_of,
    rollout_of,
    survivor_of,
)
from anchor.cli.commands.running import GRACE_OPTION, StderrReporter, server_of
from anchor.cli.options import value_types
from anchor.cli.options.options import IDENTITY_OPTION, OWN, Option, switch
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.terminal.errors import fail
from anchor.cli.terminal.output import ERROR
from anchor.client import ClientError
from anchor.client.core.backoff import retry
from anchor.client.http.responses import is_transient
from anchor.conventions.text import printable
from anchor.formats.typed_values import as_text, value_as_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.agent.delivery.source import Input
    from anchor.agent.delivery.survivor import Survivor
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


MIN_UPTIME_SECONDS = 10.0


def run(client: Client, plan: RunSubcommand) -> int:
    """Run ``exec``, and return the command's exit code unless the command replaces this process."""
    reporter = StderrReporter(printable(" ".join(("exec", *plan.operands)), 200))
    command, prefixes = server_of(plan), [*map(os.fsencode, plan.operands)]
    try:
        if "PATH" not in plan.options.get("allow", ()):
            command.require_program()
        cache = None
        if path := plan.options.get("cache"):
            cache = Cache(
                path, prefixes, partial(_text_variables, plan), reporter.warning,
                keep_case=KEEP_CASE_SWITCH.flag in plan.switches,
                typed=TYPED_SWITCH.flag in plan.switches,
            )  # fmt: skip
        if "--restart" in plan.switches:
            return _supervise(client, plan, prefixes, cache, reporter)
        drop_signals()
        variables = _read_once(reader_of(client, plan), plan, prefixes, cache, reporter)
        client.close()
        sys.stdout.flush()
        command.with_variables(variables).replace_process()
    except (CommandError, DeliveryError) as error:
        return fail(reporter.subject, str(error), ERROR)


def _read_once(
    client: Client,
    plan: RunSubcommand,
    prefixes: list[bytes],
    cache: Cache | None,
    reporter: StderrReporter,
) -> Mapping[str, bytes]:
    """Return and cache the variables. Only a host that has a cache takes earlier ones."""
    render = partial(_variables, plan)
    survivor = _survivor(client, plan, cache, reporter)
    read = partial(_read_keys, client, prefixes, survivor, reporter)

    def accept(keys: Input) -> Mapping[str, bytes]:
        variables = render(keys)
        if cache:
            cache.save(variables, keys.revision)
        return variables

    if cache is None or cache.variables is None:
        report = partial(reporter.error, consequence=f"{NOT_RUNNING}; waiting for the cluster")
        return accept(retry(read, is_transient, report))
    try:
        if survivor is None:
            require_response(client, prefixes[0])
        keys = read()
        try:
            return accept(keys)
        except DeliveryError as error:
            if not (found := last_valid_keys(client, keys, render, cache)):
                raise
            valid, message = found
            reporter.error(error, message)
            return accept(valid)
    except (ClientError, DeliveryError) as error:
        if is_denied(error):
            reporter.warning(f"{NOT_RUNNING}, because a host without access may not use its cache")
            raise
        reporter.error(error, cache.start_message())
        return cache.variables


def _read_keys(
    client: Client, prefixes: list[bytes], survivor: Survivor | None, reporter: StderrReporter
) -> Input:
    if survivor and (keys := survivor.read()):
        return keys
    keys = read_input(client, prefixes)
    if survivor:
        survivor.remember(keys)
    warn_of_empty(keys, None, reporter.warning)
    return keys


def _survivor(
    client: Client, plan: RunSubcommand, cache: Cache | None, reporter: StderrReporter
) -> Survivor | None:
    path, is_cached = plan.options.get("cache"), cache is not None and cache.variables is not None
    survivor = survivor_of(client, plan, reporter.warning, path, has_content=is_cached)
    if survivor and (is_cached or "--restart" in plan.switches):
        survivor.render, survivor.cache = partial(_variables, plan), cache
    return survivor


def _variables(
    plan: RunSubcommand, keys: Input, known: PlainTexts | None = None
) -> dict[str, bytes]:
    """Return the variables, if the command can start with them. Raises DeliveryError."""
    keys = keys.settings
    if TYPED_SWITCH.flag in plan.switches:
        keys = replace(keys, prefixes=as_text(keys).prefixes)
    return _text_variables(plan, keys, known)


def _text_variables(
    plan: RunSubcommand, keys: Input, known: PlainTexts | None = None
) -> dict[str, bytes]:
    """Like ``_variables``, if the unencrypted values are already decoded, as in the cache."""
    if not keys.keys and "--allow-empty" not in plan.switches:
        raise DeliveryError("there are no keys; --allow-empty runs the command without any")
    if keys.encrypted_names:  # Otherwise nothing is imported.
        decode = value_as_text if TYPED_SWITCH.flag in plan.switches else bytes
        keys = decrypted(keys, plan.options.get("identity"), decode, known)
    keep_case = KEEP_CASE_SWITCH.flag in plan.switches
    return variables_of(keys, plan.options.get("allow", ()), plan.command, keep_case=keep_case)


def _supervise(
    client: Client,
    plan: RunSubcommand,
    prefixes: list[bytes],
    cache: Cache | None,
    reporter: StderrReporter,
) -> int:
    supervisor, rollout = (
        supervision.Supervisor(supervision.SERVER, reporter),
        rollout_of(client, plan),
    )
    seconds = (plan.seconds("min-uptime") or MIN_UPTIME_SECONDS) if rollout else 0.0
    target = ProcessTarget(
        server_of(plan), partial(_variables, plan, known=PlainTexts()), supervisor, reporter,
        trial_seconds=seconds, check=plan.options.get("check", ""), cache=cache,
        identity=plan.options.get("identity"),
    )  # fmt: skip
    reconciler = ProcessReconciler(
        reader_of(client, plan), prefixes, target, reporter,
        survivor=_survivor(client, plan, cache, reporter),
        rollout=rollout, debounce_seconds=plan.seconds("debounce"),
    )  # fmt: skip
    with contextlib.closing(reconciler):
        reconciler.start(supervisor.finish)
        supervisor.wait()
        reconciler.handle_crash()
    # The rollout already knows of the clean stop, because a kill may come while the server drains.
    if supervisor.run is None:
        return shell_exit_code(-supervisor.stop_signal)
    supervisor.run.wait()
    return shell_exit_code(supervisor.run.exit_code)


def _names(text: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(","))
    if not all(name.isidentifier() for name in names):
        raise ValueError("must be the name of a variable, such as PYTHONPATH")
    return names


def _check(line: CommandLine) -> Iterator[str]:
    yield from check_operands(line)
    yield from check_rollout(line)
    for name in ("debounce", "grace", "rollout"):
        if name in line.flags.options and "--restart" not in line.flags.switches:
            yield f"--{name}: requires --restart"
    for name in ("check", "min-uptime"):
        if name in line.flags.options and "rollout" not in line.flags.options:
            yield f"--{name}: requires --rollout NAME, which also works for a single host"


_OPTIONS = (
    Option("allow", "NAME", _names, OWN,
           "let a key set this variable although it chooses which code runs; may be repeated",
           "list"),
    Option("cache", "FILE", value_types.path, OWN,
           "keep the last good variables in this private file, and start with them if the cluster "
           "is unreachable or its keys are bad"),
    IDENTITY_OPTION,
    GRACE_OPTION,
    DEBOUNCE_OPTION,
    *ROLLOUT_OPTIONS,
    Option("min-uptime", "TIME", value_types.milliseconds(1, 86_400_000, default_unit_ms=1000), OWN,
           "in a rollout, a restart has succeeded once the command has run this long "
           "(default 10s)"),
    Option("check", "URL|COMMAND", lambda text: parse_check(text, has_address=False), OWN,
           "in a rollout, the URL must also respond with 2xx, or the shell command, which gets the "
           "new variables, exit with 0, within 20s after --min-uptime; a later failure pauses the "
           "rollout"),
)  # fmt: skip
_SWITCHES = (
    TYPED_SWITCH,
    KEEP_CASE_SWITCH,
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
        "command that exits within --min-uptime, or fails --check, is started again with its "
        "previous variables.",
        examples=(
            "anchor.pyz exec app/ -- printenv DB_HOST",
            "anchor.pyz exec app/ --restart -- ./server",
        ),
        page="delivery",
        options=_OPTIONS, switches=_SWITCHES, check=_check, has_prefix=True, uses_sessions=True,
        is_read=True, runs_long=lambda plan: "--restart" in plan.switches,
    ),
}  # fmt: skip
