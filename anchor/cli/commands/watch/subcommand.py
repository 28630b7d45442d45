"""The ``watch`` subcommand: prints one line per change, or runs a command after changes."""

from __future__ import annotations

import json
import os
import sys
from typing import TYPE_CHECKING, Any

from anchor.api.http.key_json import bytes_field, metadata_fields
from anchor.cli.config.value_types import printable
from anchor.cli.errors import fail, print_error
from anchor.cli.output import ERROR, OK, write
from anchor.client import Compacted

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Change, Client, ClientError, Watch

_MAX_VALUE_CHARACTERS = 200


def watch(client: Client, plan: RunSubcommand) -> int:
    """Watch for changes until interrupted."""
    if plan.command:
        from anchor.cli.commands.watch import runner  # noqa: PLC0415 - only needed with a command

        # The command runs at the start, which covers all earlier changes, so --since is unused.
        return runner.run_on_changes(lambda: _open_watch(client, plan, None), plan)
    is_terminal = sys.stdout.isatty()
    format_change = _format_text if is_terminal else _format_json
    on_quiet = None if is_terminal else _print_progress
    try:
        with _open_watch(client, plan, plan.since, on_quiet) as changes:
            for change in changes:
                write(format_change(change).encode() + b"\n")
    except Compacted as compacted:
        oldest = compacted.oldest_revision
        reason = f"changes up to revision {oldest} were compacted; read the current state and"
        return fail(f"watch {plan.operands[0]}", f"{reason} resume with --since {oldest}", ERROR)
    return OK


def _open_watch(
    client: Client,
    plan: RunSubcommand,
    since: int | None,
    on_quiet: Callable[[int], None] | None = None,
) -> Watch:
    """Open the watch that the plan describes."""
    name = plan.operands[0]

    def report_disconnect(error: ClientError) -> None:
        print_error(f"watch {printable(name, 80)}: {printable(str(error), 300)}; retrying")

    key = os.fsencode(name)
    if plan.as_prefix:
        return client.watch(prefix=key, since=since, on_lost=report_disconnect, on_quiet=on_quiet)
    return client.watch(key, since=since, on_lost=report_disconnect, on_quiet=on_quiet)


def _print_progress(revision: int) -> None:
    """Print a progress line: all changes up to ``revision`` were printed."""
    write(b'{"revision":%d}\n' % revision)


def _change_type(change: Change) -> str:
    if change.entry is not None:
        return "put"
    return "expire" if change.expired else "delete"


def _format_text(change: Change) -> str:
    """Format a change for a terminal."""
    key = printable(os.fsdecode(change.key))
    if change.value is None:
        return f"{change.revision}  {_change_type(change)}  {key}"
    value = printable(os.fsdecode(change.value[: 4 * _MAX_VALUE_CHARACTERS]), _MAX_VALUE_CHARACTERS)
    return f"{change.revision}  put     {key}  {value}"


def _format_json(change: Change) -> str:
    """Format a change as JSON, as ``GET /watch`` does."""
    fields: dict[str, Any] = {"revision": change.revision, "type": _change_type(change)}
    fields |= bytes_field("key", "key_encoding", change.key)
    if (entry := change.entry) is not None:
        fields |= bytes_field("value", "encoding", entry.value) | metadata_fields(entry)
    if change.more:
        fields["more"] = True
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))
