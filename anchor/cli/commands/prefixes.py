"""``get --prefix``, ``del --prefix`` and ``del --dry-run``."""

from __future__ import annotations

import json
import os
import shlex
import sys
from base64 import b64encode
from itertools import takewhile
from typing import TYPE_CHECKING

from anchor.cli.config.value_types import printable
from anchor.cli.errors import print_note
from anchor.cli.help import program_name
from anchor.cli.output import OK, write, write_keys
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Entry
    from anchor.client.core.log_index import DeletedCount


def get(client: Client, plan: RunSubcommand) -> int:
    """Print the keys with a prefix and their values: text on a terminal, otherwise JSON lines."""
    prefix = os.fsencode(plan.operands[0])
    format_entry = _text_line if sys.stdout.isatty() else _json_line
    at = plan.points.get("at")
    for entry in client.items(prefix, revision=plan.revision, at=at, consistency=plan.consistency):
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


def delete(client: Client, plan: RunSubcommand) -> int:
    """Delete the keys with a prefix. The count comes first in the result, for scripts."""
    count = client.delete_prefix(os.fsencode(plan.operands[0]), message=plan.message)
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


def preview_deletion(client: Client, plan: RunSubcommand) -> int:
    """List the keys that ``del`` would delete, at one revision, and summarize on standard error."""
    operand = os.fsencode(plan.operands[0])
    if plan.as_prefix:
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
