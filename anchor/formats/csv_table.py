"""Converts CSV to JSON lines, one for each line, so that line numbers are preserved.

The header names the columns and shows the dialect: the separator, and whether cells are padded.
Spaces in a cell are data (RFC 4180 §2.4) unless the header has them in the same place.
"""

from __future__ import annotations

import csv
import re
from base64 import b64encode
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.text import printable
from anchor.formats.text import ImportFormatError, decode_line, json_line, split_lines

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from anchor.formats.text import Findings

SEPARATORS = ",;\t|"
_REQUIRED = ("key", "value")
_OPTIONAL = ("key_encoding", "encoding", "ttl", "session")
_SEPARATOR_LINE = re.compile(r"sep=.", re.IGNORECASE)  # written for spreadsheet programs


class Header(NamedTuple):
    """The header of a table: its line number, its separator and its cells, with their padding."""

    number: int
    separator: str
    cells: Sequence[str]

    @property
    def names(self) -> list[str]:
        """The normalized column names. Without a column ``key``, ``name`` counts as that."""
        names = [cell.strip().strip('"').strip().lower() for cell in self.cells]
        return names if "key" in names else ["key" if each == "name" else each for each in names]


def find_header(lines: Iterable[str]) -> Header | None:
    """Return the first line that names the columns ``key`` and ``value``."""
    for number, line in enumerate(lines, 1):
        for separator in SEPARATORS:
            header = Header(number, separator, line.rstrip("\r").split(separator))
            if set(_REQUIRED) <= set(header.names):
                return header
    return None


def convert_csv(chunks: Iterable[bytes], header: Header, findings: Findings) -> Iterator[bytes]:
    """Yield one line for each line of the file. Raises ImportFormatError."""
    lines = (decode_line(line, number) for number, line in enumerate(split_lines(chunks), 1))
    for number, line in enumerate(islice(lines, header.number), 1):
        if number < header.number:
            _skip_title(line.strip(), number, header, findings)
        yield b"\n"
    csv.field_size_limit(MAX_VALUE_BYTES_LIMIT * 2)  # a value may be in base64
    number = header.number
    try:
        layout = _Layout(header, findings)
        rows = csv.reader(
            _without_trailing_spaces(lines) if header.cells[-1].endswith(" ") else lines,
            delimiter=header.separator,
            skipinitialspace=any(cell.strip() and cell[0] == " " for cell in header.cells[1:]),
            strict=True,
        )
        number += 1
        for row in rows:
            last = header.number + rows.line_num
            yield layout.convert(row, number) + b"\n" * (last - number)
            number = last + 1
    except csv.Error as error:
        reason = _describe(error)
    except ValueError as error:
        reason = str(error)
    else:
        return
    raise ImportFormatError(f"line {number} of this CSV file: {reason}")


def _without_trailing_spaces(lines: Iterable[str]) -> Iterator[str]:
    """Remove spaces after a quote that ends a row, which the csv module rejects."""
    is_inside_quotes = False
    for line in lines:
        is_inside_quotes ^= line.count('"') % 2 == 1
        stripped = line.rstrip(" \r\n")
        yield stripped + "\n" if stripped.endswith('"') and not is_inside_quotes else line


def _skip_title(line: str, number: int, header: Header, findings: Findings) -> None:
    cells = [cell for cell in line.split(header.separator) if cell.strip(' "')]
    if not cells or line.startswith("#") or _SEPARATOR_LINE.fullmatch(line):
        return
    if len(cells) > 1:
        raise ImportFormatError(
            f"line {number} of this CSV file is a row above the header, which is on line "
            f"{header.number}; remove the row or move it below the header"
        )
    findings.warn(f"line {number} was skipped as a title")


def _describe(error: csv.Error) -> str:
    if "field limit" in str(error):
        return "a cell exceeds the maximum value size, or its closing quote is missing"
    if "new-line" in str(error):
        return "the file mixes line endings; save it with Unix or Windows line endings"
    return 'a quoted cell does not end at a separator; close it, and write a " inside it as ""'


class _Layout:
    """The meaning of each column. Raises ValueError for a header or a row that is ambiguous."""

    def __init__(self, header: Header, findings: Findings) -> None:
        self._separator = header.separator
        self._rows: dict[bytes, tuple[int, int]] = {}  # each key's line, and a hash of its cells
        names = header.names
        self._columns = {name: names.index(name) for name in _REQUIRED + _OPTIONAL if name in names}
        if repeated := [name for name in self._columns if names.count(name) > 1]:
            raise ValueError(f"two columns are named {repeated[0]}; remove or rename one")
        if "delete" in names:
            raise ValueError('the column delete is not supported; use JSON lines, {"delete": KEY}')
        if any(re.search(r"[^\S ]", header.cells[column]) for column in self._columns.values()):
            raise ValueError(
                "the header is padded with tabs or special spaces; remove the padding from all "
                "lines, or use plain spaces"
            )
        # Spreadsheets leave empty cells at the end of each line.
        self._width = max(column for column, name in enumerate(names) if name) + 1
        self._padded = {column for column, cell in enumerate(header.cells) if cell.endswith(" ")}
        # The csv module removes the spaces after a separator, but not these.
        self._indented = {
            column
            for column, cell in enumerate(header.cells)
            if cell.startswith('" ') or (column == 0 and cell.startswith(" "))
        }
        self._min_cells = max(self._columns[name] for name in _REQUIRED) + 1
        for column, name in enumerate(names[: self._width]):
            if name not in self._columns:
                shown = header.cells[column].strip(' "') or str(column + 1)
                findings.warn(f"the column {printable(shown, 60)} was not imported")

    def convert(self, row: list[str], number: int) -> bytes:
        """Return a row's JSON line, or an empty line if the row is empty, repeated or a comment."""
        if len(row) == 1 and row[0].lstrip()[:1] in {"", "#"}:
            return b"\n"
        if not any(row):
            return b"\n"
        if len(row) < self._min_cells:
            raise ValueError(
                f"the row has only {len(row)} of the header's {self._width} columns; separate "
                f"its key and value with {self._separator!r}"
            )
        if any(cell.strip() for cell in row[self._width :]):
            raise ValueError(
                f"the row has more cells than the header's {self._width} columns; put a value "
                f"that contains {self._separator!r} in double quotes, or name the extra column"
            )
        fields = {name: self._cell(row, column) for name, column in self._columns.items()}
        if self._is_repeated(fields, number):
            return b"\n"
        return json_line({name: text for name, text in fields.items() if text or name in _REQUIRED})

    def _is_repeated(self, fields: dict[str, str], number: int) -> bool:
        key = fields["key"].encode()
        in_base64 = key if fields.get("key_encoding") == "base64" else b64encode(key)
        content = hash(tuple(text for name, text in fields.items() if not name.startswith("key")))
        first, first_content = self._rows.setdefault(in_base64, (number, content))
        if content != first_content:
            raise ValueError(
                f"line {first} gives the key {printable(fields['key'], 60)} another value; remove "
                "one of the two rows"
            )
        return first != number

    def _cell(self, row: list[str], column: int) -> str:
        text = row[column] if column < len(row) else ""
        if column in self._indented:
            text = text.lstrip(" ")
        return text.rstrip(" ") if column in self._padded else text
