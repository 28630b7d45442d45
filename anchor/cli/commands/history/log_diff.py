"""The ``log`` and ``diff`` subcommands."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.cli.archive.selection import open_source
from anchor.cli.errors import print_note
from anchor.cli.history.diff_view import summarize, write_differences
from anchor.cli.history.json_lines import change_fields, difference_fields, write_json_lines
from anchor.cli.history.log_view import write_log
from anchor.cli.history.source import RESTRICTED_NOTE, LogQuery, prefix_of
from anchor.cli.output import OK

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def log(client: Client, plan: RunSubcommand) -> int:
    """Print changes, oldest first."""
    since, until = plan.points.get("since"), plan.points.get("until")
    query = LogQuery(prefix_of(plan), plan.is_exact, since, until, plan.limit, plan.with_values)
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
    prefix = prefix_of(plan)
    differences = client.diff(
        b"" if plan.is_exact else prefix,
        key=prefix if plan.is_exact else None,
        from_=plan.points["from"],
        to=plan.points.get("to"),
        readable=not plan.is_exact,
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
