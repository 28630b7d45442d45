"""Reads text as editors and shells save it: in any Unicode encoding and with any line ending."""

from __future__ import annotations

import codecs
import json
from itertools import chain
from typing import TYPE_CHECKING

from anchor.api.kv.format_hints import is_utf_16
from anchor.cli.importers.findings import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

MAX_LINE_BYTES = 32 << 20
"""Exceeds the size of the largest value in any encoding."""


def as_utf8(head: bytes, rest: Iterable[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Convert the start and the remaining chunks of a file to UTF-8 without a byte order mark.

    Classic Mac line endings become newlines. Raises ImportFormatError, also while iterating.
    """
    chunks = chain((head,), rest)
    encoding = _wide_encoding(head)
    converted = chunks if encoding is None else _transcode(chunks, encoding)
    head = next(converted, b"").removeprefix(codecs.BOM_UTF8)
    if b"\r" in head[:-1] and b"\n" not in head:
        return head.replace(b"\r", b"\n"), (chunk.replace(b"\r", b"\n") for chunk in converted)
    return head, converted


def _wide_encoding(head: bytes) -> str | None:
    if head.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        return "utf-32"
    if head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if is_utf_16(head[:64]):
        return "utf-16-le" if head[1:64:2].count(0) > head[:64:2].count(0) else "utf-16-be"
    return None


def _transcode(chunks: Iterable[bytes], encoding: str) -> Iterator[bytes]:
    try:
        yield from (text.encode() for text in codecs.iterdecode(chunks, encoding))
    except UnicodeError:
        raise ImportFormatError(
            f"the file starts as {encoding.upper()} but is truncated or continues in another "
            "encoding; save it as UTF-8"
        ) from None


def split_blocks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Regroup chunks into blocks of whole lines. Raises ImportFormatError."""
    rest, count = b"", 0
    for chunk in chunks:
        block, newline, tail = chunk.rpartition(b"\n")
        if newline:
            yield rest + block + newline
            rest, count = tail, count + chunk.count(b"\n")
        else:
            rest += chunk
        if len(rest) > MAX_LINE_BYTES:
            raise ImportFormatError(f"line {count + 1}: the line is longer than 32 MiB")
    if rest:
        yield rest + b"\n"


def split_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield each line with its newline. Concatenated files may have several byte order marks."""
    for block in split_blocks(chunks):
        for line in block.split(b"\n")[:-1]:
            yield line.removeprefix(codecs.BOM_UTF8) + b"\n"


def decode_line(line: bytes, number: int) -> str:
    """Decode a line. Raises ImportFormatError."""
    try:
        return line.decode()
    except UnicodeDecodeError as error:
        raise ImportFormatError(
            f"line {number}: the byte 0x{line[error.start]:02x} is not UTF-8; the file may be in "
            "Latin-1 or Windows-1252, so save it as UTF-8"
        ) from None


def json_line(fields: Mapping[str, str]) -> bytes:
    """Encode one line of an import."""
    return json.dumps(fields, ensure_ascii=False).encode() + b"\n"
