"""The ``log`` and ``diff`` subcommands."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.cli.archive.selection import open_source
from anchor.cli.config import value_types
from anchor.cli.config.options import OWN, Option, switch
from anchor.cli.errors import print_note
from anchor.cli.history.diff_view import summarize, write_differences
from anchor.cli.history.json_lines import change_fields, difference_fields, write_json_lines
from anchor.cli.history.log_view import write_log
from anchor.cli.history.options import ARCHIVE_OPTIONS, history_errors, point_option
from anchor.cli.history.source import RESTRICTED_NOTE, LogQuery, prefix_of
from anchor.cli.output import OK
from anchor.cli.parse.subcommands import CommandLine, Subcommand

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

LOG_OPTIONS = (
    point_option("since", "show the changes after this point (default: all that are retained)"),
    point_option("until", "show the changes up to this point (default: now)"),
    Option("limit", "N", value_types.integer(1, 999_999_999), OWN,
           "show only the newest N of those changes"),
)  # fmt: skip
DIFF_OPTIONS = (
    point_option("from", "the old state (required)"),
    point_option("to", "the new state (default: now)"),
)
EXACT_SWITCH = switch("exact", "treat PREFIX as one whole key")


def log(client: Client, plan: RunSubcommand) -> int:
    """Print changes, oldest first."""
    since, until, limit = map(plan.options.get, ("since", "until", "limit"))
    is_exact, with_values = "--exact" in plan.switches, "--values" in plan.switches
    query = LogQuery(prefix_of(plan), is_exact, since, until, limit, with_values)
    with open_source(client, plan) as source:
        changes = source.log(query)
        if plan.as_json:
            write_json_lines(map(change_fields, changes))
        elif not write_log(changes) and sys.stdout.isatty():
            print_note(
                "no changes in this period" if since else "no changes in the retained history"
            )
    return OK


def diff(client: Client, plan: RunSubcommand) -> int:
    """Print the keys that differ between two points. A terminal also gets a summary."""
    prefix, is_exact = prefix_of(plan), "--exact" in plan.switches
    differences = client.diff(
        b"" if is_exact else prefix,
        key=prefix if is_exact else None,
        from_=plan.options["from"],
        to=plan.options.get("to"),
        readable=not is_exact,
        consistency=plan.consistency,
    )
    if differences.restricted:
        print_note(RESTRICTED_NOTE)
    if plan.as_json:
        write_json_lines(map(difference_fields, differences))
        return OK
    summary = summarize(write_differences(differences))
    if sys.stdout.isatty():
        print_note(
            f"from revision {differences.from_revision} to {differences.to_revision}, {summary}"
        )
    return OK


def _check(line: CommandLine) -> Iterator[str]:
    yield from history_errors(line)
    if line.subcommand == "diff" and "from" not in line.flags.options and not line.flags.unknown:
        yield "diff: --from is required, as in --from 1h or --from 4711"
    if "--exact" in line.flags.switches and not any(line.operands):
        yield "--exact: requires a key"


SUBCOMMANDS = {
    "log": Subcommand(
        log, (0, 1),
        "Prints one line per change, oldest first: revision, local time, author, operation, key "
        "and message. With --json, each line is an object with revision, time, author, type and "
        "key.",
        options=(*LOG_OPTIONS, *ARCHIVE_OPTIONS),
        switches=(EXACT_SWITCH, switch("values", "also show how each value changed")),
        check=_check, is_read=True, has_prefix=True,
    ),
    "diff": Subcommand(
        diff, (0, 1),
        "Prints each key that was added, changed or removed, with a line diff of its value. With "
        "--json, each line is an object with type, key, old and new. The exit code is 0 "
        "whether or not keys differ.",
        options=DIFF_OPTIONS, switches=(EXACT_SWITCH,), check=_check, is_read=True, has_prefix=True,
    ),
}  # fmt: skip
