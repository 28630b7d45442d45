"""Tables and variables as lines of JSON.

A line stays the line that it was, so that a node's complaint names the one in the file. What cannot
be read in one way only passes as it is, for the node to refuse.
"""

from __future__ import annotations

import codecs
import json
import re
from typing import TYPE_CHECKING

from anchor.cli.importers.json_exports import Unreadable
from anchor.settings import MAX_VALUE_BYTES_LIMIT

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_HEADING = rb'("?)key\1([,;\t])("?)value\3\2*\r?(\n|\Z)'
_SEPARATOR = rb"sep=.\r?\n"
"""Which spreadsheets understand, and some write."""

TABLE = re.compile(rb"(?:" + _SEPARATOR + rb")?" + _HEADING, re.IGNORECASE)
VARIABLE = re.compile(rb"(export\s+)?[A-Za-z_][\w.-]*[ \t]*=")

_TABLE_HEADING = re.compile(_HEADING, re.IGNORECASE)
_BEFORE_HEADING = re.compile(rb"\s*(" + _SEPARATOR + rb")?", re.IGNORECASE)
LINE_BYTES_MAX = 4 * MAX_VALUE_BYTES_LIMIT

_VARIABLE = re.compile(
    r"""(?:export\s+)?(?P<name>[A-Za-z_][\w.-]*)\s*=\s*+
    (?: '(?P<single>[^'\r]*)' (?:\s+\#.*)?
      | "(?P<double>[^"\\$`\r]*)" (?:\s+\#.*)?  # some replace what begins with these
      | (?P<bare>[^'"\\$`\r]*)  # a line end within is that of old Macs
    )""",
    re.VERBOSE | re.ASCII,
)
_COMMENT = re.compile(r"(\A|\s)#")
"""Or a part of the value: it depends on who reads it."""


def lines_of_variables(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Give a line for each line of a file of variables."""
    for line in _lines(pieces):
        text = line.strip()
        if not text or text.startswith(b"#"):
            yield b"\n"
            continue
        try:
            found = _VARIABLE.fullmatch(text.decode())
        except UnicodeDecodeError:
            found = None
        if found is None or _COMMENT.search(found["bare"] or ""):
            yield line
        else:
            yield _line_of(found["name"], found["single"] or found["double"] or found["bare"] or "")


def lines_of_table(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Give as many lines as a table has; a row is the first of its own, the others are empty."""
    lines = _lines(pieces)
    for line in lines:
        heading = _TABLE_HEADING.match(line.lstrip())
        yield b"\n" if heading or _BEFORE_HEADING.fullmatch(line) else line
        if heading:
            yield from _rows(lines, heading[2].decode())


def _rows(lines: Iterator[bytes], separator: str) -> Iterator[bytes]:
    import csv  # noqa: PLC0415 - only a table needs it

    taken: list[bytes] = []  # by the next row

    def texts() -> Iterator[str]:
        for line in lines:
            taken.append(line)
            # What is no UTF-8 becomes half characters, which cannot be written.
            yield line.decode("utf-8", "surrogateescape")

    csv.field_size_limit(MAX_VALUE_BYTES_LIMIT)
    rows = csv.reader(texts(), delimiter=separator, strict=True)
    while True:
        taken.clear()
        try:
            yield _line_of_row(next(rows)) + b"\n" * (len(taken) - 1)
        except StopIteration:
            return
        except (csv.Error, ValueError):  # it is no row of two columns, or no text
            yield b"".join(taken)


def _line_of_row(row: list[str]) -> bytes:
    """Pass over cells that are empty: those that were used once stay in a table."""
    key, value, *others = row
    if any(others):
        raise ValueError("it has more than two columns")
    return _line_of(key, value) if key or value else b"\n"


def _lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Give one line after the other, each with its end."""
    rest, count = b"", 0
    for piece in pieces:
        *whole, rest = (rest + piece).split(b"\n")
        yield from (line.removeprefix(codecs.BOM_UTF8) + b"\n" for line in whole)
        count += len(whole)
        if len(rest) > LINE_BYTES_MAX:
            raise Unreadable(f"line {count + 1}: it is longer than any value")
    if rest:
        yield rest + b"\n"


def _line_of(key: str, value: str) -> bytes:
    line = json.dumps({"key": key, "value": value}, ensure_ascii=False)
    return line.encode() + b"\n"
