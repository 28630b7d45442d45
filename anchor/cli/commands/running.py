"""Connects the subcommands that run a user's command to :mod:`anchor.agent.runner`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.agent.runner.command import Command
from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.terminal.errors import print_error, print_line
from anchor.cli.terminal.journald import INFO, WARNING
from anchor.cli.terminal.output import describe_error
from anchor.client import ClientError

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand

GRACE_OPTION = Option(
    "grace", "TIME", value_types.milliseconds(0, 86_400_000, default_unit_ms=1000), OWN,
    "time from SIGTERM to SIGKILL when the command is stopped (default 30s)",
)  # fmt: skip


def command_of(plan: RunSubcommand) -> Command:
    """Return the command after ``--``, which inherits the endpoints."""
    return Command(plan.command, {"ANCHOR_ENDPOINTS": ",".join(plan.endpoints).encode()})


def server_of(plan: RunSubcommand) -> Command:
    """Return the command of a subcommand that has ``GRACE_OPTION``."""
    return command_of(plan)._replace(grace_seconds=plan.options.get("grace", 30_000) / 1000)


class StderrReporter(NamedTuple):
    """Prints each message after the subject."""

    subject: str

    def info(self, message: str) -> None:
        print_line(f"{self.subject}: {message}", INFO)

    def warning(self, message: str) -> None:
        print_line(f"{self.subject}: {message}", WARNING)

    def error(self, error: Exception | str, consequence: str = "") -> None:
        reason = describe_error(error) if isinstance(error, ClientError) else error
        print_error(f"{self.subject}: {reason}{consequence and '; '}{consequence}")
