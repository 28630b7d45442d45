"""The ``du`` subcommand."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.diagnostics.routes import fetch, reading
from anchor.cli.errors import print_note
from anchor.cli.history.printer import write_lines
from anchor.cli.output import OK, write_json
from anchor.reports.du import is_flat, usage_lines

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

_ROUTE = "/du"
_RESTRICTED_NOTE = "only the keys that you may read are counted"
_FLAT_NOTE = "these keys have no sub-prefixes; --separator groups them by another character"


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the usage of a prefix."""
    prefix = plan.operands[0] if plan.operands else ""
    usage = fetch(client, _ROUTE, consistency=plan.consistency, prefix=prefix, **plan.options)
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
