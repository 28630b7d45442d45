"""The ``watch`` subcommand: prints one line per change, or runs a command after changes."""

from __future__ import annotations

import json
import os
import sys
from typing import TYPE_CHECKING, Any

from anchor.api.http.key_json import named, numbers_of
from anchor.cli.config.value_types import printable
from anchor.cli.errors import complain, fail
from anchor.cli.output import ERROR, OK, write
from anchor.client import Compacted

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse import RunVerb
    from anchor.client import Change, Client, ClientError, Watch

_VALUE_CHARACTERS_MAX = 200


def watch(client: Client, plan: RunVerb) -> int:
    """Watch for changes until interrupted."""
    if plan.command:
        from anchor.cli.commands import watch_exec  # noqa: PLC0415 - only needed with a command

        # The command runs at the start, which covers all earlier changes, so --since is unused.
        return watch_exec.react(lambda: _follow(client, plan, None), plan)
    is_for_people = sys.stdout.isatty()
    line_of = _text_of if is_for_people else _json_of
    try:
        with _follow(client, plan, plan.since, None if is_for_people else _tell_quiet) as changes:
            for change in changes:
                write(line_of(change).encode() + b"\n")
    except Compacted as compacted:
        oldest = compacted.oldest_revision
        why = f"changes up to revision {oldest} were compacted; read the current state and resume"
        return fail(f"watch {plan.operands[0]}", f"{why} with --since {oldest}", ERROR)
    return OK


def _follow(
    client: Client,
    plan: RunVerb,
    since: int | None,
    on_quiet: Callable[[int], None] | None = None,
) -> Watch:
    """Open the watch that the plan describes."""
    name = plan.operands[0]

    def say(error: ClientError) -> None:
        complain(f"watch {printable(name, 80)}: {printable(str(error), 300)}; retrying")

    key = os.fsencode(name)
    if plan.as_prefix:
        return client.watch(prefix=key, since=since, on_lost=say, on_quiet=on_quiet)
    return client.watch(key, since=since, on_lost=say, on_quiet=on_quiet)


def _tell_quiet(revision: int) -> None:
    """Print a progress line: all changes up to ``revision`` were printed."""
    write(b'{"revision":%d}\n' % revision)


def _kind_of(change: Change) -> str:
    if change.entry is not None:
        return "put"
    return "expire" if change.expired else "delete"


def _text_of(change: Change) -> str:
    """Format a change for a terminal."""
    key = printable(os.fsdecode(change.key))
    if change.value is None:
        return f"{change.revision}  {_kind_of(change)}  {key}"
    value = printable(os.fsdecode(change.value[: 4 * _VALUE_CHARACTERS_MAX]), _VALUE_CHARACTERS_MAX)
    return f"{change.revision}  put     {key}  {value}"


def _json_of(change: Change) -> str:
    """Format a change as JSON, as ``GET /watch`` does."""
    told: dict[str, Any] = {"revision": change.revision, "type": _kind_of(change)}
    told |= named("key", "key_encoding", change.key)
    if (entry := change.entry) is not None:
        told |= named("value", "encoding", entry.value) | numbers_of(entry)
    if change.more:
        told["more"] = True
    return json.dumps(told, ensure_ascii=False, separators=(",", ":"))
