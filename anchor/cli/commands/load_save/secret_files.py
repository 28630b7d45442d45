"""``encrypt``, ``decrypt`` and ``reencrypt --file``, which need no cluster."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.cli.options.options import IDENTITY_OPTION, RECIPIENT_OPTIONS
from anchor.cli.parse.subcommands import CommandLine, Subcommand, WithoutClient
from anchor.cli.remote.secret_lines import puts
from anchor.cli.remote.secrets import decrypted, encrypted
from anchor.cli.terminal.errors import SecretError, describe_file_error, fail, print_error
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, USAGE, write
from anchor.client import DecryptionError
from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.effects import Effect
from anchor.conventions.text import counted, is_encrypted, printable
from anchor.formats.ciphertext import Occurrence, find_values, replace_values
from anchor.formats.directory import convert_directory
from anchor.formats.text import Findings, ImportFormatError
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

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
        plain = _plain_text(plan, values[0])
    except ValueError as error:
        return fail("decrypt", str(error), ERROR)
    write(plain + b"\n" if sys.stdout.isatty() else plain)
    return OK


def reencrypt_files(plan: RunSubcommand) -> int:
    """Encrypt the values in ``--file`` for new recipients. Write only if all of them decrypt."""
    subject, contents, count = "reencrypt --file", {}, 0

    def convert(occurrence: Occurrence) -> bytes:
        return encrypted(plan, b"", _plain_text(plan, occurrence))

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


def _plain_text(plan: RunSubcommand, occurrence: Occurrence) -> bytes:
    """Raises ValueError, which names the line."""
    try:
        if is_encrypted(occurrence.value):
            return decrypted(plan, b"", occurrence.value)
        reason = "it is truncated"
    except DecryptionError as error:
        reason = error.detail
    if plan.should_decrypt:
        reason += "; a value must be on one line"
    raise ValueError(f"cannot decrypt the value in line {occurrence.line}: {reason}")


def _read_files(root: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield a file, or those that ``import`` reads in a directory, each once."""
    if not root.is_dir():
        if not stat.S_ISREG(root.stat().st_mode):
            raise ImportFormatError(f"{root} is not a regular file, so it cannot be replaced")
        yield root, root.read_bytes()
        return
    findings, seen = Findings(), set()
    for name, content in puts(convert_directory(root, findings)):
        path = root / os.fsdecode(name)
        if path.resolve() not in seen:
            seen.add(path.resolve())
            yield path, content
    for warning in findings.warnings:
        print_error(f"warning: {warning}")


def _replace_file(path: Path, content: bytes) -> None:
    """Replace a file atomically. It keeps its mode, and its owner if the user may set that."""
    status = path.stat()
    with atomic_write(path) as file:
        with suppress(PermissionError):
            os.fchown(file.fileno(), status.st_uid, status.st_gid)
        os.fchmod(file.fileno(), stat.S_IMODE(status.st_mode))
        file.write(content)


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
