"""The binary form of a page of ``GET /kv?values=true``, which the Python client asks for.

JSON took half of the time of ``items`` on both sides. ``tests.benchmarks.large_inputs items``
measures it. A node that does not know this media type responds with JSON.

A page has a head, the keys and values, the key after which the listing continues, and a table with
a row for each entry. A change of this layout needs a new media type.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MEDIA_TYPE = "application/vnd.anchor.entries"

_HEAD = struct.Struct(">3I")  # the offsets of the next key, of the table and of the end
_ROW = struct.Struct(">3I5Q?")

type Stored = tuple[bytes, int, int, int, int, int, object]
"""A value, the five numbers of an ``Entry`` in their order, and an expiry or None."""

type Row = tuple[int, int, int, int, int, int, int, int, bool]
"""The offsets of a key, its value and their end; the five numbers; and whether the key expires."""


def pack_page(entries: Iterable[tuple[bytes, Stored]], next_key: bytes | None) -> bytes:
    """Return the body of a page with these keys. ``next_key`` is None for the last page."""
    contents: list[bytes] = []
    rows, end, pack = [], _HEAD.size, _ROW.pack
    for key, (value, created, modified, version, created_at, modified_at, expiry) in entries:
        start, middle = end, end + len(key)
        end = middle + len(value)
        contents += key, value
        rows.append(
            pack(start, middle, end, created, modified, version, created_at, modified_at, expiry)
        )
    table_at = end + len(next_key or b"")
    head = _HEAD.pack(end, table_at, table_at + _ROW.size * len(rows))
    return b"".join([head, *contents, next_key or b"", *rows])


def unpack_page(body: bytes) -> tuple[Iterator[Row], bytes | None]:
    """Return the rows of a page, and its next key. Raises ValueError, but the rows never raise."""
    try:
        next_key_at, table_at, end = _HEAD.unpack_from(body)
        rows = _ROW.iter_unpack(body[table_at:])
    except struct.error:
        raise ValueError("the page is truncated") from None
    if not _HEAD.size <= next_key_at <= table_at <= end == len(body):
        raise ValueError("the page's head does not match its size")
    return rows, body[next_key_at:table_at] or None
