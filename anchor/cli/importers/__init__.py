"""Detects the format of an ``import`` file and converts it to JSON lines.

==========================  ====================================================================
``consul kv export``        an array of ``{"key", "flags", "value"}`` with base64 values; also
                            the response to ``GET /v1/kv/?recurse``, with capitalized names
``etcdctl get -w json``     ``{"header", "kvs"?: [{"key", "value"?}]}``, both in base64
JSON array or multi-line    the objects of ``import``, as other tools print them
objects                     (``json_exports.py`` reads these three formats)
``etcdctl snapshot save``   etcd's database (``etcd_snapshot.py``, ``bbolt.py``)
CSV                         two columns under the header ``key,value`` (``csv_env.py``)
``.env``                    ``NAME=value``, if all common parsers agree on the value
==========================  ====================================================================

Other formats, and invalid lines or elements, are sent unchanged, so that the node rejects them with
an explanation and a hint. Conversion is streaming, because a file may be larger than memory.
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
    """An import file as chunks of JSON lines. Converted chunks consist of whole lines.

    Iterating may raise ImportFormatError, after yielding everything before the error.
    """

    pieces: Iterator[bytes]
    unit: str = "line"
    """What one JSON line represents in the file: a "line", an "element" or a "key"."""
    is_as_written: bool = True
    lines_bytes: int | None = None
    """The expected total size of the lines, if it differs much from the file size."""
    leased: Leased = field(default_factory=Leased)


def content_of(file: BinaryIO, size: int) -> Content:
    """Detect the file's format and return its content in chunks of about ``size`` bytes."""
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
    from anchor.cli.importers.etcd_snapshot import Snapshot  # noqa: PLC0415 - imports protobuf

    if not file.seekable():
        raise Unreadable(
            "cannot read an etcd snapshot from a pipe; save it to a file and import that"
        )
    snapshot, leased = Snapshot(file), Leased()
    lines = _gathered(snapshot.lines(leased), size)
    return Content(lines, "key", False, snapshot.lines_bytes, leased)


def _goes_on(text: bytes) -> bool:
    """Return whether the text is etcd's JSON, or objects that are not one per line."""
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
    """Join lines into chunks of about ``size`` bytes, yielding the partial one before an error."""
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
