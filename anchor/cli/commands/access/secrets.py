"""The ``keygen`` and ``reencrypt`` subcommands, which decide who can read encrypted values."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.commands.load_save.secret_files import check_recipients, reencrypt_files
from anchor.cli.options import value_types
from anchor.cli.options.options import (
    IDENTITY_OPTION,
    MESSAGE_OPTION,
    OWN,
    RECIPIENT_OPTIONS,
    Option,
)
from anchor.cli.parse.actions import LocalPlan, Plan, RunSubcommand
from anchor.cli.parse.subcommands import (
    CommandLine,
    LocalSubcommand,
    Subcommand,
    Syntax,
    inapplicable,
)
from anchor.cli.remote.secrets import decrypted, encrypted
from anchor.cli.terminal.errors import describe_file_error, fail, print_error
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, PRECONDITION_FAILED, write_keys
from anchor.cli.usage.help import Help
from anchor.client import DecryptionError
from anchor.client.editing import EditConflictError, UnsupportedEditError, save_edit
from anchor.client.encryption import new_key_pair
from anchor.conventions.text import counted, is_encrypted

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.client import Client

_MAX_ATTEMPTS = 10
_FILE_OPTION = Option(
    "file", "PATH", value_types.directory, OWN,
    "rewrite the values in this file or directory instead of a prefix",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class RunKeygen(LocalPlan):
    """Create a key pair."""

    file: Path


def run(plan: RunKeygen) -> int:
    """Write the identity to a new private file, and print its recipient."""
    identity, recipient = new_key_pair()
    try:
        with open(plan.file, "xb", opener=partial(os.open, mode=0o600)) as file:
            file.write(f"# public key: {recipient}\n{identity}\n".encode())
            file.flush()
            os.fsync(file.fileno())
    except FileExistsError:
        return fail("keygen", f"{plan.file} exists, and may hold a key; name a new file", ERROR)
    except OSError as error:
        return fail("keygen", describe_file_error(error), ERROR)
    print(recipient, flush=True)
    return OK


def reencrypt(client: Client, plan: RunSubcommand) -> int:
    """Encrypt the secrets of a prefix or a file for new recipients, and print where they are."""
    code = reencrypt_files(plan) if "file" in plan.options else _reencrypt_prefix(client, plan)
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
    subject, keys = f"reencrypt {plan.operands[0]}", []
    for entry in client.items(os.fsencode(plan.operands[0])):
        if is_encrypted(entry.value):
            decrypted(plan, entry.key, entry.value)  # A wrong identity must change nothing.
            keys.append(entry.key)
    if not keys:
        return fail(subject, "no key with this prefix has an encrypted value", NOT_FOUND)
    count = 0
    for key in keys:
        try:
            if _reencrypt_key(client, plan, key):
                write_keys([key])
                count += 1
        except (EditConflictError, UnsupportedEditError) as error:
            return fail(subject, f"stopped at {os.fsdecode(key)}: {error}", PRECONDITION_FAILED)
    print(f"{counted(count, 'value is', 'values are')} re-encrypted", flush=True)
    return OK


def _reencrypt_key(client: Client, plan: RunSubcommand, key: bytes) -> bool:
    """Swap the key's latest value. Return False if that is no longer an encrypted one."""
    stored, message = client.get(key), plan.options.get("message", "Re-encrypt")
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
    raise EditConflictError("another client keeps rewriting the key; run it again", stored)


def _parse_keygen(line: CommandLine) -> Plan:
    if len(line.operands) != 1 or line.operands[0] in {"", "-"}:
        line.problems.append("keygen: usage: keygen FILE")
    return line.usage_errors() if line.problems else RunKeygen(Path(line.operands[0]))


def _check_reencrypt(line: CommandLine) -> Iterator[str]:
    yield from check_recipients(line)
    if bool(line.operands) == ("file" in line.flags.options):
        yield "reencrypt: name either a PREFIX or --file PATH"
    if line.operands[:1] == ("",):  # as with an unset shell variable
        yield "reencrypt: an empty prefix would give all secrets to these recipients"


SUBCOMMANDS = {
    "keygen": LocalSubcommand(
        _parse_keygen,
        Help(
            "keygen FILE", "create a key pair for encrypted values",
            examples=("anchor.pyz keygen key.txt >> recipients.txt",), page="secrets",
            details="Writes the private key, for --identity, to a new file that only you can "
            "read. Prints the public key, for --recipient or --backup-recipient.",
        ),
        Syntax(takes_path=True), misplaced=inapplicable("keygen"),
    ),
    "reencrypt": Subcommand(
        reencrypt, (0, 1),
        "The recipients replace the earlier ones. Plain values and the history stay as they are. "
        "Nothing is written unless the identity decrypts every value. Each key is then written by "
        "compare-and-swap, and keeps its TTL or lease. After an interruption, run it again. "
        "--file needs no running cluster, and changes nothing in a file but its encrypted values.",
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
