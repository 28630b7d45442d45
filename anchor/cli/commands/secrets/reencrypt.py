"""The ``reencrypt`` subcommand, which changes who can read the secrets of a prefix or a file."""

from __future__ import annotations

import mmap
import os
import stat
from itertools import chain
from typing import TYPE_CHECKING

from anchor.cli.commands.secrets.encrypt_decrypt import (
    MAX_SECRETS_FILE_BYTES,
    check_recipients,
    plain_text,
)
from anchor.cli.options import value_types
from anchor.cli.options.options import (
    IDENTITY_OPTION,
    MESSAGE_OPTION,
    OWN,
    RECIPIENT_OPTIONS,
    Option,
)
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.planned_writes.plan import Plan, PlanFileError, State
from anchor.cli.planned_writes.writer import batches, fits, transaction
from anchor.cli.remote.secret_lines import puts
from anchor.cli.remote.secrets import decrypted, encrypted
from anchor.cli.terminal.errors import SecretError, describe_file_error, fail, print_error
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, PRECONDITION_FAILED, write_keys
from anchor.client import DecryptionError
from anchor.client.editing import EditConflictError, save_edit
from anchor.conventions.effects import Effect
from anchor.conventions.files import check_size, is_wide, read_bytes
from anchor.conventions.text import UTF_16_PREFIX, counted, is_encrypted, printable
from anchor.formats.ciphertext import Occurrence, find_values, replace_values
from anchor.formats.directory import convert_small_files
from anchor.formats.text import Findings, ImportFormatError
from anchor.system.file_access import inherit_access
from anchor.system.file_status import is_dir
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.planned_writes.plan import Step
    from anchor.client import Client

_MAX_ATTEMPTS = 10
_FILE_OPTION = Option(
    "file", "PATH", value_types.path, OWN,
    "rewrite the values in this file or directory instead of a prefix",
)  # fmt: skip


def reencrypt(client: Client, plan: RunSubcommand) -> int:
    """Encrypt the secrets of a prefix or a file for new recipients, and print where they are."""
    code = _reencrypt_files(plan) if "file" in plan.options else _reencrypt_prefix(client, plan)
    if code == OK and not _is_recipient(plan):
        print_error(
            "warning: your identity is not among the new recipients, so you can no longer decrypt "
            "these values; if that is a mistake, one of the recipients must run reencrypt again"
        )
    return code


def _is_recipient(plan: RunSubcommand) -> bool:
    try:
        decrypted(plan, b"", encrypted(plan, b"", b""))
    except DecryptionError:
        return False
    return True


def _reencrypt_prefix(client: Client, plan: RunSubcommand) -> int:
    subject, count = f"reencrypt {plan.operands[0]}", 0
    try:
        with Plan() as writes:
            _add_writes(client, plan, writes)  # A wrong identity must change nothing.
            if not writes:
                return fail(subject, "no key with this prefix has an encrypted value", NOT_FOUND)
            for batch in batches(writes.steps(State.PENDING)):
                for key in _write_batch(client, plan, batch):
                    write_keys([key])
                    count += 1
    except PlanFileError as error:
        return fail(subject, Effect.NONE.explain(error, "written"), ERROR)
    except EditConflictError as error:
        return fail(subject, str(error), PRECONDITION_FAILED)
    print(f"{counted(count, 'value is', 'values are')} re-encrypted", flush=True)
    return OK


def _add_writes(client: Client, plan: RunSubcommand, writes: Plan) -> None:
    """Add the new ciphertext of each secret of the prefix."""
    for entry in client.items(os.fsencode(plan.operands[0])):
        if is_encrypted(entry.value):
            value = encrypted(plan, entry.key, decrypted(plan, entry.key, entry.value))
            writes.add(entry.key, value, entry, {"keep_ttl": True} if entry.expires else None)


def _write_batch(client: Client, plan: RunSubcommand, batch: list[Step]) -> Iterator[bytes]:
    """Yield the keys as they are written: together, or one by one if any has changed meanwhile."""
    message = plan.options.get("message", "Re-encrypt")
    is_written = fits(batch) and client.txn_json(transaction(batch), message=message)["succeeded"]
    for step in batch:
        if is_written or _reencrypt_key(client, plan, step.key, message):
            yield step.key


def _reencrypt_key(client: Client, plan: RunSubcommand, key: bytes, message: str) -> bool:
    """Swap the key's latest value. Return False if that is no longer an encrypted one."""
    stored = client.get(key)
    for _ in range(_MAX_ATTEMPTS):
        if stored is None or not is_encrypted(stored):
            return False
        value = encrypted(plan, key, decrypted(plan, key, stored))
        try:
            save_edit(client, key, stored, value, message)
        except EditConflictError as conflict:
            stored = conflict.value
        else:
            return True
    reason = "another client keeps rewriting the key; run it again"
    raise EditConflictError(f"stopped at {os.fsdecode(key)}: {reason}", stored)


def _reencrypt_files(plan: RunSubcommand) -> int:
    """Encrypt the values in ``--file`` for new recipients. Write only if all of them decrypt."""
    subject, contents, count = "reencrypt --file", {}, 0

    def convert(occurrence: Occurrence) -> bytes:
        return encrypted(plan, b"", plain_text(plan, occurrence))

    try:
        for path, content in _read_files(plan.options["file"]):
            try:
                if found := len(list(find_values(content))):
                    contents[path], count = replace_values(content, convert), count + found
            except (SecretError, ValueError) as error:
                return fail(subject, Effect.NONE.explain(f"{path}: {error}", "written"), ERROR)
        for path, content in contents.items():
            _replace_file(path.resolve(), content)
            print(printable(str(path)), flush=True)
    except BrokenPipeError:
        raise
    except OSError as error:
        return fail(subject, describe_file_error(error), ERROR)
    except ImportFormatError as error:
        return fail(subject, str(error), ERROR)
    if not count:
        return fail(subject, f"{plan.options['file']} has no encrypted value", NOT_FOUND)
    print(f"{counted(count, 'value is', 'values are')} re-encrypted", flush=True)
    return OK


def _read_files(root: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield a file, or those text files of a directory that have secrets, each once."""
    if not is_dir(root):
        if not stat.S_ISREG(root.stat().st_mode):
            raise ImportFormatError(f"{root} is not a regular file, so it cannot be replaced")
        yield root, read_bytes(root, MAX_SECRETS_FILE_BYTES)
        return
    findings, seen = Findings(), set()
    small = puts(convert_small_files(root, findings, follows_links=False))
    files = ((root / os.fsdecode(name), content) for name, content in small)
    large = _mapped(findings.large_files)  # Reading the small files fills this list.
    for path, content in chain(files, large):
        if path.resolve() not in seen and _is_text_with_secrets(path, content):
            seen.add(path.resolve())
            check_size(len(content), MAX_SECRETS_FILE_BYTES, path)
            yield path, content[:]
    for warning in findings.warnings:
        print_error(f"warning: {warning}")


def _mapped(paths: Iterable[Path]) -> Iterator[tuple[Path, bytes | mmap.mmap]]:
    """Yield files that can be searched without loading them."""
    for path in paths:
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as view:
            yield path, view


def _is_text_with_secrets(path: Path, content: bytes | mmap.mmap) -> bool:
    """Warn of a binary file with secrets, such as a backup, which new ciphertexts would corrupt."""
    has_wide_value = content.find(UTF_16_PREFIX) >= 0  # PowerShell's >> appends one to UTF-8 too.
    if not has_wide_value and content.find(b"anchor-age-v1") < 0:
        return False
    is_text = content.find(b"\0\0\0" if has_wide_value or is_wide(content[:4]) else b"\0") < 0
    if not is_text:
        print_error(f"warning: {path} was skipped: it has an encrypted value, but is binary")
    return is_text


def _replace_file(path: Path, content: bytes) -> None:
    """Replace a file atomically. It keeps its mode and its readers."""
    with atomic_write(path) as file:
        inherit_access(file.fileno(), path, stat.S_IMODE(path.stat().st_mode))
        file.write(content)


def _check_reencrypt(line: CommandLine) -> Iterator[str]:
    yield from check_recipients(line)
    if bool(line.operands) == ("file" in line.flags.options):
        yield "reencrypt: name either a PREFIX or --file PATH"
    if line.operands[:1] == ("",):  # as with an unset shell variable
        yield "reencrypt: an empty prefix would give all secrets to these recipients"


SUBCOMMANDS = {
    "reencrypt": Subcommand(
        reencrypt, (0, 1),
        "The recipients replace the earlier ones. Plain values and the history stay as they are. "
        "Nothing is written unless the identity decrypts every value. The keys are then written in "
        "batches by compare-and-swap, and keep their TTL or lease. After an interruption, run it "
        "again. --file needs no running cluster, and changes nothing in a file but its encrypted "
        "values.",
        examples=(
            "anchor.pyz reencrypt --file .env --identity key --recipients-file team.txt",
            "anchor.pyz reencrypt app/ --identity key.txt --recipients-file team.txt",
        ),
        page="secrets",
        options=(_FILE_OPTION, IDENTITY_OPTION, *RECIPIENT_OPTIONS, MESSAGE_OPTION),
        check=_check_reencrypt, has_prefix=True, what_to_check="the log",
        needs_recipients=lambda _: True, offline_option="file",
    ),
}  # fmt: skip
