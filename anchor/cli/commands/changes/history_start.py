"""Tells the user of ``log`` that older changes are gone, and where to find them.

The notes go to standard error. A request that fails only omits its note.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

from anchor.cli.terminal.errors import print_note
from anchor.client import ClientError, internal
from anchor.client.http.connections import Request
from anchor.client.http.responses import json_object, parsing

if TYPE_CHECKING:
    from anchor.client import Client


def note_history_start(client: Client, from_revision: int, consistency: str) -> None:
    """Report where an incomplete history begins, if a query from this revision reached there."""
    request = Request("GET", "/revision", headers={"X-Consistency": consistency})
    with suppress(ClientError):
        response = internal.call(client, request)
        available = json_object(response)
        with parsing(response):
            oldest, time = int(available["oldest_revision"]), available["oldest_time"]
            start = f"revision {oldest}"
            if time:
                start += f" ({datetime.fromisoformat(time).astimezone().isoformat(' ', 'seconds')})"
        if oldest > 1 and from_revision <= oldest:
            print_note(f"the history begins at {start}; the cluster no longer has older changes")
            note_archive(client)


def note_archive(client: Client) -> None:
    """Point to the archive, if the cluster has one and the user may see its status."""
    with suppress(ClientError):
        if internal.may_see_state(client) and client.status().get("archive"):
            print_note(
                "the archive may have older changes; add --archive LOCATION, "
                "with the location in the nodes' --backup-to"
            )
