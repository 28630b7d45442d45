"""The ``get``, ``put``, ``del`` and ``ls`` subcommands."""

from __future__ import annotations

import json
import os
import re
import shlex
import stat
import sys
from base64 import b64encode
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import (
    ALLOW_CIPHERTEXT_SWITCH,
    ALLOW_PLAIN_SWITCH,
    DRY_RUN_SWITCH,
    IDENTITY_OPTION,
    KEEP_NEWLINE_SWITCH,
    MESSAGE_OPTION,
    NO_DECRYPT_SWITCH,
    OWN,
    PREFIX_SWITCH,
    RECIPIENT_OPTIONS,
    Option,
    switch,
)
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.remote.history import (
    AT_OPTION,
    REVISION_OPTION,
    await_history,
    history_errors,
    list_pages,
    prefix_of,
    revision_of,
)
from anchor.cli.remote.routes import reading
from anchor.cli.remote.secret_lines import with_value
from anchor.cli.remote.secrets import (
    ciphertext_error,
    describe_mistaken_secret,
    encrypted,
    output_decrypter,
    plain_text_error,
    reject_ciphertext,
)
from anchor.cli.remote.shell_commands import arguments_for
from anchor.cli.terminal.errors import fail, print_error, print_note
from anchor.cli.terminal.output import (
    ERROR,
    NOT_FOUND,
    OK,
    PRECONDITION_FAILED,
    USAGE,
    print_ok,
    write,
    write_keys,
)
from anchor.cli.terminal.streams import file_type
from anchor.client import ClientError, PreconditionFailed, Refused, internal
from anchor.client.http.arguments import message_headers, path_of
from anchor.client.http.connections import Request
from anchor.client.http.responses import bytes_of
from anchor.client.sync_io import run_sync
from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.effects import Effect
from anchor.conventions.json_fields import metadata_fields
from anchor.conventions.text import (
    ENCRYPTED_PREFIX,
    counted,
    describe_unusable_secret,
    is_encrypted,
    printable,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Entry

TTL_OPTION = Option(
    "ttl", "TIME", value_types.milliseconds(1000, 31_536_000_000, default_unit_ms=1000), OWN,
    "expire the key this long after the write, such as 15s (default: never)",
)  # fmt: skip
IF_REVISION_OPTION = Option(
    "if-revision", "N", value_types.revision, OWN,
    "write only if the key's mod_revision is N, as get --json shows it",
)  # fmt: skip


def get(client: Client, plan: RunSubcommand) -> int:
    """Print a value, or all keys and values with a prefix."""
    if "--prefix" in plan.switches:
        return _get_prefix(client, plan)
    key = os.fsencode(plan.operands[0])
    revision, at = plan.options.get("revision"), plan.options.get("at")
    if plan.as_json:
        value = _read_as_json(client, plan, revision or revision_of(client, at, plan.consistency))
    else:
        value = client.get(key, consistency=plan.consistency, revision=revision, at=at)
    if value is None:
        code = fail(f"get {plan.operands[0]}", "not found", NOT_FOUND)
        suggest_prefix(client, plan)
        return code
    if plan.should_decrypt and ENCRYPTED_PREFIX in value:
        decrypt = output_decrypter(plan)
        value = with_value(value, decrypt) if plan.as_json else decrypt(key, value)
    # No program reads a terminal or /dev/null, to which scripts write to test whether a key exists.
    is_device = file_type(sys.stdout) == stat.S_IFCHR
    if is_encrypted(value) and not is_device and NO_DECRYPT_SWITCH.flag not in plan.switches:
        raise ciphertext_error(plan, key)
    write(value + b"\n" if sys.stdout.isatty() and not plan.as_json else value)
    return OK


def _read_as_json(client: Client, plan: RunSubcommand, revision: int | None) -> bytes | None:
    """Return the node's own document, which unlike an ``Entry`` describes the expiry."""
    path = path_of(os.fsencode(plan.operands[0]), f"revision={revision}" if revision else "")
    headers = {"Accept": "application/json", "X-Consistency": plan.consistency}
    response = internal.call(client, Request("GET", path, None, headers))
    return None if response.status == 404 else response.body


def suggest_prefix(client: Client, plan: RunSubcommand) -> None:
    """Mention ``--prefix`` if the operand is no key, but other keys start with it."""
    name = plan.operands[0]
    try:
        page = client.keys(os.fsencode(name), limit=1, consistency="stale")
    except ClientError:  # The user may be allowed only the key itself.
        return
    first = [each.key for each in page.entries]
    if first and first != [os.fsencode(name)]:
        if first[0].startswith(os.fsencode(f"{name}/")):
            name += "/"  # app also matches apple
        operands = ["--", name] if name.startswith("-") else [name]
        command = arguments_for(plan, plan.subcommand, "--prefix", *operands)
        shown = printable(plan.operands[0], 100)
        print_note(f"{shown} is not a key, but other keys start with it; use: {command}")


def _get_prefix(client: Client, plan: RunSubcommand) -> int:
    """Print the keys with a prefix and their values: text on a terminal, otherwise JSON lines."""
    prefix = os.fsencode(plan.operands[0])
    is_text = sys.stdout.isatty() and not plan.as_json
    format_entry = _text_line if is_text else partial(_json_line, with_metadata=plan.as_json)
    at = plan.options.get("at")
    revision = plan.options.get("revision") or revision_of(client, at, plan.consistency)
    await_history(client, prefix, revision, plan.consistency)
    decrypt = output_decrypter(plan)
    for stored in client.items(prefix, revision=revision, consistency=plan.consistency):
        entry = stored
        if is_encrypted(stored.value) and plan.should_decrypt:
            entry = replace(stored, value=decrypt(stored.key, stored.value))
        sys.stdout.buffer.write(format_entry(entry))
    sys.stdout.buffer.flush()
    return OK


def _text_line(entry: Entry) -> bytes:
    key, value = (printable(os.fsdecode(each)) for each in (entry.key, entry.value))
    return os.fsencode(f"{key}  {value}\n")


def _json_line(entry: Entry, *, with_metadata: bool) -> bytes:
    """Encode an entry as ``export`` does."""
    fields: dict[str, object] = {"key": "", "value": ""}
    parts = (("key", "key_encoding", entry.key), ("value", "encoding", entry.value))
    for name, encoding_name, content in parts:
        try:
            fields[name] = content.decode()
        except UnicodeDecodeError:
            fields |= {name: b64encode(content).decode(), encoding_name: "base64"}
    if with_metadata:
        fields |= {**metadata_fields(entry), "expires": entry.expires}
    return _encode_line(fields)


def _encode_line(fields: dict[str, object]) -> bytes:
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode() + b"\n"


def put(client: Client, plan: RunSubcommand) -> int:  # noqa: PLR0911 - one for each mistake
    """Write a value."""
    subject = f"put {plan.operands[0]}"
    if len(plan.operands) == 2 and plan.operands[1] != "-":
        value = os.fsencode(plan.operands[1])
    elif len(plan.operands) == 1 and plan.is_consul:
        # Consul leaves standard input alone, which may be the list of a `while read` loop.
        if reason := _describe_emptying(client, plan.operands[0]):
            return fail(f"kv {subject}", reason, PRECONDITION_FAILED)
        value = b""
    elif len(plan.operands) == 1 and sys.stdin.isatty():
        return fail("put", "missing VALUE; pass '-' to type it and end with Ctrl-D", USAGE)
    else:
        value = sys.stdin.buffer.read(MAX_VALUE_BYTES_LIMIT + 1)
        if len(value) > MAX_VALUE_BYTES_LIMIT:
            return fail("put", "the value exceeds the maximum size of 3 MiB", ERROR)
        # A command that fails leaves an empty pipe, and `put KEY $UNSET` in cron reads /dev/null.
        if not value and not plan.recipients and file_type(sys.stdin) != stat.S_IFREG:
            return fail(subject, _describe_empty_input(plan), ERROR)
    if problem := describe_unusable_secret(value):
        reject_ciphertext(plan, os.fsencode(plan.operands[0]), problem)
    is_new_secret = plan.recipients and not is_encrypted(value)
    if is_new_secret and (mistake := describe_mistaken_secret(plan, value)):
        return fail(subject, mistake, ERROR)
    if (reason := _write(client, plan, value)) is not None:
        return fail(subject, Effect.NONE.explain(reason, "written"), PRECONDITION_FAILED)
    return print_ok()


def _describe_emptying(client: Client, name: str) -> str | None:
    """Return why an implied empty value must not be written, or None if it replaces nothing."""
    key, shown = os.fsencode(name), shlex.quote(printable(name, 200))
    if internal.read_permission(client)(key) and not client.get(key):
        return None
    reason = Effect.NONE.explain("no VALUE was given, so any old value would be lost", "written")
    return (
        f"{reason}; use kv put {shown} - to read standard input, or kv put {shown} '' to empty it"
    )


def _describe_empty_input(plan: RunSubcommand) -> str:
    reason = Effect.NONE.explain("no VALUE was given and standard input is empty", "written")
    key, equals, rest = printable(plan.operands[0], 200).partition("=")
    if equals:
        return f"{reason}; did you mean put {shlex.join((key, rest))}?"
    return f"{reason}; to store an empty value, use put {shlex.join((key, ''))}"


def _write(client: Client, plan: RunSubcommand, value: bytes) -> str | None:
    """Return why the condition does not hold, or None if the value was written."""
    key = os.fsencode(plan.operands[0])
    ttl, message = plan.seconds("ttl"), plan.options.get("message")
    if plan.recipients:
        value = encrypted(plan, key, value)
    is_guarded = not is_encrypted(value) and ALLOW_PLAIN_SWITCH.flag not in plan.switches
    if "--if-absent" in plan.switches:
        try:
            client.put_if(key, value, 0, ttl=ttl, message=message)
        except PreconditionFailed:
            return "the key exists"
    elif revision := plan.options.get("if-revision"):
        entry = client.entry(key)
        if entry is None or entry.mod_revision != revision:
            return (
                f"its mod_revision is {entry.mod_revision}" if entry else "the key does not exist"
            )
        if is_guarded and is_encrypted(entry.value):
            raise plain_text_error(plan, key)
        try:
            client.put_if(key, value, entry.mod_index, ttl=ttl, message=message)
        except PreconditionFailed:
            return "the key has just been changed"
    else:
        is_checked = bool(plan.idempotency_key)  # by the fast path, which has sent the write
        if is_guarded and not is_checked and _holds_secret(client, key):
            raise plain_text_error(plan, key)
        client.put(key, value, ttl=ttl, message=message)
    return None


def _holds_secret(client: Client, key: bytes) -> bool:
    """Read the key, because the Raft log would keep the value of a write whose condition fails."""
    may_read = internal.read_permission(client)
    try:
        return may_read(key) and is_encrypted(client.get(key) or b"")
    except Refused as error:
        if error.status != 403:  # The user's permissions may be unknown.
            raise
        return False


def delete(client: Client, plan: RunSubcommand) -> int:
    """Delete a key, or all keys with a prefix."""
    key = os.fsencode(plan.operands[0])
    if plan.is_dry_run:
        return _preview_deletion(client, plan)
    if "--prefix" in plan.switches:
        return _delete_prefix(client, plan)
    request = Request("DELETE", path_of(key), None, message_headers(plan.options.get("message")))
    response = internal.write(client, request)
    print_ok()
    if response.headers.get("X-Deleted") == "0":
        outcome = Effect.NONE.phrase("deleted")
        print_error(f"warning: del {printable(plan.operands[0], 200)}: no such key, so {outcome}")
        suggest_prefix(client, plan)
    elif re.search(rb"\w/[a-z0-9-]+-[0-9a-f]+\Z", key):  # the form of an instance's ID
        _warn_if_registered(client, plan, key)
    return OK


def _warn_if_registered(client: Client, plan: RunSubcommand, key: bytes) -> None:
    """Warn if the deleted key was a registered instance's, because it will return."""
    from anchor.conventions import instances  # noqa: PLC0415 - keeps get and put fast

    with suppress(ClientError, ValueError):
        for change in client.log(key=key, limit=1, values=True):
            if (entry := change.previous or change.entry) and entry.expires:
                instance = instances.parse(key, entry.value)
                root = os.fsdecode(key).removesuffix(f"{instance.service}/{instance.id}")
                words = ["services", instance.service, instance.address, "--maintenance", "REASON"]
                if root != instances.PREFIX:
                    words.append(f"--prefix={root}")
                print_error(
                    "warning: a running registration writes this key again within seconds; "
                    f"to keep the instance out, run: {arguments_for(plan, *words)}"
                )


def _delete_prefix(client: Client, plan: RunSubcommand) -> int:
    """Delete the keys with a prefix. The count comes first in the result, for scripts."""
    from anchor.cli.planned_writes.runs import UndoableRun  # noqa: PLC0415 - keeps get and put fast

    prefix, count, revision, has_more = os.fsencode(plan.operands[0]), 0, 0, True
    with UndoableRun(client, plan, plan.options.get("message"), prefix) as run:
        run.begin()
        while has_more:
            with run.sending():
                batch = internal.operations_of(client).delete_batch(prefix, run.message, None)
                deleted, revision, has_more = run_sync(batch)
                count += deleted
                if deleted:
                    run.record(revision)
                    run.purpose = "restore it" if count == 1 else "restore them"
        result = "1 key is deleted" if count == 1 else f"{count} keys are deleted"
        if run.first != run.last:
            result += f" from revision {run.first} to revision {run.last}"
        elif revision := run.last or revision:
            result += f" at revision {revision}"
        write(f"{result}\n".encode())
    return OK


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
    await_history(client, prefix, revision, plan.consistency)
    for page in list_pages(client, "/kv", prefix, plan.consistency, revision=revision):
        with reading("/kv"):
            keys = [bytes_of(each["key"], each["key_encoding"]) for each in page["entries"]]
        if plan.as_json:
            write(b"".join(map(_encode_line, page["entries"])))
        else:
            write_keys(keys)
    return OK


def check_key(line: CommandLine) -> Iterator[str]:
    """Reject an empty key, as every node would."""
    if line.operands[:1] == ("",) and "--prefix" not in line.flags.switches:
        yield f"{line.subcommand}: the key is empty; a key must have at least one byte"


def check_read(line: CommandLine) -> Iterator[str]:
    """Yield the usage errors of a subcommand that reads a key at or since a point in history."""
    yield from check_key(line)
    yield from history_errors(line)


def _check_put(line: CommandLine) -> Iterator[str]:
    yield from check_key(line)
    if "--if-absent" in line.flags.switches and "if-revision" in line.flags.options:
        yield "--if-absent: cannot be combined with --if-revision; specify one of them"


def _check_delete(line: CommandLine) -> Iterator[str]:
    yield from check_key(line)
    if line.operands[:1] == ("",) and "--prefix" in line.flags.switches:
        yield "del: an empty prefix would delete all keys"


SUBCOMMANDS = {
    "get": Subcommand(
        get, (1, 1),
        "Writes the value to standard output unchanged; on a terminal, control characters are "
        "escaped and a newline is added. An encrypted value goes into a pipe or a file only with "
        "an identity or --no-decrypt. "
        "--prefix prints all keys with the prefix and their values, at one revision and one per "
        "line: as text on a terminal, otherwise as JSON in the format of export. --json adds the "
        "revisions, the version and the expiry.",
        examples=("anchor.pyz get app/db/host", "anchor.pyz get --prefix app/"), page="keys",
        options=(AT_OPTION, REVISION_OPTION, IDENTITY_OPTION),
        switches=(PREFIX_SWITCH, NO_DECRYPT_SWITCH),
        check=check_read, is_read=True,
    ),
    "put": Subcommand(
        put, (1, 2),
        "Without VALUE, or with '-', the value is read from standard input, which may be empty "
        "only if it is a regular file. If a condition does not hold, "
        "nothing is written and the exit code is 4.",
        examples=("anchor.pyz put app/db/host db1", "anchor.pyz put app/logo < logo.png"),
        page="keys",
        options=(TTL_OPTION, IF_REVISION_OPTION, MESSAGE_OPTION, *RECIPIENT_OPTIONS),
        switches=(
            switch("if-absent", "write only if the key does not exist"),
            ALLOW_PLAIN_SWITCH, ALLOW_CIPHERTEXT_SWITCH, KEEP_NEWLINE_SWITCH,
        ),
        check=_check_put, what_to_check="the key",
    ),
    "del": Subcommand(
        delete, (1, 1),
        "Deleting a missing key is not an error. --prefix deletes without confirmation and prints "
        "the number of deleted keys and the revision, which undo accepts. The prefix app also "
        "matches apple/x, so preview the keys with --dry-run.",
        examples=("anchor.pyz del app/db/host", "anchor.pyz del --prefix app/ --dry-run"),
        page="keys",
        options=(MESSAGE_OPTION,), switches=(PREFIX_SWITCH, DRY_RUN_SWITCH),
        check=_check_delete, what_to_check="the key",
    ),
    "ls": Subcommand(
        list_keys, (0, 1),
        "Prints the keys that you may read, one per line, in byte order. Keys written during the "
        "listing may be missing. --json prints one object per line, with the key and its "
        "revisions but not its value.",
        examples=("anchor.pyz ls app/",), page="keys",
        options=(AT_OPTION, REVISION_OPTION), check=history_errors, is_read=True, has_prefix=True,
    ),
}  # fmt: skip
