"""Reads and writes a ``.env`` file.

There is no standard for these files. A value is rejected if shells and the dotenv libraries would
give it different meanings, unless ``--format`` says whether to expand it or to keep its text.

A value is written so that sh, systemd, python-dotenv, npm's dotenv and Node all read it exactly,
if any quoting achieves that. No escape has the same meaning for all five, so such a value stands
unchanged between its quotes. For any other value, ``write_env`` quotes for sh and systemd, and
``write_dotenv`` fails.
"""

from __future__ import annotations

import codecs
import io
import os
import re
from typing import TYPE_CHECKING

from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.text import printable
from anchor.formats.keys import Keys, RenderError
from anchor.formats.patterns import repeated
from anchor.formats.text import (
    SECTION,
    ImportFormatError,
    decode_line,
    sections_error,
    split_blocks,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ASSIGNMENT = re.compile(r"(?:export[ \t]+)?(?P<name>[\w/][\w./-]*)[ \t]*=")
IGNORED_LINE = re.compile(r"\s*+(#|;+[^;]*$|$)")
"""An empty line or a comment. With more semicolons, it is a row whose first cell is empty."""

_QUOTED = {
    "'": re.compile(r"([^']*+)'"),
    '"': re.compile("(" + repeated(r'[^"\\]+|\\.') + ')"', re.DOTALL),
}
_BLANKS = " \t\r\n\f\v"
_COMMENT = re.compile(r"[ \t]#")
_COMMENT_AFTER_ANY_SPACE = re.compile(r"\s#")
_EXPANDABLE = re.compile(r"[$`\\]")
_OTHER_KINDS = {
    suffix: f"{name} file, which is read as NAME=value lines"
    for suffix, name in {".toml": "TOML", ".ini": "INI"}.items()
}
_KEEP_TEXT = "pass --format env-literal to keep the text"
_EXPANSION = re.compile(
    r"\\(?P<escaped>.)|\$(?P<bare>[A-Za-z_]\w*+)|`|\$[($]"
    r'|\$\{(?:(?P<name>[\w.]++)(?:(?P<operator>:?[-?])(?P<default>[^${}\\"`]*+))?\})?'
)
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"} | {each: each for each in '"\\`'}
_MAX_EXPANDED_CHARACTERS = 64 << 20

_EXPANDED_IN_ANY_QUOTES = re.compile(rb"\$\{?\w|\\\$")  # by Next.js and Vite
_MISREAD_IN_SINGLE_QUOTES = re.compile(r"\\(\\|\Z)")  # by python-dotenv
_MISREAD_IN_DOUBLE_QUOTES = re.compile(
    r"""["`] | \\([\\'$\nabfnrtv]|\Z) | \$[\w{(\[@*#?$!-]""", re.ASCII | re.VERBOSE
)
_NONCHARACTERS = frozenset(  # With one of these, systemd rejects the whole file.
    chr(code)
    for codes in (range(0xFDD0, 0xFDF0), *(range(n, 0x110000, 0x10000) for n in (0xFFFE, 0xFFFF)))
    for code in codes
)

ENV_FORMATS = ("env", "env-expand", "env-literal")


def read_env(
    chunks: Iterable[bytes], file_name: str, dialect: str
) -> Iterator[tuple[str, str] | None]:
    """Yield the name and value that start on each line of the file, or None.

    ``dialect`` is one of ENV_FORMATS. Raises ImportFormatError.
    """
    # In these formats, a # after a value is part of the value for most parsers.
    suffix = "." + file_name.rpartition(".")[2].lower()
    has_comments = suffix not in {".ini", ".cfg"}
    kind = _OTHER_KINDS.get(suffix, ".env file")
    expander = _Expander()
    lines = enumerate((line for block in split_blocks(chunks) for line in io.BytesIO(block)), 1)
    for number, marked in lines:
        line = marked.removeprefix(codecs.BOM_UTF8)  # of a concatenated file; a value keeps its own
        if IGNORED_LINE.match(line.decode(errors="replace")):
            yield None
            continue
        text = decode_line(line, number).lstrip(_BLANKS)
        if SECTION.match(text):
            raise sections_error(text, number)
        match = ASSIGNMENT.match(text)
        try:
            if match is None:
                raise ValueError("expected NAME=value or a # comment")  # noqa: TRY301 - gets the same prefix
            quote, written = _value(text[match.end() :], lines, dialect, has_comments=has_comments)
            if dialect == "env-expand":
                value = expander.assign(match["name"], quote, written)
            else:
                value = _unexpanded(quote, written, is_literal=dialect == "env-literal")
        except ValueError as error:
            name = f" ({printable(match['name'], 60)})" if match else ""
            hint = "" if match else "; if it has another format, pass --format"
            raise ImportFormatError(f"line {number} of this {kind}{name}: {error}{hint}") from None
        yield match["name"], value
        yield from [None] * written.count("\n")


def _value(
    text: str, lines: Iterator[tuple[int, bytes]], dialect: str, *, has_comments: bool
) -> tuple[str, str]:
    """Return the quote and text after ``=``, which may continue in ``lines``. Raises ValueError."""
    if "\r" in text.rstrip("\r\n"):
        raise ValueError("the file mixes line endings; save it with Unix or Windows line endings")
    stripped = text.lstrip(" \t")
    if stripped[0] in _QUOTED:
        return stripped[0], _quoted_value(stripped[0], stripped[1:], lines)
    value, *comment = _COMMENT.split(text, maxsplit=1)
    value = value.strip(_BLANKS)
    if dialect != "env":
        return "", value
    is_empty_with_comment = bool(comment) and comment[0][0] in _BLANKS
    if (stripped[0] == "#" and not is_empty_with_comment) or (comment and not has_comments):
        raise ValueError(f"# may start a comment or belong to the value; quote it, or {_KEEP_TEXT}")
    if _COMMENT_AFTER_ANY_SPACE.search(value):
        raise ValueError("the space before # is not a plain space; replace it, or quote the value")
    if "'" in value or '"' in value:
        raise ValueError(
            "some programs remove the quotes inside this value; enclose the whole value in the "
            f"other kind of quotes, or {_KEEP_TEXT}"
        )
    return "", value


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
    return "\n".join((*parts, match[1]))


def _unexpanded(quote: str, text: str, *, is_literal: bool) -> str:
    if quote == "'":
        return text
    match = _EXPANDABLE.search(re.sub(r'\\["\\]', "", text) if quote else text)
    if match and not is_literal:
        raise ValueError(
            f"some programs expand {match[0]} and others do not; pass --format env-expand to "
            f"expand escapes and earlier names of the file, or {_KEEP_TEXT}"
        )
    return re.sub(r'\\(["\\])', r"\1", text) if quote else text


class _Expander:
    """Expands earlier names of the file. It never reads the environment or runs a command."""

    def __init__(self) -> None:
        self._values: dict[str, str] = {}
        self._size = 0

    def assign(self, name: str, quote: str, text: str) -> str:
        """Return the expanded value, and remember it. Raises ValueError."""
        if quote != "'":
            text = _EXPANSION.sub(lambda match: self._replacement(match, quote), text)
        self._values[name] = text
        return text

    def _replacement(self, match: re.Match[str], quote: str) -> str:
        if escaped := match["escaped"]:
            return "$" if escaped == "$" else _ESCAPES.get(escaped, match[0]) if quote else match[0]
        if not (name := match["name"] or match["bare"]):
            raise ValueError(f"only a shell can expand what follows {match[0]}; {_KEEP_TEXT}")
        value, operator = self._values.get(name), match["operator"] or ""
        if value is None or (not value and operator.startswith(":")):
            if not operator.endswith("-"):
                raise ValueError(  # The name may be the rest of a password.
                    f"no earlier line sets the name after the $ at character {match.start() + 1} "
                    f"of the value; set it, put the value in single quotes, or {_KEEP_TEXT}"
                )
            value = match["default"]
        self._size += len(value)
        if self._size > _MAX_EXPANDED_CHARACTERS:
            raise ValueError(f"the file expands to more than {_MAX_EXPANDED_CHARACTERS >> 20} MiB")
        return value


def write_env(keys: Keys, *, keep_case: bool = False) -> list[str]:
    """Return the lines of a file for a shell or systemd. Raises RenderError."""
    variables = variables_of(keys, keep_case=keep_case).items()
    return [f"{variable}={_shell_word(keys.text_of(name))}" for variable, name in variables]


def write_dotenv(keys: Keys, *, keep_case: bool = False) -> list[str]:
    """Return the same lines as ``write_env``, if all readers agree on them. Raises RenderError."""
    for name in variables_of(keys, keep_case=keep_case).values():
        if obstacle := _obstacle(keys.text_of(name)):
            raise keys.error(
                name,
                f"has a value with {obstacle}, which some readers of .env files get wrong in any "
                "quoting; change the value, pass --format env if a shell or systemd reads the "
                "file, or use another format, such as json",
            )
    return write_env(keys, keep_case=keep_case)


def names_with_references(keys: Keys) -> list[bytes]:
    """Return the names whose values have a ``$`` that Next.js and Vite expand in a .env file."""
    return [name for name, value in keys.keys.items() if _EXPANDED_IN_ANY_QUOTES.search(value)]


def write_docker_env(keys: Keys, *, keep_case: bool = False) -> list[str]:
    """Return the lines for ``docker --env-file``, which has no quoting. Raises RenderError."""
    lines = []
    for variable, name in variables_of(keys, keep_case=keep_case).items():
        line = f"{variable}={keys.text_of(name)}"
        if "\n" in line or "\r" in line:
            reason = "has a line break, which docker-env cannot hold"
            raise keys.error(name, f"{reason}; remove it, or use --format dir")
        lines.append(line)
    return lines


def variables_of(keys: Keys, *, keep_case: bool = False) -> dict[str, bytes]:
    """Return the relative name that sets each variable. Raises RenderError.

    A later prefix overrides a variable of an earlier one, also if it spells the name differently.
    """
    variables: dict[str, bytes] = {}
    for prefix, names in keys.prefixes.items():
        own: dict[str, bytes] = {}
        for name in sorted(names):
            variable = re.sub(rb"\W", b"_", name if keep_case else name.upper()).decode()
            if (other := own.setdefault(variable, name)) != name:
                both = " and ".join(
                    f"'{printable(os.fsdecode(prefix + each), 300)}'" for each in (other, name)
                )
                raise RenderError(f"the keys {both} would both set {variable}; rename one")
        variables |= own
    for variable, name in variables.items():
        if not (variable.isidentifier() and name.isascii()):
            reason = "its relative name is empty, starts with a digit or is not ASCII"
            raise keys.error(name, f"cannot be a variable: {reason}; rename it")
        if b"\0" in keys.keys[name]:
            raise keys.error(name, "cannot be a variable: its value has a NUL byte; encode it")
    return dict(sorted(variables.items()))


def _obstacle(text: str) -> str | None:
    """Return why no quoting of a value suits all readers, without any part of the value."""
    if "\r" in text:
        return "a carriage return"
    if not _NONCHARACTERS.isdisjoint(text):
        return "a Unicode noncharacter"
    # python-dotenv expands ${NAME} and ${NAME:-DEFAULT} even in single quotes.
    references = text[: text.rfind("}") + 1].split("${")[1:]
    if any(re.match(r"[^}:]*(\}|:-)", each) for each in references):
        return "the form ${NAME} in it"
    if "'" in text and _MISREAD_IN_DOUBLE_QUOTES.search(text):
        return "both a single quote and a double quote, backtick, backslash or dollar sign"
    if _MISREAD_IN_SINGLE_QUOTES.search(text):
        return "a double or final backslash"
    return None


def _shell_word(text: str) -> str:
    """Quote a value for sh and systemd, and without an ``_obstacle`` for all readers."""
    if re.fullmatch(r"[\w@%+:,./-]*", text, re.ASCII):
        return text
    mark = '"' if "'" in text else "'"
    if mark == '"' and _MISREAD_IN_DOUBLE_QUOTES.search(text):
        text = re.sub(r'[$`"\\]', r"\\\g<0>", text)
    # Reopening the quotes keeps a reader from taking this pair for a line ending.
    return mark + text.replace("\r\n", f"\r{mark}{mark}\n") + mark
