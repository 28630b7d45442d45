"""Converts CSV and ``.env`` files to JSON lines.

Line numbers are preserved, so that a node's error refers to the right line of the file. An
ambiguous line is passed through unchanged, and the node rejects it.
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
"""An optional first line that some spreadsheet programs write."""

TABLE = re.compile(rb"(?:" + _SEPARATOR + rb")?" + _HEADING, re.IGNORECASE)
VARIABLE = re.compile(rb"(export\s+)?[A-Za-z_][\w.-]*[ \t]*=")

_TABLE_HEADING = re.compile(_HEADING, re.IGNORECASE)
_BEFORE_HEADING = re.compile(rb"\s*(" + _SEPARATOR + rb")?", re.IGNORECASE)
LINE_BYTES_MAX = 4 * MAX_VALUE_BYTES_LIMIT

_VARIABLE = re.compile(
    r"""(?:export\s+)?(?P<name>[A-Za-z_][\w.-]*)\s*=\s*+
    (?: '(?P<single>[^'\r]*)' (?:\s+\#.*)?
      | "(?P<double>[^"\\$`\r]*)" (?:\s+\#.*)?  # some parsers expand these characters
      | (?P<bare>[^'"\\$`\r]*)  # a lone CR is a classic Mac line ending
    )""",
    re.VERBOSE | re.ASCII,
)
_COMMENT = re.compile(r"(\A|\s)#")
"""Some parsers treat this as a comment, others as part of the value."""


def lines_of_variables(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield one JSON line for each line of a ``.env`` file."""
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
    """Yield one line per line of a CSV file; a multi-line row is padded with empty lines."""
    lines = _lines(pieces)
    for line in lines:
        heading = _TABLE_HEADING.match(line.lstrip())
        yield b"\n" if heading or _BEFORE_HEADING.fullmatch(line) else line
        if heading:
            yield from _rows(lines, heading[2].decode())


def _rows(lines: Iterator[bytes], separator: str) -> Iterator[bytes]:
    import csv  # noqa: PLC0415 - only needed for CSV

    taken: list[bytes] = []  # the raw lines of the current row

    def texts() -> Iterator[str]:
        for line in lines:
            taken.append(line)
            # Invalid UTF-8 becomes lone surrogates, which fail to encode later.
            yield line.decode("utf-8", "surrogateescape")

    csv.field_size_limit(MAX_VALUE_BYTES_LIMIT)
    rows = csv.reader(texts(), delimiter=separator, strict=True)
    while True:
        taken.clear()
        try:
            yield _line_of_row(next(rows)) + b"\n" * (len(taken) - 1)
        except StopIteration:
            return
        except (csv.Error, ValueError):  # not two columns, or not UTF-8
            yield b"".join(taken)


def _line_of_row(row: list[str]) -> bytes:
    """Convert a row, ignoring the empty cells that spreadsheets leave behind."""
    key, value, *others = row
    if any(others):
        raise ValueError("the row has more than two columns")
    return _line_of(key, value) if key or value else b"\n"


def _lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Split chunks into lines that end with a newline."""
    rest, count = b"", 0
    for piece in pieces:
        *whole, rest = (rest + piece).split(b"\n")
        yield from (line.removeprefix(codecs.BOM_UTF8) + b"\n" for line in whole)
        count += len(whole)
        if len(rest) > LINE_BYTES_MAX:
            raise Unreadable(f"line {count + 1}: the line exceeds the maximum value size")
    if rest:
        yield rest + b"\n"


def _line_of(key: str, value: str) -> bytes:
    line = json.dumps({"key": key, "value": value}, ensure_ascii=False)
    return line.encode() + b"\n"
