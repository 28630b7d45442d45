"""The ``edit`` subcommand: opens a value in the user's editor, and saves it by compare-and-swap.

The temporary file is removed only if it holds nothing that the cluster lacks. After any other
outcome, including a signal, it remains.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from base64 import b64encode
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.cli.commands.read_write.keys import check_key
from anchor.cli.options.options import MESSAGE_OPTION
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.terminal.errors import fail, print_error
from anchor.cli.terminal.output import (
    ERROR,
    OK,
    PRECONDITION_FAILED,
    USAGE,
    ask,
    may_ask,
    print_ok,
    write,
)
from anchor.client import Client, PreconditionFailed, Refused
from anchor.client.connections import Request
from anchor.client.core.arguments import message_headers
from anchor.client.core.responses import json_object
from anchor.client.entries import entry_of, path_of
from anchor.conventions.effects import Effect
from anchor.settings import MAX_VALUE_BYTES_LIMIT
from anchor.syntax.checker import review_edit

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand

_MAX_ATTEMPTS = 5


class _Stored(NamedTuple):
    """A key's state. ``value`` is None if it does not exist; ``ends`` describes its expiry."""

    value: bytes | None
    mod_index: int
    mod_revision: int
    ends: dict[str, Any]


class _NotSavedError(Exception):
    def __init__(self, reason: str, code: int = ERROR) -> None:
        super().__init__(Effect.NONE.explain(reason, "saved"))
        self.code = code


def edit(client: Client, plan: RunSubcommand) -> int:
    """Edit a value, or create the key if it does not exist."""
    subject, key = f"edit {plan.operands[0]}", os.fsencode(plan.operands[0])
    editor = _find_editor()
    if editor is None:
        return fail(subject, "no editor; set EDITOR, for example EDITOR=nano", USAGE)
    original = _read(client, key).value
    before = original or b""
    try:
        file = _create_file(key, before)
    except OSError as error:
        reason = f"cannot write a temporary file: {error.strerror or error}"
        return fail(subject, f"{reason}; set TMPDIR to another directory", ERROR)
    is_saved = False
    try:
        _run_editor(editor, file)
        edited = _edited_value(file, before)
        if edited == before:
            write(b"unchanged\n")
            return OK
        if not edited:
            raise _NotSavedError("the file is empty (to store an empty value, use put KEY '')")  # noqa: TRY301 - reported like the others
        _confirm(plan.operands[0], before, edited)
        _save(client, key, original, edited, plan.options.get("message"))
        is_saved = True
    except _NotSavedError as error:
        return fail(subject, str(error), error.code)
    finally:
        if is_saved or not _has_changes(file, before):
            shutil.rmtree(file.parent, ignore_errors=True)
        else:
            print_error(f"{subject}: your text is kept in {file}")
    return print_ok()


def _find_editor() -> str | None:
    """Return the editor's shell command. The default editors need a terminal."""
    commands = [os.environ.get(name, "").strip() for name in ("VISUAL", "EDITOR")]
    if sys.stdin.isatty() and sys.stdout.isatty():
        commands += filter(shutil.which, ("editor", "vi", "nano"))
    return next(filter(None, commands), None)


def _create_file(key: bytes, value: bytes) -> Path:
    """Write the value to a private directory, which also hides the editor's swap files."""
    directory = Path(tempfile.mkdtemp(prefix="anchor-edit-"))
    # The key's extension selects the editor's syntax highlighting.
    name = re.sub(rb"[^\w.-]", b"_", key.rpartition(b"/")[2][-100:]).lstrip(b".-")
    file = directory / (name.decode() or "value")
    try:
        file.touch(0o600)
        file.write_bytes(value)
    except OSError:
        shutil.rmtree(directory, ignore_errors=True)
        raise
    return file


def _run_editor(editor: str, file: Path) -> None:
    """Run the editor through the shell, as Git does, and leave Ctrl-C to it."""
    # Unlike SIG_IGN, a handler is not inherited.
    handlers = {
        number: signal.signal(number, lambda *_: None) for number in (signal.SIGINT, signal.SIGQUIT)
    }
    script = f'trap : INT QUIT; {editor} "$@"'
    try:
        status = subprocess.call(["/bin/sh", "-c", script, "sh", file])  # noqa: S603 - the user's own editor
    except OSError as error:
        raise _NotSavedError(f"cannot run the editor ({editor}): {error}") from None
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    if status:
        raise _NotSavedError(f"the editor ({editor}) failed with status {status}")


def _edited_value(file: Path, before: bytes) -> bytes:
    """Read the file, without the final newline that editors add to a value that has none."""
    try:
        with file.open("rb") as opened:
            edited = opened.read(MAX_VALUE_BYTES_LIMIT + 3)
    except OSError as error:
        raise _NotSavedError(f"cannot read {file}: {error.strerror or error}") from None
    if edited.endswith(b"\n") and not before.endswith(b"\n"):
        edited = edited[:-1] if before.endswith(b"\r") else edited[:-1].removesuffix(b"\r")
    if len(edited) > MAX_VALUE_BYTES_LIMIT:
        raise _NotSavedError("the value exceeds the maximum size of 3 MiB")
    return edited


def _confirm(key: str, before: bytes, edited: bytes) -> None:
    """Ask before a value that looks like a mistake is saved. A script gets a warning."""
    if warning := review_edit(key, before, edited).warning:
        print_error(f"warning: {warning}")
        if may_ask() and not ask("Save it anyway?"):
            raise _NotSavedError("not confirmed")


def _has_changes(file: Path, before: bytes) -> bool:
    try:
        return _edited_value(file, before) not in {before, b""}
    except _NotSavedError:
        return file.exists()


def _read(client: Client, key: bytes) -> _Stored:
    request = Request("GET", path_of(key), headers={"Accept": "application/json"})
    response = client._call(request, None)  # noqa: SLF001 - an Entry lacks the expiry
    if response.status == 404:
        return _Stored(None, 0, 0, {})
    entry, ends = entry_of(response), json_object(response).get("ends")
    return _Stored(entry.value, entry.mod_index, entry.mod_revision, ends or {})


def _save(
    client: Client, key: bytes, original: bytes | None, edited: bytes, message: str | None
) -> None:
    """Replace ``original``. Writes of that same value, which renew a TTL, are no conflict."""
    for _ in range(_MAX_ATTEMPTS):
        current = _read(client, key)
        if current.value == edited:
            return
        if current.value != original:
            change = "deleted" if current.value is None else "written by another client"
            raise _NotSavedError(f"the key was {change} while you edited it", PRECONDITION_FAILED)
        if _swap(client, key, current, edited, message):
            return
    raise _NotSavedError("another client keeps rewriting the key", PRECONDITION_FAILED)


def _swap(client: Client, key: bytes, current: _Stored, value: bytes, message: str | None) -> bool:
    """Write the value and keep the key's expiry. Returns False if the key is not ``current``."""
    if "session" not in current.ends:
        ttl = current.ends.get("ttl_seconds")
        try:
            client.put_if(key, value, current.mod_index, ttl=ttl, message=message)
        except PreconditionFailed:
            return False
        return True
    # Only the etcd API can keep a key in a session without knowing the session's secret ID.
    name = b64encode(key).decode()
    put = {"key": name, "value": b64encode(value).decode(), "ignore_lease": True}
    transaction = {
        "compare": [{"key": name, "target": "MOD", "mod_revision": current.mod_revision}],
        "success": [{"request_put": put}],
    }
    request = Request(
        "POST", "/v3/kv/txn", json.dumps(transaction).encode(), message_headers(message)
    )
    try:
        response = client._call(request, None)  # noqa: SLF001 - the client has no method for it
    except Refused as error:
        if error.code != "not_found":
            raise
        reason = "the key belongs to a session, and the node is too old to keep it there"
        raise _NotSavedError(reason) from None
    return json_object(response).get("succeeded") is True


SUBCOMMANDS = {
    "edit": Subcommand(
        edit, (1, 1),
        "Creates the key if it does not exist, and keeps its TTL or lease. If another client "
        "changes the value meanwhile, nothing is saved and the exit code is 4. Text that cannot be "
        "saved is kept in a file, which the error names. Unless the value ended with a newline, "
        "one final newline is removed, because most editors add it. If the edit breaks JSON, "
        "YAML, TOML, a number or a boolean, edit asks first, or warns if there is no terminal.",
        options=(MESSAGE_OPTION,), check=check_key, what_to_check="the key",
    ),
}  # fmt: skip
