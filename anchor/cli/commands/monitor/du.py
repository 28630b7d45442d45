"""The ``du`` subcommand."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.remote.routes import fetch, reading
from anchor.cli.terminal.errors import print_note
from anchor.cli.terminal.output import OK, write_json
from anchor.cli.terminal.printer import write_lines
from anchor.reports.du import is_flat, usage_lines

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.documents.diagnostics import DiskUsage

_ROUTE = "/du"
_RESTRICTED_NOTE = "only the keys that you may read are counted"
_FLAT_NOTE = "these keys have no sub-prefixes; --separator groups them by another character"


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the usage of a prefix."""
    prefix = plan.operands[0] if plan.operands else ""
    usage: DiskUsage = fetch(
        client, _ROUTE, consistency=plan.consistency, prefix=prefix, **plan.options
    )
    if plan.as_json:
        write_json(usage)
        return OK
    with reading(_ROUTE):
        lines = usage_lines(usage, hint="; see --limit")
        notes = [_RESTRICTED_NOTE] if usage["restricted"] else []
        if is_flat(usage) and usage["other"]["children"] == usage["other"]["keys"] > 0:
            notes.append(_FLAT_NOTE)
    write_lines(lines)
    for note in notes:
        print_note(note)
    return OK


def _check_separator(line: CommandLine) -> Iterator[str]:
    separator = line.flags.options.get("separator")
    if separator is not None and not separator.value:
        yield "--separator: is empty; give at least one character, such as / or :"


OPTIONS = (
    Option("separator", "TEXT", str, OWN, "what ends a sub-prefix (default /)"),
    Option("limit", "N", value_types.integer(1, 1000), OWN,
           "how many sub-prefixes and keys to list (default 20)"),
)  # fmt: skip

SUBCOMMANDS = {
    "du": Subcommand(
        run, (0, 1),
        "Prints the keys and bytes of each sub-prefix, largest first, then the largest keys, and "
        "what the history, the Raft log and snapshots take on the node. It counts only the keys "
        "that you may read. The default --timeout is 60s.",
        examples=("anchor.pyz du app/",), page="monitoring",
        options=OPTIONS, check=_check_separator, is_read=True, has_prefix=True,
        timeout_ms=60_000,  # it takes a few seconds per million keys
    ),
}  # fmt: skip
