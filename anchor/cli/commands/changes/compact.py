"""The ``compact`` subcommand."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.cli.options.options import YES_SWITCH, switch
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.history import history_errors, point_option
from anchor.cli.remote.routes import reading
from anchor.cli.terminal.errors import fail, print_error, print_note
from anchor.cli.terminal.output import ERROR, OK, USAGE, ask, may_ask
from anchor.client import ClientError, CommitUnknown, Compacted, NoLeader, Unreachable
from anchor.conventions.effects import Effect
from anchor.conventions.text import joined, printable

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.documents.status import Cluster

_REQUEST_SECONDS = 30.0
_DIAGNOSIS_SECONDS = 5.0
_BACKUPS = "backups, archives and the disks of removed members still have the values"


def compact(client: Client, plan: RunSubcommand) -> int:
    """Discard the history before a point, and optionally erase its values from all members."""
    try:
        return _compact(client, plan)
    except NoLeader, Unreachable, CommitUnknown:
        seconds = min(client.timeout, _DIAGNOSIS_SECONDS)
        with suppress(ClientError), reading("/cluster"):  # It needs no quorum.
            cluster: Cluster = client.administer("GET", "/cluster", timeout=seconds)
            for member in cluster["missing"]:
                print_error(f"compact: cannot reach {member['id']}: {member['detail']}")
        raise


def _compact(client: Client, plan: RunSubcommand) -> int:
    seconds = min(client.timeout, _REQUEST_SECONDS)
    point = plan.options.get("to")
    try:
        revision = client.revision_at(point or "now", timeout=seconds)
    except Compacted as error:  # Its values may still have to be erased.
        revision = (point and point.revision) or max(1, error.oldest_revision - 1)
    is_erasing = "--erase" in plan.switches
    if "--yes" not in plan.switches:
        if not may_ask():
            reason = Effect.NONE.explain(
                "cannot ask for confirmation without a terminal", "changed"
            )
            return fail("compact", f"{reason}; pass --yes", USAGE)
        action = "Erase the history up to" if is_erasing else "Discard the history before"
        if not ask(f"{action} revision {revision}, for all keys? This cannot be undone."):
            return fail("compact", Effect.NONE.explain("not confirmed", "changed"), ERROR)
    if is_erasing:
        return _erase(client, revision)
    document = client.administer("POST", "/compact", {"revision": revision}, timeout=seconds)
    with reading("/compact"):
        print(f"compacted; the oldest revision is {int(document['oldest_revision'])}")
    return OK


def _erase(client: Client, revision: int) -> int:
    """Start an erasure, and follow it until each member has finished or failed."""
    deadline = time.monotonic() + client.timeout
    request = {"revision": revision}
    noted: set[str] = set()
    while True:
        document = client.administer("POST", "/erase", request, timeout=_REQUEST_SECONDS)
        with reading("/erase"):
            request, oldest = {"index": document["index"]}, int(document["oldest_revision"])
            erased = printable(joined(document["erased"])) if document["erased"] else "no member"
            pending = [f"{e['id']} waits for {e['waiting_for']}" for e in document["pending"]]
            missing = [f"{each['id']}: {each['detail']}" for each in document["missing"]]
        if not pending or time.monotonic() >= deadline:
            break
        for line in sorted(set(pending) - noted):
            print_note(printable(line))
        noted.update(pending)
    print(f"compacted; the oldest revision is {oldest}\nerased on {erased}")
    print_note(_BACKUPS)
    if missing or pending:
        reasons = printable("; ".join(missing + pending))
        again = f"run it again with --to {revision}"
        return fail("compact", f"not erased on every member: {reasons}; {again}", ERROR)
    return OK


SUBCOMMANDS = {
    "compact": Subcommand(
        compact, (0, 0),
        "Asks, and discards the history of all keys before POINT. With --erase, it also discards "
        "POINT itself, and waits up to --timeout until no member's files have a value that was "
        "deleted or overwritten by then. It names each member that has not erased them, and exits "
        "with 1. Backups keep the values.",
        examples=("anchor.pyz compact --to 30d",), page="history",
        options=(point_option("to", "where the history will start (default: now)"),),
        switches=(switch("erase", "also remove the old values from all disks"), YES_SWITCH),
        check=history_errors, timeout_ms=600_000, what_to_check="with 'log'",
    ),
}  # fmt: skip
