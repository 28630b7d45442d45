"""The ``get``, ``put``, ``del`` and ``ls`` subcommands."""

from __future__ import annotations

import json
import os
import shlex
import sys
from base64 import b64encode
from itertools import takewhile
from typing import TYPE_CHECKING

from anchor.cli.errors import fail, print_note
from anchor.cli.help import program_name
from anchor.cli.history import (
    AT_OPTION,
    REVISION_OPTION,
    history_errors,
    prefix_of,
    revision_of,
)
from anchor.cli.options import value_types
from anchor.cli.options.options import DRY_RUN_SWITCH, MESSAGE_OPTION, OWN, PREFIX_SWITCH, Option
from anchor.cli.output import ERROR, NOT_FOUND, OK, USAGE, print_ok, write, write_keys
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS, RunSubcommand
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.settings import MAX_VALUE_BYTES_LIMIT
from anchor.system.text import counted, printable

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.client import Client, Entry
    from anchor.client.core.log_index import DeletedCount

TTL_OPTION = Option(
    "ttl", "TIME", value_types.milliseconds(1000, 31_536_000_000, default_unit_ms=1000), OWN,
    "expire the key this long after the write, such as 15s (default: never)",
)  # fmt: skip


def get(client: Client, plan: RunSubcommand) -> int:
    """Print a value, or all keys and values with a prefix."""
    if "--prefix" in plan.switches:
        return _get_prefix(client, plan)
    key = os.fsencode(plan.operands[0])
    revision, at = plan.options.get("revision"), plan.options.get("at")
    value = client.get(key, consistency=plan.consistency, revision=revision, at=at)
    if value is None:
        return fail(f"get {plan.operands[0]}", "not found", NOT_FOUND)
    write(value + b"\n" if sys.stdout.isatty() else value)
    return OK


def _get_prefix(client: Client, plan: RunSubcommand) -> int:
    """Print the keys with a prefix and their values: text on a terminal, otherwise JSON lines."""
    prefix = os.fsencode(plan.operands[0])
    format_entry = _text_line if sys.stdout.isatty() else _json_line
    revision, at = plan.options.get("revision"), plan.options.get("at")
    for entry in client.items(prefix, revision=revision, at=at, consistency=plan.consistency):
        sys.stdout.buffer.write(format_entry(entry))
    sys.stdout.buffer.flush()
    return OK


def _text_line(entry: Entry) -> bytes:
    key, value = (printable(os.fsdecode(each)) for each in (entry.key, entry.value))
    return os.fsencode(f"{key}  {value}\n")


def _json_line(entry: Entry) -> bytes:
    """Encode an entry as ``export`` does."""
    fields = {"key": "", "value": ""}
    parts = (("key", "key_encoding", entry.key), ("value", "encoding", entry.value))
    for name, encoding_name, content in parts:
        try:
            fields[name] = content.decode()
        except UnicodeDecodeError:
            fields |= {name: b64encode(content).decode(), encoding_name: "base64"}
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode() + b"\n"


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
    ttl, message = plan.seconds("ttl"), plan.options.get("message")
    client.put(os.fsencode(plan.operands[0]), value, ttl=ttl, message=message)
    return print_ok()


def delete(client: Client, plan: RunSubcommand) -> int:
    """Delete a key, or all keys with a prefix."""
    key = os.fsencode(plan.operands[0])
    if plan.is_dry_run:
        return _preview_deletion(client, plan)
    if "--prefix" in plan.switches:
        return _delete_prefix(client, plan)
    client.delete(key, message=plan.options.get("message"))
    return print_ok()


def _delete_prefix(client: Client, plan: RunSubcommand) -> int:
    """Delete the keys with a prefix. The count comes first in the result, for scripts."""
    count = client.delete_prefix(os.fsencode(plan.operands[0]), message=plan.options.get("message"))
    result = "1 key is deleted" if count == 1 else f"{count:d} keys are deleted"
    if count.first_revision != count.revision:
        result += f" from revision {count.first_revision} to revision {count.revision}"
    elif count.revision:
        result += f" at revision {count.revision}"
    write(f"{result}\n".encode())
    if count and count.revision:
        print_note(
            f"to restore {'it' if count == 1 else 'them'}, run: {_undo_command(plan, count)}"
        )
    return OK


def _undo_command(plan: RunSubcommand, count: DeletedCount) -> str:
    words = ["undo", str(count.first_revision)]
    if count.first_revision != count.revision:  # other clients may have written in between
        words[-1] += f"-{count.revision}"
        prefix = "".join(takewhile(str.isprintable, plan.operands[0]))
        words.append(f"--prefix={prefix}")
    if plan.endpoints != DEFAULT_ENDPOINTS:  # the same revision exists in other clusters too
        words.append(f"--endpoints={','.join(plan.endpoints)}")
    return f"{program_name(sys.argv[0])} {shlex.join(words)}"


def _preview_deletion(client: Client, plan: RunSubcommand) -> int:
    """List the keys that ``del`` would delete, at one revision, and summarize on standard error."""
    operand = os.fsencode(plan.operands[0])
    if "--prefix" in plan.switches:
        count = _list_at_one_revision(client, operand)
    else:
        count = int(client.get(operand) is not None)
        write_keys([operand] * count)
    print_note(f"dry run: {counted(count, 'key')} would be deleted")
    return OK


def _list_at_one_revision(client: Client, prefix: bytes) -> int:
    count, revision = 0, None
    after: bytes | None = b""
    while after is not None:
        page = client.keys(prefix, after=after, revision=revision)
        write_keys(entry.key for entry in page.entries)
        count += len(page.entries)
        after, revision = page.next, revision or page.revision or None
    return count


def list_keys(client: Client, plan: RunSubcommand) -> int:
    """Print keys, one per line. Control characters are escaped only on a terminal."""
    prefix = prefix_of(plan)
    at = plan.options.get("at")
    revision = plan.options.get("revision") or revision_of(client, at, plan.consistency)
    after: bytes | None = b""
    while after is not None:
        page = client.keys(prefix, after=after, consistency=plan.consistency, revision=revision)
        write_keys(entry.key for entry in page.entries)
        after = page.next
    return OK


def check_key(line: CommandLine) -> Iterator[str]:
    """Reject an empty key, as every node would."""
    if line.operands[:1] == ("",) and "--prefix" not in line.flags.switches:
        yield f"{line.subcommand}: the key is empty; a key must have at least one byte"


def _check_get(line: CommandLine) -> Iterator[str]:
    yield from check_key(line)
    yield from history_errors(line)


def _check_delete(line: CommandLine) -> Iterator[str]:
    yield from check_key(line)
    if line.operands[:1] == ("",) and "--prefix" in line.flags.switches:
        yield "del: an empty prefix would delete all keys"


SUBCOMMANDS = {
    "get": Subcommand(
        get, (1, 1),
        "Writes the value to standard output unchanged; on a terminal, control characters are "
        "escaped and a newline is added. "
        "--prefix prints all keys with the prefix and their values, at one revision and one per "
        "line: as text on a terminal, otherwise as JSON in the format of export.",
        options=(AT_OPTION, REVISION_OPTION), switches=(PREFIX_SWITCH,),
        check=_check_get, is_read=True,
    ),
    "put": Subcommand(
        put, (1, 2),
        "Without VALUE, or with '-', the value is read from standard input.",
        options=(TTL_OPTION, MESSAGE_OPTION), check=check_key, what_to_check="the key",
    ),
    "del": Subcommand(
        delete, (1, 1),
        "Deleting a missing key is not an error. --prefix deletes without confirmation and prints "
        "the number of deleted keys and the revision, which undo accepts. The prefix app also "
        "matches apple/x, so preview the keys with --dry-run.",
        options=(MESSAGE_OPTION,), switches=(PREFIX_SWITCH, DRY_RUN_SWITCH),
        check=_check_delete, what_to_check="the key",
    ),
    "ls": Subcommand(
        list_keys, (0, 1),
        "Prints one key per line, in byte order. Keys written during the listing may be missing.",
        options=(AT_OPTION, REVISION_OPTION), check=history_errors, is_read=True, has_prefix=True,
    ),
}  # fmt: skip
