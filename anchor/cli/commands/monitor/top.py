"""The ``top`` subcommand: prints the load once, or shows it live."""

from __future__ import annotations

import os
import sys
import time
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import Subcommand, always
from anchor.cli.remote.routes import fetch, reading
from anchor.cli.terminal.output import OK, describe_error, write_json
from anchor.cli.terminal.printer import write_lines
from anchor.cli.terminal.screen import Screen
from anchor.client import ClientError
from anchor.conventions.text import printable
from anchor.reports.lines import Style
from anchor.reports.top import format_load

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.documents.load import Load
    from anchor.reports.lines import Line

_ROUTE = "/top"
_LIVE_SECONDS, _LIVE_LIMIT = 10, 50
_REFRESH_SECONDS = 1.0
_ORDERS = {"r": "requests", "b": "bytes"}


def run(client: Client, plan: RunSubcommand) -> int:
    """Show the load until the user quits. Print it once if the output is not a terminal."""
    options = plan.options
    order = options.get("by", "requests")
    seconds, limit = options.get("seconds"), options.get("limit")
    get = partial(fetch, client, _ROUTE, prefix=plan.operands[0] if plan.operands else None)
    has_screen = sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
    if has_screen and not (plan.as_json or options.get("once")):
        _follow(partial(get, seconds=seconds or _LIVE_SECONDS, limit=limit or _LIVE_LIMIT), order)
        return OK
    load: Load = get(seconds=seconds, limit=limit)
    if plan.as_json:
        write_json(load)
    else:
        with reading(_ROUTE):
            lines = format_load(load, order)
        write_lines(lines)
    return OK


def _follow(get: Callable[[], Load], order: str) -> None:
    """Redraw every second. Only the first request may fail: later errors are shown and retried."""
    load, failure = get(), ""
    refresh_at = time.monotonic() + _REFRESH_SECONDS
    with Screen() as screen:
        while True:
            footer: Line = [(f"by {order}   r requests   b bytes   q quit", Style.FAINT)]
            if failure:
                footer = [(f"Retrying; these figures are old: {printable(failure)}", Style.REMOVED)]
            with reading(_ROUTE):
                lines = format_load(load, order, screen.height - 2)
            screen.draw(lines, footer)
            key = screen.read_key(max(0.0, refresh_at - time.monotonic()))
            if key == "q":
                return
            order = _ORDERS.get(key, order)
            if time.monotonic() >= refresh_at:
                try:
                    load, failure = get(), ""
                except ClientError as error:
                    failure = describe_error(error)
                refresh_at = time.monotonic() + _REFRESH_SECONDS


OPTIONS = (
    Option("once", "", value_types.boolean, OWN, "print the last minute and exit", "switch"),
    Option("by", "ORDER", value_types.OneOf("requests", "bytes"), OWN,
           "rank by requests (default) or bytes"),
    Option("seconds", "N", value_types.integer(5, 60), OWN,
           "the period, 5 to 60 (default 60, live 10)"),
    Option("limit", "N", value_types.integer(1, 100), OWN, "rows per table (default 10)"),
)  # fmt: skip

SUBCOMMANDS = {
    "top": Subcommand(
        run, (0, 1),
        "Ranks across all members, and lists the watchers that are behind. On a terminal it "
        "shows the last 10 seconds and refreshes until you press q; otherwise it prints the last "
        "minute. PREFIX narrows the keys, prefixes and watchers.",
        examples=("anchor.pyz top",), page="monitoring",
        options=OPTIONS, runs_long=always,
    ),
}  # fmt: skip
