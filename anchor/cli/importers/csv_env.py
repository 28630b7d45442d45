"""Converts CSV and ``.env`` files to JSON lines.

Line numbers are preserved, so that a node's error refers to the right line of the file. An
ambiguous line is passed through unchanged, and the node rejects it.
"""

from __future__ import annotations

import codecs
import json
import re
from typing import TYPE_CHECKING

from anchor.cli.importers.json_exports import ImportFormatError
from anchor.settings import MAX_VALUE_BYTES_LIMIT

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_HEADER = rb'("?)key\1([,;\t])("?)value\3\2*\r?(\n|\Z)'
_SEPARATOR = rb"sep=.\r?\n"
"""An optional first line that some spreadsheet programs write."""

CSV_START = re.compile(rb"(?:" + _SEPARATOR + rb")?" + _HEADER, re.IGNORECASE)
ENV_START = re.compile(rb"(export\s+)?[A-Za-z_][\w.-]*[ \t]*=")

_CSV_HEADER = re.compile(_HEADER, re.IGNORECASE)
_BEFORE_HEADER = re.compile(rb"\s*(" + _SEPARATOR + rb")?", re.IGNORECASE)
MAX_LINE_BYTES = 4 * MAX_VALUE_BYTES_LIMIT

_ASSIGNMENT = re.compile(
    r"""(?:export\s+)?(?P<name>[A-Za-z_][\w.-]*)\s*=\s*+
    (?: '(?P<single>[^'\r]*)' (?:\s+\#.*)?
      | "(?P<double>[^"\\$`\r]*)" (?:\s+\#.*)?  # some parsers expand these characters
      | (?P<bare>[^'"\\$`\r]*)  # a lone CR is a classic Mac line ending
    )""",
    re.VERBOSE | re.ASCII,
)
_COMMENT = re.compile(r"(\A|\s)#")
"""Some parsers treat this as a comment, others as part of the value."""


def convert_env(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield one JSON line for each line of a ``.env`` file."""
    for line in _lines(chunks):
        text = line.strip()
        if not text or text.startswith(b"#"):
            yield b"\n"
            continue
        try:
            match = _ASSIGNMENT.fullmatch(text.decode())
        except UnicodeDecodeError:
            match = None
        if match is None or _COMMENT.search(match["bare"] or ""):
            yield line
        else:
            yield _json_line(
                match["name"], match["single"] or match["double"] or match["bare"] or ""
            )


def convert_csv(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield one line per line of a CSV file; a multi-line row is padded with empty lines."""
    lines = _lines(chunks)
    for line in lines:
        header = _CSV_HEADER.match(line.lstrip())
        yield b"\n" if header or _BEFORE_HEADER.fullmatch(line) else line
        if header:
            yield from _rows(lines, header[2].decode())


def _rows(lines: Iterator[bytes], separator: str) -> Iterator[bytes]:
    import csv  # noqa: PLC0415 - only needed for CSV

    consumed: list[bytes] = []  # the raw lines of the current row

    def texts() -> Iterator[str]:
        for line in lines:
            consumed.append(line)
            # Invalid UTF-8 becomes lone surrogates, which fail to encode later.
            yield line.decode("utf-8", "surrogateescape")

    csv.field_size_limit(MAX_VALUE_BYTES_LIMIT)
    rows = csv.reader(texts(), delimiter=separator, strict=True)
    while True:
        consumed.clear()
        try:
            yield _convert_row(next(rows)) + b"\n" * (len(consumed) - 1)
        except StopIteration:
            return
        except (csv.Error, ValueError):  # not two columns, or not UTF-8
            yield b"".join(consumed)


def _convert_row(row: list[str]) -> bytes:
    """Convert a row, ignoring the empty cells that spreadsheets leave behind."""
    key, value, *others = row
    if any(others):
        raise ValueError("the row has more than two columns")
    return _json_line(key, value) if key or value else b"\n"


def _lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Split chunks into lines that end with a newline."""
    rest, count = b"", 0
    for chunk in chunks:
        *complete, rest = (rest + chunk).split(b"\n")
        yield from (line.removeprefix(codecs.BOM_UTF8) + b"\n" for line in complete)
        count += len(complete)
        if len(rest) > MAX_LINE_BYTES:
            raise ImportFormatError(f"line {count + 1}: the line exceeds the maximum value size")
    if rest:
        yield rest + b"\n"


def _json_line(key: str, value: str) -> bytes:
    line = json.dumps({"key": key, "value": value}, ensure_ascii=False)
    return line.encode() + b"\n"
