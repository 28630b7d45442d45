"""Searches a data directory as someone with the disk would, without asking RocksDB.

Tables and blob files are decompressed, so deleted and overwritten records are found too.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from io import BytesIO
from pathlib import Path

_FOOTER_BYTES, _TRAILER_BYTES = 53, 5
_MAGIC = (0x88E241B785F4CFF7).to_bytes(8, "little")
_BLOB_MAGIC, _BLOB_HEADER_BYTES = (2395959).to_bytes(4, "little"), 30
_BLOB_RECORD = struct.Struct("<QQ16x")
_UNCOMPRESSED, _LZ4 = 0, 4


def files_with(directory: Path, secret: bytes) -> set[str]:
    """Return the files that contain the secret, relative to the directory."""
    found = set()
    # Unlike ``rglob``, ``os.walk`` tolerates that a running node removes a directory.
    for path in [Path(parent, name) for parent, _, names in os.walk(directory) for name in names]:
        with suppress(FileNotFoundError):
            content = path.read_bytes()
            if secret in content or any(secret in part for part in _decompressed(content)):
                found.add(str(path.relative_to(directory)))
    return found


def _decompressed(content: bytes) -> Iterator[bytes]:
    if content.endswith(_MAGIC):
        yield from _blocks(content)
    elif content.startswith(_BLOB_MAGIC):
        yield from _blobs(content)


def _blobs(file: bytes) -> Iterator[bytes]:
    """Yield the values of a blob file, which may still be growing."""
    offset = _BLOB_HEADER_BYTES
    while offset + _BLOB_RECORD.size < len(file):
        key_bytes, value_bytes = _BLOB_RECORD.unpack_from(file, offset)
        start = offset + _BLOB_RECORD.size + key_bytes
        offset = start + value_bytes
        if offset <= len(file):
            yield _decompress(BytesIO(file[start:offset]))


def _blocks(table: bytes) -> Iterator[bytes]:
    """Yield the data blocks of a table in RocksDB's format 5."""
    footer = BytesIO(table[-_FOOTER_BYTES + 1 :])
    _, _, offset, size = (_varint(footer) for _ in range(4))
    index = _block(table, offset, size)
    restarts = int.from_bytes(index[-4:], "little")
    entries, end = BytesIO(index), len(index) - 4 * (restarts + 1)
    while entries.tell() < end:
        shared = _varint(entries)
        entries.read(_varint(entries))
        if shared:  # Only the difference in size is stored, in zigzag encoding.
            delta = _varint(entries)
            offset, size = offset + size + _TRAILER_BYTES, size + ((delta >> 1) ^ -(delta & 1))
        else:
            offset, size = _varint(entries), _varint(entries)
        yield _block(table, offset, size)


def _block(table: bytes, offset: int, size: int) -> bytes:
    content, compression = table[offset : offset + size], table[offset + size]
    assert compression in {_UNCOMPRESSED, _LZ4}
    return _decompress(BytesIO(content)) if compression else content


def _decompress(source: BytesIO) -> bytes:
    """Decode a size and an LZ4 block."""
    size, output = _varint(source), bytearray()
    while True:
        (token,) = source.read(1)
        output += source.read(_length(source, token >> 4))
        if len(output) >= size:
            assert len(output) == size
            return bytes(output)
        distance = int.from_bytes(source.read(2), "little")
        length = _length(source, token & 15) + 4
        start = len(output) - distance
        output += (output[start : start + length] * (length // distance + 1))[:length]


def _length(source: BytesIO, length: int) -> int:
    has_more = length == 15
    while has_more:
        (byte,) = source.read(1)
        length, has_more = length + byte, byte == 255
    return length


def _varint(source: BytesIO) -> int:
    number = shift = 0
    while True:
        (byte,) = source.read(1)
        number, shift = number | (byte & 127) << shift, shift + 7
        if byte < 128:
            return number
