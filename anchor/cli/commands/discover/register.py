"""The ``register`` subcommand, which keeps an instance's key while the instance is healthy."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

from anchor.agent.discovery.agent import DRAIN_SECONDS, RegistrationAgent
from anchor.agent.runner.checks import (
    FALL,
    INTERVAL_SECONDS,
    RISE,
    TIMEOUT_SECONDS,
    Health,
    parse_check,
)
from anchor.agent.runner.command import CommandError, shell_exit_code
from anchor.cli.commands.dispatch import connect
from anchor.cli.commands.running import GRACE_OPTION, StderrReporter, server_of
from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import CommandLine, Subcommand, WithoutClient, always
from anchor.cli.terminal.errors import fail
from anchor.cli.terminal.output import ERROR
from anchor.client.discovery.handles import TTL_SECONDS
from anchor.client.http.credentials import VARIABLES
from anchor.client.http.token_file import TokenFile
from anchor.conventions import instances
from anchor.system.line_writer import unblock_stderr

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Registration


def run(plan: RunSubcommand) -> int:
    """Run ``register``, and return the command's exit code, or 0 without a command."""
    os.environ.update(plan.variables)
    unblock_stderr()
    reporter, drain_seconds = StderrReporter(f"register {plan.operands[0]}"), plan.seconds("drain")
    health = Health(
        plan.options.get("rise", RISE),
        plan.options.get("fall", FALL),
        plan.seconds("check-interval") or INTERVAL_SECONDS,
        plan.seconds("check-timeout") or TIMEOUT_SECONDS,
    )
    agent = RegistrationAgent(
        open_registration=partial(_open_registration, plan), command=server_of(plan),
        check=plan.options.get("check", ""), health=health, reporter=reporter,
        drain_seconds=DRAIN_SECONDS if drain_seconds is None else drain_seconds,
    )  # fmt: skip
    try:
        return shell_exit_code(agent.run())
    except CommandError as error:
        return fail(reporter.subject, str(error), ERROR)


def _open_registration(plan: RunSubcommand, on_error: Callable[[Exception], None]) -> Registration:
    """Return a registration that is not healthy yet. It waits for no node."""
    if (path := os.environ.get(VARIABLES["token_file"])) and not os.environ.get(VARIABLES["token"]):
        TokenFile(path).current()  # The kind of token decides for good whether a client uses TLS.
    return connect(plan, sessions=True).register(
        *plan.operands,
        meta=dict(plan.options.get("meta", ())),
        ttl=plan.seconds("ttl") or TTL_SECONDS,
        prefix=plan.options.get("prefix", instances.PREFIX),
        healthy=False,
        on_error=on_error,
    )


def _prefix(text: str) -> str:
    if not text.isprintable():
        raise ValueError("must be printable text, such as services/")
    return text


def _pair(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals:
        raise ValueError("must be NAME=VALUE, such as zone=a")
    return name, value


def _check(line: CommandLine) -> Iterator[str]:
    options = line.flags.options
    meta = options["meta"].value if "meta" in options else None
    pairs = set(meta) if isinstance(meta, tuple) else set()
    if len(dict(pairs)) < len(pairs):
        yield "--meta: a name has two different values"
    if len(line.operands) == 2:
        try:
            instances.new_instance(line.operands[0], line.operands[1], dict(pairs))
        except ValueError as error:
            yield f"register: {error}"
    for name in ("check-interval", "check-timeout", "rise", "fall"):
        if name in options and "check" not in options:
            yield f"--{name}: requires --check"


def _time_option(name: str, min_ms: int, help_text: str) -> Option:
    parse = value_types.milliseconds(min_ms, 86_400_000, default_unit_ms=1000)
    return Option(name, "TIME", parse, OWN, help_text)


_OPTIONS = (
    Option("prefix", "PREFIX", _prefix, OWN, "the root of all services (default services/)"),
    Option("meta", "NAME=VALUE", _pair, OWN, "metadata; may be repeated", "repeated"),
    _time_option("ttl", 1000, "how long the key outlives a dead host (default 10s)"),
    Option("check", "URL|tcp|COMMAND", parse_check, OWN,
           "healthy if the URL responds with 2xx, ADDRESS accepts a connection, or the shell "
           "command exits with 0"),
    _time_option("check-interval", 10, "time between checks (default 2s)"),
    _time_option("check-timeout", 10, "time limit of a check (default 2s)"),
    Option("fall", "N", value_types.integer(1, 1000), OWN,
           "failures in a row that remove the instance (default 3)"),
    Option("rise", "N", value_types.integer(1, 1000), OWN,
           "successes in a row that bring it back (default 2)"),
    _time_option("drain", 0, "time from deregistering to stopping the command (default 3s)"),
    GRACE_OPTION,
)  # fmt: skip

SUBCOMMANDS = {
    "register": Subcommand(
        WithoutClient(run), (2, 2),
        "ADDRESS is HOST:PORT. The instance's key exists while the command runs, from the first "
        "check that succeeds. The command starts and keeps running without the cluster. SIGTERM "
        "and SIGINT deregister, wait for --drain, and then go to the command; a second signal ends "
        "the wait. Under systemd, this needs KillMode=mixed. Ctrl-C and other signals reach the "
        "command at once. Exits with the command's exit code. An HTTP check uses no proxy and "
        "follows no redirect, sends the URL's user and password, and trusts the CAs of the system "
        "or of SSL_CERT_FILE.",
        examples=("anchor.pyz register web 10.0.0.7:8080 --check tcp -- ./server",),
        page="discovery",
        options=_OPTIONS, check=_check, runs_long=always,
        extra_operands_hint="Put '--' before the command, and quotes around a check command.",
    ),
}  # fmt: skip
