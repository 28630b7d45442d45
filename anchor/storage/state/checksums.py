"""Verifies the checksums that RocksDB has written into the files of a closed state.

A snapshot's own hashes show only that a file has not changed since the snapshot was taken.
RocksDB's checksums are as old as the data, but the binding has no call that verifies them.

Reading all records verifies the live values in the blob files. It does not suffice for the tables:
it skips filters and deleted key ranges, which a later lookup or compaction reads. This module
therefore verifies each block of a table itself.

A table consists of blocks and a footer. Each block is followed by its compression type and its
checksum. The footer locates the index, which lists the data blocks, and the metaindex, which lists
the other blocks.
"""

from __future__ import annotations

import struct
from contextlib import closing
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

from xxhash import xxh3_64_intdigest

from anchor.fsm.encoding.fast_path import read_varint
from anchor.storage import rocks
from anchor.storage.errors import CorruptionError, translate_os
from anchor.storage.rocksdb_files.framing import check_checksums
from anchor.storage.rocksdb_files.manifest import current_manifest
from anchor.storage.state import blobs
from anchor.storage.state.database import RocksState
from anchor.system.file_status import glob

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_SLICE_SECONDS = 0.002

_FOOTER = struct.Struct("<B40sI8x")  # the checksum type, two block handles and the format version
_TRAILER = struct.Struct("<BI")
_XXH3, _FORMAT_VERSION = 4, 5
_COMPRESSION_FACTOR = 0x6B9083D9  # mixes the compression type into the checksum
_LZ4_MIN_MATCH, _LZ4_LONG_LENGTH, _LZ4_MORE_LENGTH = 4, 15, 255


def verify_in_steps(database: Path) -> Iterator[Path]:
    """Verify the database, and yield what was read after each step. Raises StorageError.

    A step blocks for up to one file, so take it in a native thread.
    """
    try:
        check_checksums(current_manifest(database))
        for table in sorted(glob(database, "*.sst")):
            _verify_table(table)
            yield table
        with closing(RocksState(database, read_only=True)) as state:
            for file in state.blob_files():
                for _ in blobs.read_records(file):  # A relocation parses the dead records too.
                    pass
                yield file.path
            key: bytes | None = b""
            while key is not None:
                key = rocks.scan_for(state.family(), database, key, _SLICE_SECONDS)
                yield database
    except OSError as error:
        raise translate_os(error, database) from None


class _Handle(NamedTuple):
    """The location of a block, without its trailer."""

    offset: int
    size_bytes: int

    @property
    def next_offset(self) -> int:
        return self.offset + self.size_bytes + _TRAILER.size


def _verify_table(path: Path) -> None:
    footer_offset = max(0, path.stat().st_size - _FOOTER.size)
    try:
        with path.open("rb") as file:
            file.seek(footer_offset)
            checksum_type, handles, version = _FOOTER.unpack(file.read())
            if (checksum_type, version) != (_XXH3, _FORMAT_VERSION):
                raise CorruptionError(path, "has a damaged footer")
            metaindex, position = _read_handle(handles, 0)
            index, _ = _read_handle(handles, position)
            for listing in (metaindex, index):
                block, is_compressed = _read_block(file, listing, footer_offset)
                entries = _decompress(block) if is_compressed else block
                for handle in _listed_handles(entries, is_index=listing is index):
                    _read_block(file, handle, footer_offset)
    except struct.error, IndexError, ValueError:
        raise CorruptionError(path, "has a damaged footer") from None


def _read_handle(content: bytes, position: int) -> tuple[_Handle, int]:
    offset, position = read_varint(content, position)
    size_bytes, position = read_varint(content, position)
    return _Handle(offset, size_bytes), position


def _read_block(file: BinaryIO, handle: _Handle, footer_offset: int) -> tuple[bytes, bool]:
    """Return a verified block, and whether it is compressed."""
    if handle.next_offset > footer_offset:
        raise CorruptionError(file.name, "refers to a block beyond its end")
    file.seek(handle.offset)
    block = file.read(handle.size_bytes)
    compression, checksum = _TRAILER.unpack(file.read(_TRAILER.size))
    if (xxh3_64_intdigest(block) ^ (compression * _COMPRESSION_FACTOR)) & 0xFFFFFFFF != checksum:
        raise CorruptionError(file.name, f"is damaged: checksum mismatch at byte {handle.offset}")
    return block, bool(compression)


def _listed_handles(block: bytes, *, is_index: bool) -> Iterator[_Handle]:
    """Yield the values of an index or a metaindex."""
    restarts = int.from_bytes(block[-4:], "little")
    position, end, handle = 0, len(block) - 4 * (restarts + 1), _Handle(0, 0)
    while position < end:
        shared_key_bytes, position = read_varint(block, position)
        key_bytes, position = read_varint(block, position)
        if not is_index:
            _, position = read_varint(block, position)  # the size of the value
        position += key_bytes
        if is_index and shared_key_bytes:  # It has only the difference from the previous size.
            zigzag, position = read_varint(block, position)
            difference = (zigzag >> 1) ^ -(zigzag & 1)
            handle = _Handle(handle.next_offset, handle.size_bytes + difference)
        else:
            handle, position = _read_handle(block, position)
        yield handle


def _decompress(block: bytes) -> bytes:
    """Decode a size and an LZ4 block, which alternates literals and copies of earlier output."""
    size_bytes, position = read_varint(block, 0)
    output = bytearray()
    while True:
        literal_bytes, match_bytes = divmod(block[position], 16)
        literal_bytes, position = _extend_length(literal_bytes, block, position + 1)
        output += block[position : position + literal_bytes]
        position += literal_bytes
        if len(output) >= size_bytes:
            return bytes(output)
        distance = int.from_bytes(block[position : position + 2], "little")
        match_bytes, position = _extend_length(match_bytes, block, position + 2)
        for _ in range(_LZ4_MIN_MATCH + match_bytes):
            output.append(output[-distance])


def _extend_length(length: int, block: bytes, position: int) -> tuple[int, int]:
    has_more = length == _LZ4_LONG_LENGTH
    while has_more:
        length += block[position]
        has_more = block[position] == _LZ4_MORE_LENGTH
        position += 1
    return length, position
