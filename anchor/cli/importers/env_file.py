"""Converts a ``.env`` file to JSON lines, one for each line, so that line numbers are preserved.

There is no standard for these files. A value is rejected if shells and the dotenv libraries would
give it different meanings.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli.importers.text import (
    SECTION,
    ImportFormatError,
    decode_line,
    json_line,
    sections_error,
    split_lines,
)
from anchor.settings import MAX_VALUE_BYTES_LIMIT
from anchor.system.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ASSIGNMENT = re.compile(r"(?:export[ \t]+)?(?P<name>[\w/][\w./-]*)[ \t]*=")
IGNORED_LINE = re.compile(r"\s*+(#|;+[^;]*$|$)")
"""An empty line or a comment. With more semicolons, it is a row whose first cell is empty."""

_QUOTED = {
    "'": re.compile(r"([^']*+)'"),
    '"': re.compile(r'((?>(?:[^"\\]++|\\.)*))"', re.DOTALL),
}
_BLANKS = " \t\r\n\f\v"
_COMMENT = re.compile(r"[ \t]#")
_OTHER_KINDS = {
    suffix: f"{name} file, which is read as NAME=value lines"
    for suffix, name in {".toml": "TOML", ".ini": "INI"}.items()
}
_USE_SINGLE_QUOTES = "put the value in single quotes to import it as it is written"


def convert_env(chunks: Iterable[bytes], file_name: str) -> Iterator[bytes]:
    """Yield one JSON line for each line of the file. Raises ImportFormatError."""
    # In these formats, a # after a value is part of the value for most parsers.
    suffix = "." + file_name.rpartition(".")[2].lower()
    has_comments = suffix not in {".ini", ".cfg"}
    kind = _OTHER_KINDS.get(suffix, ".env file")
    lines = enumerate(split_lines(chunks), 1)
    for number, line in lines:
        if IGNORED_LINE.match(line.decode(errors="replace")):
            yield b"\n"
            continue
        text = decode_line(line, number).lstrip(_BLANKS)
        if SECTION.match(text):
            raise sections_error(text, number)
        match = ASSIGNMENT.match(text)
        try:
            if match is None:
                shown = printable(text.strip(), 60)
                raise ValueError(f"expected NAME=value or a # comment, but found {shown}")  # noqa: TRY301 - gets the same prefix
            value = _value(text[match.end() :], lines, has_comments=has_comments)
        except ValueError as error:
            name = f" ({printable(match['name'], 60)})" if match else ""
            hint = "; if it has another format, pass --format"
            raise ImportFormatError(f"line {number} of this {kind}{name}: {error}{hint}") from None
        yield json_line({"key": match["name"], "value": value}) + b"\n" * value.count("\n")


def _value(text: str, lines: Iterator[tuple[int, bytes]], *, has_comments: bool) -> str:
    """Parse the text after ``=``, which may continue in ``lines``. Raises ValueError."""
    if "\r" in text.rstrip("\r\n"):
        raise ValueError("the file mixes line endings; save it with Unix or Windows line endings")
    stripped = text.lstrip(" \t")
    if stripped[0] in _QUOTED:
        return _quoted_value(stripped[0], stripped[1:], lines)
    value, *comment = _COMMENT.split(text, maxsplit=1)
    value = value.strip(_BLANKS)
    is_empty_with_comment = bool(comment) and comment[0][0] in _BLANKS
    if (stripped[0] == "#" and not is_empty_with_comment) or (comment and not has_comments):
        raise ValueError(f"# may start a comment or belong to the value; {_USE_SINGLE_QUOTES}")
    if re.search(r"\s#", value):
        raise ValueError("the space before # is not a plain space; replace it, or quote the value")
    _reject_expansions(value)
    if "'" in value or '"' in value:
        raise ValueError(
            "some programs remove the quotes inside this value; enclose the whole value in the "
            "other kind of quotes"
        )
    return value


def _quoted_value(quote: str, text: str, lines: Iterator[tuple[int, bytes]]) -> str:
    parts: list[str] = []
    size = 0
    while (match := _QUOTED[quote].match(text)) is None:
        parts.append(text.removesuffix("\n").removesuffix("\r"))
        size += len(text)
        number, line = next(lines, (0, b""))
        if not line or size > 2 * MAX_VALUE_BYTES_LIMIT:
            raise ValueError(f"the closing {quote} is missing")
        text = decode_line(line, number)
    rest = text[match.end() :]
    if rest.strip(_BLANKS) and not re.match(r"[ \t]+#", rest):
        raise ValueError(f"text follows the closing {quote}; quote the whole value")
    value = "\n".join((*parts, match[1]))
    if quote == "'":
        return value
    _reject_expansions(re.sub(r'\\["\\]', "", value))
    return re.sub(r'\\(["\\])', r"\1", value)


def _reject_expansions(value: str) -> None:
    if match := re.search(r"[$`\\]", value):
        raise ValueError(f"some programs expand {match[0]} and others do not; {_USE_SINGLE_QUOTES}")
