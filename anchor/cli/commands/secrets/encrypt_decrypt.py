"""The ``encrypt`` and ``decrypt`` subcommands, which need no cluster."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from anchor.cli.options.options import IDENTITY_OPTION, RECIPIENT_OPTIONS
from anchor.cli.parse.subcommands import CommandLine, Subcommand, WithoutClient
from anchor.cli.remote.secrets import decrypted, encrypted
from anchor.cli.terminal.errors import fail, print_error
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, USAGE, write
from anchor.client import DecryptionError
from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.text import counted, is_encrypted
from anchor.formats.ciphertext import Occurrence, find_values

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand


def encrypt(plan: RunSubcommand) -> int:
    """Print standard input as an encrypted value."""
    if sys.stdin.isatty():
        return fail("encrypt", "pass the secret on standard input, as in: encrypt < FILE", USAGE)
    plain = sys.stdin.buffer.read(MAX_VALUE_BYTES_LIMIT + 1)
    if len(plain) > MAX_VALUE_BYTES_LIMIT:
        return fail("encrypt", "the value exceeds the maximum size of 3 MiB", ERROR)
    if is_encrypted(plain):
        return fail("encrypt", "the value is already encrypted; use reencrypt --file", ERROR)
    if not plain:
        print_error("warning: encrypt: standard input is empty, so the secret is empty")
    elif plain.endswith(b"\n") and plain.count(b"\n") == 1:
        print_error(
            "warning: encrypt: the final newline is part of the secret; printf %s adds none"
        )
    write(encrypted(plan, b"", plain) + b"\n")
    return OK


def decrypt(plan: RunSubcommand) -> int:
    """Print the plain text of the one encrypted value in standard input."""
    os.environ.update(plan.variables)
    try:
        values = [] if sys.stdin.isatty() else list(find_values(sys.stdin.buffer.read()))
        if len(values) != 1:
            found = f"standard input has {counted(len(values), 'encrypted value')}"
            advice = "pass exactly one, as in: grep NAME FILE | anchor.pyz decrypt"
            return fail("decrypt", f"{found}; {advice}", ERROR if values else NOT_FOUND)
        plain = plain_text(plan, values[0])
    except ValueError as error:
        return fail("decrypt", str(error), ERROR)
    write(plain + b"\n" if sys.stdout.isatty() else plain)
    return OK


def plain_text(plan: RunSubcommand, occurrence: Occurrence) -> bytes:
    """Decrypt a value in a file. Raises ValueError, which names the line."""
    try:
        if is_encrypted(occurrence.value):
            return decrypted(plan, b"", occurrence.value)
        reason = "it is truncated"
    except DecryptionError as error:
        reason = error.detail
    if plan.should_decrypt:
        reason += "; a value must be on one line"
    raise ValueError(f"cannot decrypt the value in line {occurrence.line}: {reason}")


def check_recipients(line: CommandLine) -> Iterator[str]:
    """Yield a usage error if no recipients are named."""
    if not any(option.name in line.flags.options for option in RECIPIENT_OPTIONS):
        yield f"{line.subcommand}: name all recipients with --recipient or --recipients-file"


SUBCOMMANDS = {
    "encrypt": Subcommand(
        WithoutClient(encrypt), (0, 0),
        "Reads a secret from standard input, and prints one word to put into a file for import. "
        "As with put, a final newline is part of the secret. It needs no running cluster.",
        examples=("anchor.pyz encrypt --recipients-file team.txt < password",),
        page="secrets", options=RECIPIENT_OPTIONS, check=check_recipients,
        needs_recipients=lambda _: True,
    ),
    "decrypt": Subcommand(
        WithoutClient(decrypt), (0, 0),
        "Standard input must contain exactly one encrypted value. The text around it is ignored, "
        "so it can be a line of a file in any format. It needs no running cluster.",
        examples=("anchor.pyz decrypt --identity my.key < config/db/password",),
        page="secrets", options=(IDENTITY_OPTION,),
    ),
}  # fmt: skip
