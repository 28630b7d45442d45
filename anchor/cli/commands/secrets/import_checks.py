"""Decides which values ``import`` encrypts, and notices ciphertext that nothing would decrypt."""

from __future__ import annotations

import os
import re
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.remote.secret_lines import puts
from anchor.cli.remote.secrets import encrypted
from anchor.cli.terminal.errors import SecretError, print_error
from anchor.cli.terminal.output import ERROR
from anchor.cli.undo.coordination import is_record
from anchor.conventions.effects import Effect
from anchor.conventions.text import ENCRYPTION_MARKER, printable, unusable_secret_warning
from anchor.formats.ciphertext import TOOLS, other_tool
from anchor.formats.text import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand

_MARKERS = {b'"base64"', ENCRYPTION_MARKER, *(tool.marker for tool in TOOLS)}
_JSON_NAME = re.compile(rb'"([^"\\]{1,200})":')


def stored_value(plan: RunSubcommand, key: bytes, value: bytes) -> bytes:
    """Encrypt a value if its key matches ``--encrypt``, or there is none. Raises SecretError."""
    is_selected = any(_matches(key, each) for each in plan.options.get("encrypt", ("*",)))
    return encrypted(plan, key, value) if is_selected and not is_record(key, value) else value


def check_patterns(plan: RunSubcommand, chunks: Iterable[bytes]) -> None:
    """Raise an error if a password would stay in clear although a pattern was meant for it.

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
            cause = f"is a list, so its field {field} would be stored in clear"
            advice = "add an --encrypt that names this key, which encrypts the whole list"
            raise SecretError(key, f"{Effect.NONE.explain(cause, 'imported')}; {advice}", ERROR)


def _matches(key: bytes, pattern: str) -> bool:
    return fnmatchcase(os.fsdecode(key).lower(), pattern.lower())


def warn_of_foreign_file(head: bytes, name: str) -> None:
    """Warn if a file that starts like this has another tool's ciphertext."""
    if tool := other_tool(head):
        print_error(f"warning: {tool.name} has encrypted this file; {tool.advice(name)}")


def inspected(chunks: Iterable[bytes], plan: RunSubcommand) -> Iterator[bytes]:
    """Yield the chunks, and then warn of the first value of each kind that would stay ciphertext.

    The caller must validate a chunk before it takes the next. Raises SecretError if another
    tool's ciphertext would be encrypted again.
    """
    foreign = unusable = None
    for chunk in chunks:
        yield chunk
        if any(marker in chunk for marker in _MARKERS):  # Most chunks need not be parsed.
            for key, value in puts([chunk]):
                foreign = foreign or _describe_foreign(key, value, plan.operands[0])
                unusable = unusable or unusable_secret_warning(key, value)
    if foreign and plan.recipients:
        raise foreign
    for warning in filter(None, (foreign, unusable)):
        print_error(f"warning: {warning}")


def _describe_foreign(key: bytes, value: bytes, source: str) -> SecretError | None:
    if (tool := other_tool(value)) is None:
        return None
    file = str(Path(source, os.fsdecode(key))) if Path(source).is_dir() else source
    cause = f"is encrypted by {tool.name}, so programs would get ciphertext"
    return SecretError(key, f"{cause}; {tool.advice(file)}", ERROR)
