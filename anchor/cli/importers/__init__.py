"""Detects the format of an ``import`` file and converts it to JSON lines.

=================  =============================================================================
``json_exports``   JSON lines, arrays and multi-line objects; the exports of Consul and etcd
``etcd_snapshot``  etcd's database
``csv_table``      a table with the columns ``key`` and ``value``
``env_file``       ``NAME=value``
``text``           decodes a file, and names a format that is not supported
=================  =============================================================================

Conversion is streaming, because a file may be larger than memory, so an error can follow any number
of valid lines. To write nothing in that case, read the file twice: pass the first conversion to
``validation.validate``, and send the second.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING

from anchor.cli.importers.csv_table import convert_csv, find_header
from anchor.cli.importers.env_file import ASSIGNMENT, IGNORED_LINE, convert_env
from anchor.cli.importers.json_exports import ETCD_START, JsonConverter, is_response
from anchor.cli.importers.text import (
    SECTION,
    Findings,
    ImportFormatError,
    as_utf8,
    format_error,
    reject_binary,
)
from anchor.etcd.snapshot.bbolt import is_bbolt

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from typing import BinaryIO

__all__ = ["ImportFormatError", "ImportSource", "read_source"]

_MIN_HEAD_BYTES = 4096
_MAX_TITLE_LINES = 20
_EXAMINED_CHARACTERS = 2000  # of each line, to detect the format


@dataclass(frozen=True, slots=True)
class ImportSource:
    """An import file as chunks of whole JSON lines. Iterating may raise ImportFormatError."""

    chunks: Iterator[bytes]
    findings: Findings
    """Complete once all chunks were read."""
    unit: str = "line"
    """What one JSON line represents in the file: a "line", an "element" or a snapshot's "key"."""
    is_json_lines: bool = False
    """Whether the file can be cut at any line."""
    total_bytes: int | None = None
    """The expected total size of the lines, if it differs much from the file size."""


def read_source(
    file: BinaryIO, size: int, name: str = "", *, allow_empty_values: bool = False
) -> ImportSource:
    """Detect a file's format and return its content in chunks of about ``size`` bytes.

    The content decides the format; ``name`` only distinguishes formats that look alike. Raises
    ImportFormatError.
    """
    head = file.read(max(size, _MIN_HEAD_BYTES))
    if is_bbolt(head):
        return _read_snapshot(file, size)
    reject_binary(head)
    head, rest = as_utf8(head, iter(lambda: file.read(size), b""))
    chunks = chain((head[at : at + size] for at in range(0, len(head), size)), rest)
    text, findings = head.decode(errors="replace"), Findings()
    lines = [line[:_EXAMINED_CHARACTERS] for line in text.split("\n")]
    number, first = _first_significant(lines)
    if not text.strip() or (first[:1] in {"{", "["} and not SECTION.match(first)):
        converter = JsonConverter(findings, allow_empty_values=allow_empty_values)
        if _is_json_document(text.lstrip()):
            return ImportSource(_in_chunks(converter.documents(chunks), size), findings, "element")
        return ImportSource(converter.lines(chunks), findings, is_json_lines=True)
    is_env = ASSIGNMENT.match(first) is not None
    may_be_table = _is_separator_line(first) if is_env else not first.startswith("```")
    if may_be_table and (header := find_header(lines[: number + _MAX_TITLE_LINES])):
        return ImportSource(_in_chunks(convert_csv(chunks, header, findings), size), findings)
    if is_env or not first:
        return ImportSource(_in_chunks(convert_env(chunks, name), size), findings)
    raise format_error(first, number, name)


def _first_significant(lines: Iterable[str]) -> tuple[int, str]:
    """Return the number and text of the first line that is neither empty nor a comment."""
    numbered = enumerate(map(str.strip, lines), 1)
    return next((each for each in numbered if not IGNORED_LINE.match(each[1])), (0, ""))


def _is_separator_line(line: str) -> bool:
    return line.lower().startswith("sep=") and len(line) <= len("sep=,")


def _read_snapshot(file: BinaryIO, size: int) -> ImportSource:
    from anchor.cli.importers.etcd_snapshot import Snapshot  # noqa: PLC0415 - imports protobuf

    snapshot, findings = Snapshot(file), Findings(is_etcd=True)
    lines = _in_chunks(snapshot.lines(findings), size)
    return ImportSource(lines, findings, "key", total_bytes=snapshot.total_bytes)


def _is_json_document(text: str) -> bool:
    """Return whether the text is an array, etcd's JSON, or objects that are not one per line."""
    if text.startswith("[") or ETCD_START.match(text):
        return True
    line, has_newline, _ = text.partition("\n")
    try:
        fields = json.loads(line)
    except json.JSONDecodeError as error:
        has_second_object = error.msg == "Extra data" and error.doc[error.pos] == "{"
        is_unfinished = bool(has_newline) and error.pos >= len(error.doc.rstrip())
        is_long_response = not has_newline and line.startswith('{"action"')
        return line.startswith("{") and (has_second_object or is_unfinished or is_long_response)
    except (ValueError, RecursionError):
        return False
    return isinstance(fields, dict) and is_response(fields)


def _in_chunks(lines: Iterable[bytes], size: int) -> Iterator[bytes]:
    """Join lines into chunks of about ``size`` bytes, yielding the partial one before an error."""
    chunk: list[bytes] = []
    size_bytes = 0
    failure: ImportFormatError | None = None
    try:
        for line in lines:
            chunk.append(line)
            size_bytes += len(line)
            if size_bytes >= size:
                yield b"".join(chunk)
                chunk, size_bytes = [], 0
    except ImportFormatError as error:
        failure = error
    if chunk:
        yield b"".join(chunk)
    if failure is not None:
        raise failure
