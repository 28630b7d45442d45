"""Files of other tools that ``import`` reads: JSON, tables, environment files, etcd databases.

An input is a mode byte and a file. Mode 1 treats it as an etcd database and repairs its checksums.
"""

from __future__ import annotations

import hashlib
import io
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from anchor.api.http.responses import Problem
from anchor.api.kv.ndjson import NdjsonReader
from anchor.api.limits import Limits
from anchor.cli.importer.readers import read_source
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.snapshot import bbolt
from anchor.formats.text import ImportFormatError
from tests.fuzzing.target import Target, kind_of, require
from tests.support.cli.import_samples import FILES

UNCHANGED, REPAIRED = b"\0", b"\1"
PAGE = 1024
DIGEST = 32
META = struct.Struct("<QHHIIIIIQQQQQQ")
SIZES = (1 << 20, 50)  # read sizes
TABLES = ['key,value\na,1\nb,"two\nlines"\n', "sep=;\nKey;Value\na;1;;\n", "key\tvalue\r\na\t1\r\n"]
VARIABLES = ["# x\nexport A=1\nB='two'  # c\nC=\"$A\"\n\nD = 4\r\n"]


def fuzz(data: bytes) -> set[str]:
    """Read a file. Declared: a one-line read error, and a node's rejection of a line.

    Once the format is detected, the result must not depend on the read size.
    """
    file = data[1:]
    if data[:1] == REPAIRED:
        file = repair_checksums(file)
    one, other = (_read(file, size) for size in SIZES)
    if one.unit and one.unit == other.unit and one.is_json_lines == other.is_json_lines:
        require(one == other, "the result depends on the read size", one, other)
    return {one.error or "complete", _parse_as_node(one.lines)}


class ReadResult(NamedTuple):
    """The detected format, the lines that would be sent, and the final error, if any."""

    unit: str
    is_json_lines: bool
    lines: bytes = b""
    error: str = ""


def _read(file: bytes, size: int) -> ReadResult:
    result, lines = ReadResult("", is_json_lines=False), b""
    try:
        content = read_source(io.BytesIO(file), size)
        result = ReadResult(content.unit, content.is_json_lines)
        for chunk in content.chunks:
            lines += chunk
    except ImportFormatError as error:
        require("\n" not in str(error), "multi-line error", error)
        return result._replace(lines=lines, error=kind_of(error))
    return result._replace(lines=lines)


def _parse_as_node(lines: bytes) -> str:
    """Return an outcome label for how a node parses the lines."""
    parser = NdjsonReader(Limits())
    try:
        for _ in parser.read(lines + b"\n"):
            pass
    except Problem as problem:
        return kind_of(problem)
    return "accepted"


def database() -> bytes:
    """Build a small etcd database: a root page, and the bucket ``key`` on two leaves."""
    changes = [
        pb.KeyValue(
            key=b"k%d" % (number % 7),
            value=b"v" * number,
            create_revision=2 + number % 7,
            mod_revision=2 + number,
            version=1 + number // 7,
        )
        for number in range(20)
    ]
    elements = [
        (struct.pack(">QcQ", 2 + number, b"_", 0), change.SerializeToString())
        for number, change in enumerate(changes)
    ]
    elements.append(
        (struct.pack(">QcQc", 99, b"_", 0, b"t"), pb.KeyValue(key=b"k3").SerializeToString())
    )
    halves = [elements[:10], elements[10:]]
    branch = _page(4, 1, [(half[0][0], 5 + at) for at, half in enumerate(halves)])
    root = _leaf(3, [(b"key", struct.pack("<QQ", 4, 0))], is_bucket=1)
    leaves = [_leaf(5 + at, half) for at, half in enumerate(halves)]
    free = struct.pack("<QHHI", 2, 16, 0, 0).ljust(PAGE, b"\0")
    return repair_checksums(
        b"".join([_meta(0), _meta(1), free, root, branch, *leaves]) + bytes(DIGEST)
    )


def _meta(number: int) -> bytes:
    fields = (0xED0CDAED, 2, PAGE, 0, 3, 0, 2, 7, 5 + number, 0)
    return META.pack(number, 4, 0, 0, *fields).ljust(PAGE, b"\0")


def _page(number: int, kind: int, children: list[tuple[bytes, int]]) -> bytes:
    """Encode a branch page."""
    heads, keys = b"", b""
    for position, (key, child) in enumerate(children):
        distance = 16 * (len(children) - position) + len(keys)
        heads += struct.pack("<IIQ", distance, len(key), child)
        keys += key
    return (struct.pack("<QHHI", number, kind, len(children), 0) + heads + keys).ljust(PAGE, b"\0")


def _leaf(number: int, elements: list[tuple[bytes, bytes]], is_bucket: int = 0) -> bytes:
    heads, content = b"", b""
    for position, (key, value) in enumerate(elements):
        distance = 16 * (len(elements) - position) + len(content)
        heads += struct.pack("<IIII", is_bucket, distance, len(key), len(value))
        content += key + value
    return (struct.pack("<QHHI", number, 2, len(elements), 0) + heads + content).ljust(PAGE, b"\0")


def repair_checksums(file: bytes) -> bytes:
    """Recompute the checksums of the meta pages and of the whole file."""
    content = bytearray(file[: len(file) - len(file) % 512])
    for at in (0, PAGE):
        meta = bytes(content[at + 16 : at + META.size])
        if len(meta) == META.size - 16:
            content[at + META.size - 8 : at + META.size] = bbolt.fnv_1a(meta[:-8]).to_bytes(
                8, "little"
            )
    return bytes(content) + hashlib.sha256(content).digest()


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with one file of each kind as seeds."""
    texts = [*FILES.values(), *TABLES, *VARIABLES, '{"key": "a", "value": "1"}\n{"delete": "b"}\n']
    seeds = [UNCHANGED + text.encode() for text in texts]
    yield Target(fuzz, [*seeds, UNCHANGED + database(), REPAIRED + database()], head_bytes=1)
