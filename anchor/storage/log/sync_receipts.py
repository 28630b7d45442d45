"""Sync receipts: records in the write-ahead log that state which earlier writes were durable.

The sync mark is never synced itself, so after a power cut it can be half a minute old. The first
write after each sync therefore carries a receipt for that sync. A receipt that survives behind a
hole proves that the hole is in synced data, at no extra fsync.

Record boundaries are unknown behind a hole, so receipts are found by searching for a random tag.
The tag never leaves the database, which keeps a client's value from passing as a receipt.
Releases that do not know receipts never read their key.
"""

from __future__ import annotations

import os
import struct
import zlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator


TAG_BYTES = 8

_FIELDS = struct.Struct(f">{TAG_BYTES}sQQ")  # tag, writes to the log, writes to the stable state
_CHECKSUM = struct.Struct(">I")


def tag_of(receipt: bytes | None) -> bytes:
    """Return the tag of a database's last receipt, or a new tag if it has none."""
    return receipt[:TAG_BYTES] if receipt else os.urandom(TAG_BYTES)


def encode_receipt(tag: bytes, counts: tuple[int, int]) -> bytes:
    """Return a receipt which states that the writes up to these counts are durable."""
    fields = _FIELDS.pack(tag, *counts)
    return fields + _CHECKSUM.pack(zlib.crc32(fields))


def find_receipts(content: bytes, tag: bytes) -> Iterator[tuple[int, int]]:
    """Yield the write counts of each intact receipt in a possibly damaged write-ahead log."""
    position = content.find(tag)
    while 0 <= position <= len(content) - _FIELDS.size:
        _, log, stable = _FIELDS.unpack_from(content, position)
        if content.startswith(encode_receipt(tag, (log, stable)), position):
            yield log, stable
        position = content.find(tag, position + 1)
