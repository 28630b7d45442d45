"""The ``encrypt`` and ``decrypt`` subcommands, which need no cluster."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import (
    IDENTITY_OPTION,
    KEEP_NEWLINE_SWITCH,
    OWN,
    RECIPIENT_OPTIONS,
    Option,
)
from anchor.cli.parse.subcommands import CommandLine, Subcommand, WithoutClient
from anchor.cli.remote.secrets import (
    decrypted,
    describe_mistaken_secret,
    encrypted,
)
from anchor.cli.terminal.errors import describe_file_error, fail, print_error
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, USAGE, write
from anchor.cli.terminal.streams import STDIO, SecretOutput, open_input
from anchor.client import DecryptionError
from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.files import check_size, decode, is_wide
from anchor.conventions.text import (
    ENCRYPTED_PREFIX,
    check_whole_word,
    counted,
    describe_unusable_secret,
    is_encrypted,
)
from anchor.formats.ciphertext import Occurrence, find_values, replace_values

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from anchor.cli.parse.actions import RunSubcommand

MAX_SECRETS_FILE_BYTES = 64 << 20

_FILE_OPTION = Option(
    "file", "FILE", value_types.path, OWN, "print this whole file, with its secrets decrypted"
)


def encrypt(plan: RunSubcommand) -> int:
    """Print standard input as an encrypted value."""
    if sys.stdin.isatty():
        return fail("encrypt", "pass the secret on standard input, as in: encrypt < FILE", USAGE)
    plain = sys.stdin.buffer.read(MAX_VALUE_BYTES_LIMIT + 1)
    if len(plain) > MAX_VALUE_BYTES_LIMIT:
        return fail("encrypt", "the value exceeds the maximum size of 3 MiB", ERROR)
    if is_encrypted(plain):
        return fail("encrypt", "the value is already encrypted; use reencrypt --file", ERROR)
    if describe_unusable_secret(plain):
        advice = "encrypt the whole text with the password in plaintext"
        return fail("encrypt", f"the input contains a ciphertext; {advice}", ERROR)
    if mistake := describe_mistaken_secret(plan, plain):
        return fail("encrypt", mistake, ERROR)
    write(encrypted(plan, b"", plain) + b"\n")
    return OK


def decrypt(plan: RunSubcommand) -> int:
    """Print the plain text of the one encrypted value in standard input, or all of ``--file``."""
    os.environ.update(plan.variables)
    if "file" in plan.options:
        return _decrypt_file(plan, plan.options["file"])
    try:
        values = [] if sys.stdin.isatty() else list(find_values(_read(STDIO)))
        if len(values) != 1:
            found = f"standard input has {counted(len(values), 'encrypted value')}"
            advice = "pass exactly one, as in: grep NAME FILE | anchor.pyz decrypt"
            return fail("decrypt", f"{found}; {advice}", ERROR if values else NOT_FOUND)
        plain = plain_text(plan, values[0])
    except OSError as error:
        return fail("decrypt", describe_file_error(error), ERROR)
    except ValueError as error:
        return fail("decrypt", str(error), ERROR)
    SecretOutput().protect()
    write(plain + b"\n" if sys.stdout.isatty() else plain)
    return OK


def _decrypt_file(plan: RunSubcommand, path: Path) -> int:
    """Print a file with its secrets decrypted. A value that cannot be decrypted is left as is.

    That is only a warning, because Git aborts a diff or a log if its ``textconv`` fails.
    """
    failures: list[ValueError] = []

    def convert(occurrence: Occurrence) -> bytes:
        try:
            return plain_text(plan, occurrence)
        except ValueError as error:
            failures.append(error)
            return occurrence.value

    try:
        content = _read(str(path))
    except OSError as error:
        return fail("decrypt", describe_file_error(error), ERROR)
    if is_wide(content) and ENCRYPTED_PREFIX not in content:  # Git cannot compare UTF-16.
        with suppress(OSError):
            content = decode(content).encode()
    SecretOutput().protect()
    try:
        content = replace_values(content, convert)
    except ValueError as error:
        if describe_unusable_secret(content):
            print_error(f"warning: {path}: its values stay encrypted; {error}")
    write(content)
    if failures:
        count = counted(len(failures), "value stays", "values stay")
        print_error(f"warning: {path}: {count} encrypted; {failures[0]}")
    return OK


def _read(name: str) -> bytes:
    with open_input(name) as file:
        content = file.read(MAX_SECRETS_FILE_BYTES + 1)
    check_size(len(content), MAX_SECRETS_FILE_BYTES, "standard input" if name == STDIO else name)
    return content


def plain_text(plan: RunSubcommand, occurrence: Occurrence) -> bytes:
    """Decrypt a value in a file. Raises ValueError, which names the line."""
    try:
        check_whole_word(occurrence.value)
        return decrypted(plan, b"", occurrence.value)
    except DecryptionError as error:
        reason = error.detail
    except ValueError as error:
        reason = f"{error}; a value must be on one line"
    raise ValueError(f"cannot decrypt the value in line {occurrence.line}: {reason}")


def check_recipients(line: CommandLine) -> Iterator[str]:
    """Yield a usage error if no recipients are named."""
    if not any(option.name in line.flags.options for option in RECIPIENT_OPTIONS):
        yield f"{line.subcommand}: name all recipients with --recipient or --recipients-file"


SUBCOMMANDS = {
    "encrypt": Subcommand(
        WithoutClient(encrypt), (0, 0),
        "Reads a secret from standard input, and prints its ciphertext on one line, to put into a "
        "file for import. Empty input is an error, and so is a single line with a line ending, as "
        "echo writes it. It needs no running cluster.",
        examples=('printf %s "$password" | anchor.pyz encrypt --recipients-file team.txt',),
        page="secrets", options=RECIPIENT_OPTIONS, switches=(KEEP_NEWLINE_SWITCH,),
        check=check_recipients, needs_recipients=lambda _: True,
    ),
    "decrypt": Subcommand(
        WithoutClient(decrypt), (0, 0),
        "Standard input must contain exactly one encrypted value. The text around it is ignored, "
        "so it can be a line of a file in any format. --file is only for reading: "
        "it adds no quotes, and a value that it cannot decrypt stays as it is, with a warning and "
        "exit code 0. Neither form needs a running cluster.",
        examples=(
            "anchor.pyz decrypt --identity my.key < config/db/password",
            "anchor.pyz decrypt --file shop.env --identity my.key",
        ),
        page="secrets", options=(_FILE_OPTION, IDENTITY_OPTION),
    ),
}  # fmt: skip
