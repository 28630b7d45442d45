r"""Parses TOML with ``tomllib``, and keeps the text of numbers and dates.

``tomllib`` passes only floats to its caller as text. So one pass over the tokens replaces each
number or date with a float that serves as its name. The same pass rewrites what TOML 1.1 adds
to the 1.0 that ``tomllib`` reads: inline tables with several lines or a trailing comma, times
without seconds, and the escapes ``\e`` and ``\xHH``.
"""

from __future__ import annotations

import re
import tomllib
from typing import TYPE_CHECKING, Any

from anchor.formats.patterns import repeated

if TYPE_CHECKING:
    from collections.abc import Callable

_MULTILINE_TEXT = repeated(r'[^"\\]+|\\[\s\S]|"(?!"")')
_TEXT = repeated(r'[^"\\\n]+|\\.')
# A string may lack its end, so that no text is scanned twice.
_TOKEN = re.compile(
    f'"""{_MULTILINE_TEXT}"{{0,5}}|"{_TEXT}"?'
    r"""|'''(?:[^']+|'(?!''))*'{0,5}|'[^'\n]*'?"""
    r"|#.*|(?:\d{4}-\d\d-\d\d (?=\d\d:))?[\w.:+-]+|[ \t]+|[\s\S]"
)
_ESCAPE = re.compile(r"\\(?:(e|x[0-9A-Fa-f]{2})|.)")
_TABLE_END = re.compile(r"\s*+(?:#.*+\s*+)*\}")
_POSITION = re.compile(r" \(at (?:line (\d+), column (\d+)|end of document)\)$")


class TomlError(ValueError):
    """A syntax error. ``offset`` counts the characters before it, with CRLF as one."""

    def __init__(self, reason: str, place: str, offset: int) -> None:
        super().__init__(f"{reason} (at {place})")
        self.reason, self.offset = reason, offset


def parse_toml(  # noqa: C901 - one branch for each kind of token
    text: str, scalar: Callable[[str], object], max_depth: int
) -> dict[str, Any]:
    """Parse, with ``scalar(text)`` for all but strings. Raises ValueError or RecursionError."""
    scalars: dict[str, object] = {}
    output: list[str] = []
    brackets = [""]  # and those of the open arrays and inline tables
    previous, newlines, dots = "", 0, 0
    text = text.replace("\r\n", "\n")
    for match in _TOKEN.finditer(text):
        part, first = match[0], match[0][0]
        is_value = previous == "=" or brackets[-1] == "["
        if first in "#\n" and brackets[-1] == "{" and not is_value:
            newlines += first == "\n"
            part = " "
        elif first == "\n":  # The lines that were joined still count in error messages.
            part, newlines, dots = "\n" * (newlines + 1), 0, 0
        elif first == '"':
            part = _ESCAPE.sub(_as_unicode_escape, part)
        elif first in "[{" and is_value:
            brackets.append(first)
        elif brackets[-1] + first in {"[]", "{}"}:
            brackets.pop()
        elif first == "," and brackets[-1] == "{" and _TABLE_END.match(match.string, match.end()):
            part = "," if previous in "{," else ""
        elif is_value and _is_scalar(part):
            part = f"{len(scalars)}.0"
            scalars[part] = scalar(match[0])
        elif first not in "#'":
            dots = 0 if first in "=," else dots + part.count(".")
        if dots > max_depth:  # tomllib takes quadratic time in the parts of one name.
            raise RecursionError
        output.append(part)
        previous = previous if first in " \t#\n" else first
    try:
        return tomllib.loads("".join(output), parse_float=scalars.get)
    except tomllib.TOMLDecodeError as error:
        raise _locate(str(error), text, output) from None


def _locate(message: str, text: str, output: list[str]) -> TomlError:
    """Find in ``text`` the error that ``tomllib`` reported for its rewritten tokens."""
    reason, line, column, _ = _POSITION.split(message)
    if line is None:
        last = text.rstrip().count("\n") + 1
        return TomlError(reason, f"the end of line {last}", len(text.rstrip()))
    lines_before = "".join(output).split("\n")[: int(line) - 1]
    remaining = sum(len(each) + 1 for each in lines_before) + int(column) - 1
    offset = 0
    for token, part in zip(_TOKEN.finditer(text), output, strict=True):
        offset = min(token.start() + remaining, token.end() - 1)
        remaining -= len(part)
        if remaining < 0:
            break
    return TomlError(reason, f"line {line}", offset)


def _as_unicode_escape(match: re.Match[str]) -> str:
    return "\\u001b" if match[1] == "e" else f"\\u00{match[1][1:]}" if match[1] else match[0]


def _is_scalar(text: str) -> bool:
    """Return whether a token is a number, a date, a time or a Boolean."""
    if not (text[0].isalnum() or text[0] in "+-"):
        return False
    try:
        tomllib.loads("v=" + re.sub(r"^([^:]*:\d\d)(?![:.])", r"\1:00", text))
    except tomllib.TOMLDecodeError:
        return False
    return True
