"""The ``edit`` subcommand: opens a value in the user's editor, and saves it by compare-and-swap.

The temporary file is removed only if it holds nothing that the cluster lacks. After any other
outcome, including a signal, it remains, and the text of a secret is encrypted. The dashboard edits
files with the same code.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.agent.runner.command import SHELL, require_shell
from anchor.cli.commands.read_write.keys import check_key
from anchor.cli.options.options import IDENTITY_OPTION, MESSAGE_OPTION, RECIPIENT_OPTIONS
from anchor.cli.options.value_types import recipients_file
from anchor.cli.parse.subcommands import Subcommand, always
from anchor.cli.remote.secrets import decrypted, encrypted
from anchor.cli.terminal.errors import fail, print_error, print_note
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
from anchor.client import ClientError
from anchor.client.editing import EditConflictError, save_edit
from anchor.conventions.effects import Effect
from anchor.conventions.text import describe_unusable_secret, is_encrypted
from anchor.formats.syntax.checker import review_edit
from anchor.settings import MAX_VALUE_BYTES_LIMIT
from anchor.system.file_status import exists

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


class _NotSavedError(Exception):
    def __init__(self, reason: str, code: int = ERROR) -> None:
        super().__init__(Effect.NONE.explain(reason, "saved"))
        self.code = code


def edit(client: Client, plan: RunSubcommand) -> int:
    """Edit a value, or create the key if it does not exist."""
    key = os.fsencode(plan.operands[0])
    try:
        editor, original = _find_editor(), client.get(key)
        if was_encrypted := is_encrypted(original or b""):
            plan = _with_configured_recipients(plan)
        is_secret = bool(plan.recipients)
        if was_encrypted and not is_secret:
            reason = "the value is encrypted, so edit needs --recipient or --recipients-file"
            return fail(f"edit {plan.operands[0]}", reason, PRECONDITION_FAILED)
        if is_secret:  # The temporary file must not outlive a closed terminal.
            for number in (signal.SIGHUP, signal.SIGTERM):
                signal.signal(number, lambda received, _: sys.exit(128 + received))
        plain = decrypted(plan, key, original or b"")
        is_conversion = is_secret and bool(plain) and not was_encrypted
        with _edited(editor, key, plain, plain, plan.recipients) as edited:
            if edited is None and not is_conversion:
                write(b"unchanged\n")
                return OK
            value = encrypted(plan, key, edited or plain)
            _save(client, key, original, value, plan.options.get("message"))
    except _NotSavedError as error:
        return fail(f"edit {plan.operands[0]}", str(error), error.code)
    return print_ok()


def _with_configured_recipients(plan: RunSubcommand) -> RunSubcommand:
    if plan.recipients or plan.recipients_path is None:
        return plan
    try:
        recipients = recipients_file(str(plan.recipients_path))
    except ValueError as error:
        raise _NotSavedError(f"recipients-file {plan.recipients_path}: {error}") from None
    return replace(plan, options={**plan.options, "recipients-file": recipients})


def edit_for_dashboard(
    client: Client, key: bytes, original: bytes | None, shown: bytes
) -> int | None:
    """Edit the version that is ``shown``, and return the revision if it was saved.

    An error stays on the terminal until the user has read it. Ctrl-C ends only the edit.
    """
    with contextlib.suppress(KeyboardInterrupt):
        try:
            with _edited(_find_editor(), key, original or b"", shown) as value:
                return None if value is None else _save(client, key, original, value, None)
        except _NotSavedError as error:
            print_error(str(error))
        except ClientError as error:
            print_error(error.effect.explain(error.reason, "saved"))
        print_note("Press Enter to return to the dashboard.")
        sys.stdin.buffer.readline()
    return None


@contextlib.contextmanager
def _edited(
    editor: str, key: bytes, stored: bytes, initial: bytes, recipients: Collection[str] = ()
) -> Iterator[bytes | None]:
    """Let the user edit ``initial``. Yield the value to save, or None if it is the stored one.

    With ``recipients``, the text is a secret.
    """
    try:
        file = _create_file(key, initial)
    except OSError as error:
        reason = f"cannot write a temporary file: {error.strerror or error}"
        raise _NotSavedError(f"{reason}; set TMPDIR to another directory") from None
    is_saved, is_secret = False, bool(recipients)
    try:
        _run_editor(editor, file)
        edited = _edited_value(file, initial)
        if edited == stored:
            yield None
        else:
            _confirm(key, stored, edited, is_restore=edited == initial, is_secret=is_secret)
            yield edited
        is_saved = True
    finally:
        if is_saved or not _has_changes(file, initial):
            shutil.rmtree(file.parent, ignore_errors=True)
        elif is_secret:
            _keep_encrypted(key, file, initial, recipients)
        else:
            print_error(f"edit {os.fsdecode(key)}: your text is kept in {file}")


def _keep_encrypted(key: bytes, file: Path, initial: bytes, recipients: Collection[str]) -> None:
    """Replace the file, and whatever the editor has left beside it, with the encrypted text."""
    from anchor.client.encryption import encrypt  # noqa: PLC0415 - rarely needed

    with contextlib.suppress(_NotSavedError, OSError):
        try:
            text = _edited_value(file, initial)
        finally:
            shutil.rmtree(file.parent, ignore_errors=True)
        kept = _create_file(key, encrypt(text, recipients))
        print_error(f"edit {os.fsdecode(key)}: your text is kept; 'decrypt < {kept}' shows it")


def _find_editor() -> str:
    """Return the editor's shell command. The default editors need a terminal."""
    try:
        require_shell()
    except ValueError as error:
        raise _NotSavedError(f"the editor {error}", USAGE) from None
    commands = [os.environ.get(name, "").strip() for name in ("VISUAL", "EDITOR")]
    if sys.stdin.isatty() and sys.stdout.isatty():
        commands += filter(shutil.which, ("editor", "vi", "nano"))
    if not any(commands):
        raise _NotSavedError("no editor; set EDITOR, for example EDITOR=nano", USAGE)
    return next(filter(None, commands))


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
        status = subprocess.call([SHELL, "-c", script, "sh", file])  # noqa: S603 - the user's own editor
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


def _confirm(
    key: bytes, before: bytes, edited: bytes, *, is_restore: bool, is_secret: bool
) -> None:
    """Ask before a value that looks like a mistake is saved. A script gets a warning."""
    if not edited:
        raise _NotSavedError("the file is empty (to store an empty value, use put KEY '')")
    unusable = describe_unusable_secret(edited)
    if unusable and not describe_unusable_secret(before):
        raise _NotSavedError(f"the text {unusable}")
    if is_restore and not ask("Restore this earlier version?"):  # The user may just have quit.
        raise _NotSavedError("not confirmed")
    if warning := review_edit(os.fsdecode(key), before, edited).warning:
        if is_secret:  # The details can quote the value.
            warning = "the edit seems to break the value's format"
        print_error(f"warning: {warning}")
        if may_ask() and not ask("Save it anyway?"):
            raise _NotSavedError("not confirmed")


def _has_changes(file: Path, before: bytes) -> bool:
    try:
        return _edited_value(file, before) not in {before, b""}
    except _NotSavedError:
        return exists(file)


def _save(
    client: Client, key: bytes, original: bytes | None, edited: bytes, message: str | None
) -> int:
    try:
        return save_edit(client, key, original, edited, message)
    except EditConflictError as error:
        raise _NotSavedError(str(error), PRECONDITION_FAILED) from None


SUBCOMMANDS = {
    "edit": Subcommand(
        edit, (1, 1),
        "Creates the key if it does not exist, and keeps its TTL or lease. If another client "
        "changes the value meanwhile, nothing is saved and the exit code is 4. Text that cannot be "
        "saved is kept in a file, which the error names. Unless the value ended with a newline, "
        "one final newline is removed, because most editors add it. If the edit breaks JSON, "
        "YAML, TOML, a number or a boolean, edit asks first, or warns if there is no terminal. "
        "An encrypted value needs an identity and all of its recipients, and its text is kept "
        "only in encrypted form.",
        examples=("anchor.pyz edit app/db/host",), page="keys",
        options=(MESSAGE_OPTION, IDENTITY_OPTION, *RECIPIENT_OPTIONS),
        check=check_key, what_to_check="the key", runs_long=always,
    ),
}  # fmt: skip
