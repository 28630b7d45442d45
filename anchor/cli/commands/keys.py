"""The ``get``, ``put``, ``del`` and ``ls`` subcommands."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from anchor.cli.commands import prefixes
from anchor.cli.errors import fail
from anchor.cli.history.source import revision_of
from anchor.cli.output import ERROR, NOT_FOUND, OK, USAGE, print_ok, write, write_keys
from anchor.settings import MAX_VALUE_BYTES_LIMIT

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def get(client: Client, plan: RunSubcommand) -> int:
    """Print a value, or all keys and values with a prefix."""
    if plan.as_prefix:
        return prefixes.get(client, plan)
    key = os.fsencode(plan.operands[0])
    value = client.get(
        key, consistency=plan.consistency, revision=plan.revision, at=plan.points.get("at")
    )
    if value is None:
        return fail(f"get {plan.operands[0]}", "not found", NOT_FOUND)
    write(value + b"\n" if sys.stdout.isatty() else value)
    return OK


def put(client: Client, plan: RunSubcommand) -> int:
    """Write a value."""
    if len(plan.operands) == 2 and plan.operands[1] != "-":
        value = os.fsencode(plan.operands[1])
    elif len(plan.operands) == 1 and sys.stdin.isatty():
        return fail("put", "missing VALUE; pass '-' to type it and end with Ctrl-D", USAGE)
    else:
        value = sys.stdin.buffer.read(MAX_VALUE_BYTES_LIMIT + 1)
        if len(value) > MAX_VALUE_BYTES_LIMIT:
            return fail("put", "the value exceeds the maximum size of 3 MiB", ERROR)
    ttl = None if plan.ttl_ms is None else plan.ttl_ms / 1000
    client.put(os.fsencode(plan.operands[0]), value, ttl=ttl, message=plan.message)
    return print_ok()


def delete(client: Client, plan: RunSubcommand) -> int:
    """Delete a key, or all keys with a prefix."""
    key = os.fsencode(plan.operands[0])
    if plan.is_dry_run:
        return prefixes.preview_deletion(client, plan)
    if plan.as_prefix:
        return prefixes.delete(client, plan)
    client.delete(key, message=plan.message)
    return print_ok()


def list_keys(client: Client, plan: RunSubcommand) -> int:
    """Print keys, one per line. Control characters are escaped only on a terminal."""
    prefix = os.fsencode("".join(plan.operands))
    revision = plan.revision or revision_of(client, plan.points.get("at"), plan.consistency)
    after: bytes | None = b""
    while after is not None:
        page = client.keys(prefix, after=after, consistency=plan.consistency, revision=revision)
        write_keys(entry.key for entry in page.entries)
        after = page.next
    return OK
