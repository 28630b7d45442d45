"""What the importers share: decoding text, recognizing unsupported formats, and reporting."""

from __future__ import annotations

import codecs
import json
import re
from base64 import b64encode
from dataclasses import dataclass, field
from itertools import chain
from json.encoder import encode_basestring
from typing import TYPE_CHECKING

from anchor.conventions.files import is_wide
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

MAX_LINE_BYTES = 32 << 20
"""Exceeds the size of the largest value in any encoding."""


def as_utf8(head: bytes, rest: Iterable[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Convert the start and the remaining chunks of a file to UTF-8 without a byte order mark.

    Classic Mac line endings become newlines. Raises ImportFormatError, also while iterating.
    """
    chunks = chain((head,), rest)
    converted = _transcode(chunks, json.detect_encoding(head)) if is_wide(head) else chunks
    head = next(converted, b"").removeprefix(codecs.BOM_UTF8)
    if b"\r" in head[:-1] and b"\n" not in head:
        return head.replace(b"\r", b"\n"), (chunk.replace(b"\r", b"\n") for chunk in converted)
    return head, converted


def _transcode(chunks: Iterable[bytes], encoding: str) -> Iterator[bytes]:
    line = 1
    try:
        for text in codecs.iterdecode(chunks, encoding):
            line += text.count("\n")
            yield text.encode()
    except UnicodeError:
        raise ImportFormatError(
            f"the file starts as {encoding.upper()} but is truncated or continues in another "
            f"encoding, in line {line} or later; save it as UTF-8"
        ) from None


def split_blocks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Regroup chunks into blocks of whole lines. Raises ImportFormatError."""
    rest, count = bytearray(), 0
    for chunk in chunks:
        block, newline, tail = chunk.rpartition(b"\n")
        if newline:
            yield b"".join((rest, block, newline))
            rest, count = bytearray(tail), count + chunk.count(b"\n")
        else:
            rest += chunk
        if len(rest) > MAX_LINE_BYTES:
            raise ImportFormatError(f"line {count + 1}: the line is longer than 32 MiB")
    if rest:
        yield bytes(rest) + b"\n"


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
    """Encode one line of an import, whose field names need no escapes.

    ``json.dumps`` would build an encoder for each line, which is slower.
    """
    members = [f'"{name}": {encode_basestring(text)}' for name, text in fields.items()]
    return b"{%b}\n" % ", ".join(members).encode()


def binary_line(key: bytes, value: bytes) -> bytes:
    """Encode one line of an import whose key and value need not be text."""
    template = b'{"key":"%b","value":"%b","key_encoding":"base64","encoding":"base64"}\n'
    return template % (b64encode(key), b64encode(value))


MAX_WARNINGS = 10


class ImportFormatError(Exception):
    """A file cannot be imported. The message has the position, the reason and what to do."""


@dataclass(slots=True)
class Findings:
    """What the file contains that an import does not keep."""

    leased: int = 0
    """The number of etcd keys that had a lease."""
    lock_keys: set[bytes] = field(default_factory=set)
    """Those of them that are named after their lease, as the keys of locks and elections are."""
    is_etcd: bool = False
    skipped_paths: set[bytes] = field(default_factory=set)
    """The entries of a directory that gave no key."""
    large_files: list[Path] = field(default_factory=list)
    """The files of a directory that are too large for a value."""
    warnings: list[str] = field(default_factory=list)

    def add_leased(self, key: bytes, lease: int) -> None:
        """Record a key of etcd that had a lease."""
        self.leased += 1
        if key.endswith((b"/%x" % lease, b"/%016x" % lease)):
            self.lock_keys.add(key)

    def warn(self, warning: str) -> None:
        """Record a warning, unless it is a repetition or there are too many."""
        if warning not in self.warnings and len(self.warnings) < MAX_WARNINGS:
            self.warnings.append(warning)


SECTION = re.compile(r"""\[\[?[ \t]*(?!(?:true|false|null)\b)([^\W\d][^\]\n]*)\]""")

_ETCDCTL = "export it again with `etcdctl get --prefix '' -w json`"

_MAGIC_NUMBERS = (
    (rb"\x1f\x8b", "compressed with gzip; unpack it, or pipe it from zcat to `import -`"),
    (rb"\x28\xb5\x2f\xfd|\xfd7zXZ|BZh[1-9]1AY", "compressed; unpack it first"),
    (rb"PK\x03\x04|\xd0\xcf\x11\xe0", "a workbook or a zip archive; save the table as CSV"),
    (rb"\x89anchor", "a backup; restore it with `anchor.pyz snapshot restore`"),
)
_YAML = (
    "YAML or Java properties, which read NAME: value differently; pass --format yaml or --format "
    "properties"
)
_NO_HEADER = (
    "a CSV file whose first line does not name the columns key and value; add or correct the "
    "header, as in key,value"
)
_KEY_LIST = (
    "a list of keys, or etcdctl's plain output, in which values can span lines; if it comes from "
    f"etcd, {_ETCDCTL}"
)
# Patterns for the first line that is not a comment. The first match is used.
_FIRST_LINES = (
    (r"```", "a Markdown code block; remove the lines with ```"),
    (r"\+-+\+|\|.*\|$", "a table drawn for display; save it as CSV with the header key,value"),
    (r"<", "XML or HTML; convert it to CSV with the header key,value, or to JSON lines"),
    (r'"[A-Z]\w+" : ', f"the output of `etcdctl -w fields`; {_ETCDCTL}"),
    (r"//|/\*", "JSON with comments; if it is one object, pass --format json"),
    (r"""- |["']?[\w./-]+["']?:(\s|$)""", _YAML),
    (r"!", "Java properties; pass --format properties"),
    (
        r"[\w./-]+/[\w.-]*:",
        "the output of `consul kv get`, in which values can span lines; use `consul kv export`",
    ),
    (r".*[,;\t]", _NO_HEADER),
    (r"\S+$", _KEY_LIST),
)


def reject_binary(head: bytes) -> None:
    """Raise ImportFormatError if the file starts like a known binary format."""
    for magic, description in _MAGIC_NUMBERS:
        if re.match(magic, head):
            raise ImportFormatError(f"the file is {description}")


def format_error(line: str, number: int) -> ImportFormatError:
    """Return the error for a file whose first significant line is in no supported format."""
    if SECTION.match(line):
        return sections_error(line, number)
    accepted = "`anchor.pyz help reference-formats` lists the accepted formats"
    if "\0" in line:
        return ImportFormatError(f"the file is not text; {accepted}")
    found = f"see line {number}"  # Its text may be a secret.
    for pattern, description in _FIRST_LINES:
        if re.match(pattern, line):
            return ImportFormatError(f"the file looks like {description} ({found})")
    return ImportFormatError(
        f"the file is not JSON, CSV or a .env file ({found}); pass --format; {accepted}"
    )


def sections_error(line: str, number: int) -> ImportFormatError:
    """Return the error for a section heading in a file whose name does not give its format."""
    section = printable(line.partition("]")[0].strip("[ \t"), 40)
    return ImportFormatError(
        f"line {number}: the section [{section}] could be TOML or INI, which read quotes "
        "differently; pass --format toml or --format ini, and --flatten"
    )
