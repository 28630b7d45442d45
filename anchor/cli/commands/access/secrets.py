"""The ``keygen`` and ``reencrypt`` subcommands, which decide who can read encrypted values."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.options.options import IDENTITY_OPTION, MESSAGE_OPTION, RECIPIENT_OPTIONS
from anchor.cli.parse.actions import LocalPlan, Plan, RunSubcommand
from anchor.cli.parse.subcommands import (
    CommandLine,
    LocalSubcommand,
    Subcommand,
    Syntax,
    inapplicable,
)
from anchor.cli.remote.secrets import decrypted, encrypted
from anchor.cli.terminal.errors import describe_file_error, fail
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, PRECONDITION_FAILED, write_keys
from anchor.cli.usage.help import Help
from anchor.client.editing import EditConflictError, UnsupportedEditError, save_edit
from anchor.client.encryption import new_key_pair
from anchor.conventions.text import counted, is_encrypted

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.client import Client

_MAX_ATTEMPTS = 10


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
    """Encrypt a prefix's encrypted values for new recipients, and print their keys."""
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
    if not any(option.name in line.flags.options for option in RECIPIENT_OPTIONS):
        yield "reencrypt: name all new recipients with --recipient or --recipients-file"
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
        reencrypt, (1, 1),
        "The recipients replace the earlier ones. Plain values and the history stay as they are. "
        "Nothing is written unless the identity decrypts every value. Each key is then written by "
        "compare-and-swap, and keeps its TTL or lease. After an interruption, run it again.",
        examples=("anchor.pyz reencrypt app/ --identity key.txt --recipients-file team.txt",),
        page="secrets", options=(IDENTITY_OPTION, *RECIPIENT_OPTIONS, MESSAGE_OPTION),
        check=_check_reencrypt, has_prefix=True, what_to_check="the log",
        needs_recipients=lambda _: True,
    ),
}  # fmt: skip
