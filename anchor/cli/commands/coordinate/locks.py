"""The ``locks`` subcommand."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.history import list_pages, prefix_of
from anchor.cli.remote.routes import reading
from anchor.cli.terminal.errors import print_note
from anchor.cli.terminal.output import OK, Row, table, write, write_json
from anchor.client.entries import seconds_left_in
from anchor.client.http.responses import bytes_of
from anchor.conventions.text import printable
from anchor.conventions.units import format_short_duration

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

_ROUTE = "/locks"
_HEADINGS = ("LOCK", "TOKEN", "WAITERS", "TIME LEFT", "VALUE")
_MAX_VALUE_CHARACTERS = 200


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the locks with a prefix."""
    pages = list_pages(client, _ROUTE, prefix_of(plan), plan.consistency)
    with reading(_ROUTE):
        locks = [_complete(lock) for page in pages for lock in page["locks"]]
        rows = [row for lock in locks for row in _rows(lock)]
    if plan.as_json:
        write_json({"locks": locks})
    elif rows:
        write(os.fsencode(table(_HEADINGS, rows)))
    else:
        print_note("no locks are held" + " with this prefix" * bool(prefix_of(plan)))
    return OK


def _complete(lock: dict[str, Any]) -> dict[str, Any]:
    del lock["holder"]  # It is the first of the holders.
    return lock | {"waiters": len(lock["waiting"])}


def _rows(lock: dict[str, Any]) -> Iterator[Row]:
    name = os.fsdecode(bytes_of(lock["name"], lock["name_encoding"]))
    for holder in lock["holders"]:
        value = "(too long to list)"
        if holder["value"] is not None:
            raw = bytes_of(holder["value"], holder["encoding"])
            value = printable(os.fsdecode(raw), _MAX_VALUE_CHARACTERS)
        time_left = format_short_duration(seconds_left_in(holder) or 0.0)
        yield name, holder["token"], lock["waiters"], time_left, value


SUBCOMMANDS = {
    "locks": Subcommand(
        run, (0, 1),
        "Prints a line for each holder of a lock, semaphore or election that you may read, with "
        "its fencing token, the number of waiters, the time until it expires unless it is renewed, "
        "and its value. --json adds each waiter, and the keys; deleting a holder's key breaks its "
        "lock.",
        examples=("anchor.pyz locks",), page="locks",
        is_read=True, has_prefix=True,
    ),
}  # fmt: skip
