"""Decides which values ``import`` encrypts, and rejects ciphertext that nothing would decrypt."""

from __future__ import annotations

import os
import re
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.planned_writes.coordination import is_record
from anchor.cli.remote.secret_lines import puts
from anchor.cli.remote.secrets import encrypted, has_stray_newline, reject_ciphertext
from anchor.cli.terminal.errors import SecretError, print_error
from anchor.cli.terminal.output import ERROR
from anchor.conventions.effects import Effect
from anchor.conventions.text import ENCRYPTION_MARKER, describe_unusable_secret, printable
from anchor.formats.ciphertext import TOOLS, other_tool
from anchor.formats.text import ImportFormatError
from anchor.system.file_status import is_dir

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.importer.readers import ImportSource
    from anchor.cli.parse.actions import RunSubcommand

_MARKERS = {b'"base64"', ENCRYPTION_MARKER, *(tool.marker for tool in TOOLS)}
_JSON_NAME = re.compile(rb'"([^"\\]{1,200})":')


def stored_value(plan: RunSubcommand, key: bytes, value: bytes, *, is_file: bool) -> bytes:
    """Encrypt a value if its key matches ``--encrypt``, or there is none. Raises SecretError.

    ``is_file`` means that the value is a whole file, to which an editor may have added a newline.
    """
    is_selected = any(_matches(key, each) for each in plan.options.get("encrypt", ("*",)))
    if not is_selected or is_record(key, value):
        return value
    stored = encrypted(plan, key, value)
    if is_file and has_stray_newline(plan, value):
        cause = "is one line with a line ending, which would become part of the secret"
        advice = "remove that from the file, or pass --keep-newline"
        raise SecretError(key, f"{Effect.NONE.explain(cause, 'imported')}; {advice}", ERROR)
    return stored


def check_patterns(plan: RunSubcommand, chunks: Iterable[bytes]) -> None:
    """Raise an error if a password would stay unencrypted although a pattern was meant for it.

    That is an ImportFormatError for an unused pattern, and a SecretError for a field in a list.
    """
    patterns = unused = plan.options["encrypt"]
    for key, value in puts(chunks):
        unused = [each for each in unused if not _matches(key, each)]
        if value.startswith(b"[") and not any(_matches(key, each) for each in patterns):
            _check_list(key, value, patterns)
    if unused:
        reason = (
            f"--encrypt '{printable(unused[0], 100)}' matches no key of the input; a pattern "
            "must match a whole name as the input has it, as in '*password*'"
        )
        raise ImportFormatError(Effect.NONE.explain(reason, "imported"))


def _check_list(key: bytes, value: bytes, patterns: Iterable[str]) -> None:
    for name in _JSON_NAME.findall(value):
        if any(_matches(b"%b/%b" % (key, name), each) for each in patterns):
            field = printable(os.fsdecode(name))
            cause = f"is a list, so its field {field} would be stored unencrypted"
            advice = "add an --encrypt that names this key, which encrypts the whole list"
            raise SecretError(key, f"{Effect.NONE.explain(cause, 'imported')}; {advice}", ERROR)


def _matches(key: bytes, pattern: str) -> bool:
    return fnmatchcase(os.fsdecode(key).lower(), pattern.lower())


def warn_of_foreign_file(head: bytes, name: str) -> None:
    """Warn if a file that starts like this has another tool's ciphertext."""
    if tool := other_tool(head):
        print_error(f"warning: {tool.name} has encrypted this file; {tool.advice(name)}")


def inspected(plan: RunSubcommand, content: ImportSource) -> Iterator[bytes]:
    """Yield the chunks, and then raise SecretError if a value would stay ciphertext.

    An export only gets a warning, unless it is to be encrypted, because whatever a store holds must
    be restorable. The caller must validate a chunk before it takes the next.
    """
    found = None
    for chunk in content.chunks:
        yield chunk
        found = found or _find_ciphertext(chunk, plan.operands[0])
    if found is None:
        return
    key, problem = found
    if plan.recipients or not content.is_export:
        reject_ciphertext(plan, key, problem)
    else:
        print_error(f"warning: the value of {printable(os.fsdecode(key), 200)} {problem}")


def _find_ciphertext(chunk: bytes, source: str) -> tuple[bytes, str] | None:
    """Return the first key whose value anchor cannot decrypt, and the reason."""
    if not any(marker in chunk for marker in _MARKERS):  # Most chunks need not be parsed.
        return None
    for key, value in puts([chunk]):
        if tool := other_tool(value):
            file = str(Path(source, os.fsdecode(key))) if is_dir(Path(source)) else source
            cause = f"is encrypted by {tool.name}, so programs would get ciphertext"
            return key, f"{cause}; {tool.advice(file)}"
        if problem := describe_unusable_secret(value):
            return key, problem
    return None
