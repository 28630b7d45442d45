"""Files for ``import`` that are no lines of JSON: taken where it is clear what is meant.

=============================  ==============================================================
``consul kv export``           an array of ``{"key", "flags", "value"}``, the value in base64;
                               so is the answer to ``GET /v1/kv/?recurse``, with capitals
``etcdctl get -w json``        ``{"header", "kvs"?: [{"key", "value"?}]}``, both in base64
``etcdctl snapshot save``      etcd's database (``etcd_snapshot.py``, in a file of ``bbolt.py``)
an array; objects of several   what ``import`` takes, as other tools print it
lines
a table (CSV)                  of two columns, under the line ``key,value``
variables (``.env``)           ``NAME=value``, where all who read such files agree on the value
=============================  ==============================================================

Anything else passes as it is, and so does a single line or element that makes no sense: the node
that refuses it says why, and what helps. All of it is converted piece by piece, for a file may be
larger than the memory.
"""

from __future__ import annotations

import codecs
import json
import re
from dataclasses import field
from itertools import chain
from typing import TYPE_CHECKING

from anchor.api.kv.format_hints import is_utf_16
from anchor.cli.importers.bbolt import is_bbolt
from anchor.cli.importers.csv_env import TABLE, VARIABLE, lines_of_table, lines_of_variables
from anchor.cli.importers.json_exports import Leased, Unreadable, elements
from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from typing import BinaryIO

__all__ = ["Content", "Unreadable", "content_of"]


@frozen
class Content:
    """What a file comes to: lines of JSON in pieces, whole lines where they were converted.

    The pieces may raise Unreadable, behind all that could be read.
    """

    pieces: Iterator[bytes]
    unit: str = "line"
    """What a line was in the file: that same line, or an element."""
    is_as_written: bool = True
    lines_bytes: int | None = None
    """How many there will be, where that is not nearly the size of the file."""
    leased: Leased = field(default_factory=Leased)


def content_of(file: BinaryIO, size: int) -> Content:
    """Find out what is in a file, and give it in pieces of about ``size`` bytes."""
    first = file.read(size)
    if is_bbolt(first):
        return _content_of_snapshot(file, size)
    without_mark = first.removeprefix(codecs.BOM_UTF8)
    others = iter(lambda: file.read(size), b"")
    pieces, text = chain((without_mark,), others), without_mark.lstrip()
    if is_utf_16(text[:4]):
        return Content(chain((first,), others))
    if text[:1] == b"[" or (text[:1] == b"{" and _goes_on(text)):
        leased = Leased()
        lines = _gathered(elements(pieces, leased), size)
        return Content(lines, "element", is_as_written=False, leased=leased)
    if TABLE.match(text):
        return Content(_gathered(lines_of_table(pieces), size), is_as_written=False)
    if VARIABLE.match(re.sub(rb"\A(\s*#.*\n)+\s*", b"", text)):
        return Content(_gathered(lines_of_variables(pieces), size), is_as_written=False)
    return Content(chain((first,), others))


def _content_of_snapshot(file: BinaryIO, size: int) -> Content:
    from anchor.cli.importers.etcd_snapshot import Snapshot  # noqa: PLC0415 - nothing else needs protobuf

    if not file.seekable():
        raise Unreadable(
            "a snapshot of etcd cannot be read from a pipe; save it, and name the file"
        )
    snapshot, leased = Snapshot(file), Leased()
    lines = _gathered(snapshot.lines(leased), size)
    return Content(lines, "key", False, snapshot.lines_bytes, leased)


def _goes_on(text: bytes) -> bool:
    """Whether an object is that of etcd, or does not end on its line as those that we take do."""
    if re.match(rb'\{\s*"(header|kvs)"\s*:', text):
        return True
    line, is_whole, _ = text.partition(b"\n")
    try:
        json.loads(line)
    except json.JSONDecodeError as error:
        is_behind_another = error.msg == "Extra data" and error.doc[error.pos] == "{"
        return is_behind_another or (bool(is_whole) and error.pos >= len(error.doc.rstrip()))
    except (ValueError, RecursionError):
        return False
    return False


def _gathered(lines: Iterable[bytes], size: int) -> Iterator[bytes]:
    """Give many lines at a time; those before an error too."""
    gathered: list[bytes] = []
    size_bytes = 0
    unreadable: Unreadable | None = None
    try:
        for line in lines:
            gathered.append(line)
            size_bytes += len(line)
            if size_bytes >= size:
                yield b"".join(gathered)
                gathered, size_bytes = [], 0
    except Unreadable as error:
        unreadable = error
    yield b"".join(gathered)
    if unreadable is not None:
        raise unreadable
