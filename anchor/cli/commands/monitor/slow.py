"""``slow``: prints the recent slow requests of all members, with the time of each stage."""

from __future__ import annotations

import sys
from datetime import datetime
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.routes import fetch, reading
from anchor.cli.terminal import output
from anchor.cli.terminal.printer import write_lines
from anchor.reports.slow import describe_missing, summary_lines, table_lines

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.documents.diagnostics import SlowRequests

DEFAULT_LIMIT = 20
MAX_KEY_CHARACTERS = 60


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the newest slow requests, oldest first."""
    document: SlowRequests = fetch(client, "/slow", limit=plan.options.get("limit", DEFAULT_LIMIT))
    if plan.as_json:
        output.write_json(document)
        return output.OK
    with reading("/slow"):
        requests = document["requests"][::-1]
        now = datetime.now()  # noqa: DTZ005 - each time is shown with its own offset from UTC
        lines = [*table_lines(requests, now, MAX_KEY_CHARACTERS), []] if requests else []
        lines += summary_lines(requests, document["members"])
        missing = describe_missing(document)
    write_lines(lines)
    for text in missing:
        print(f"warning: {text}", file=sys.stderr)
    return output.OK


OPTIONS = (
    Option("limit", "N", value_types.integer(1, 1000), OWN,
           "how many requests to list (default 20)"),
)  # fmt: skip

SUBCOMMANDS = {
    "slow": Subcommand(
        run, (0, 0),
        "Lists the last requests of all members that took longer than the nodes' "
        "--slow-threshold, with the time split into queueing, replication, disk, apply and "
        "sending.",
        examples=("anchor.pyz slow",), page="monitoring",
        options=OPTIONS,
    ),
}  # fmt: skip
