"""Turns stored records into ``KeyValue`` messages, as objects or directly as protobuf bytes."""

from __future__ import annotations

import struct
from functools import cache, lru_cache
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.fsm.encoding.fast_path import read_varint, varint
from anchor.fsm.encoding.records import (
    FORMAT_WITH_REVISIONS,
    HEADER_WITH_REVISIONS_BYTES,
    expires,
    expiry_of,
    header_bytes,
    unpack_header,
    value_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm import KeyValue

type Record = tuple[bytes, bytes]
"""A key and its stored record."""

BLOCK_TAG = b"\x12"
"""The tag of the fields in a block, which is that of ``RangeResponse.kvs``."""

_SHORT_BITS = 14  # of a varint with two bytes
_SHORT = 1 << _SHORT_BITS
_upper_varint = lru_cache(maxsize=4096)(varint)
_unpack_revisions = struct.Struct(">17x3Q").unpack_from  # version, create and mod revision


def to_key_value(key: bytes, decoded: KeyValue) -> pb.KeyValue:
    """Return the message for a key and its decoded record."""
    value, _, _, version, create_revision, mod_revision, expiry = decoded
    return pb.KeyValue(
        key=key,
        create_revision=create_revision,
        mod_revision=mod_revision,
        version=version,
        value=value,
        lease=expiry.lease if expiry else 0,
    )


def record_lease(record: bytes) -> int:
    """Return the ID of the lease that a record is attached to, or 0."""
    return expiry_of(record).lease if expires(record) else 0


def encode_key_values(batch: Iterable[Record]) -> bytes:
    """Encode records as a block of ``KeyValue`` fields. Raises MalformedStateError."""
    parts: list[bytes] = []
    short, continued = _short_varints()
    for key, record in batch:
        value = record[HEADER_WITH_REVISIONS_BYTES:]
        if len(record) >= HEADER_WITH_REVISIONS_BYTES and record[0] == FORMAT_WITH_REVISIONS:
            version, created, modified = _unpack_revisions(record)
            lease = b""
        else:
            _, _, version, created, modified = unpack_header(record)
            value, lease = value_of(record), _lease_field(record)
        # Revisions rarely repeat, but their upper bits do.
        created_bytes = modified_bytes = (
            short[created]
            if created < _SHORT
            else continued[created & _SHORT - 1] + _upper_varint(created >> _SHORT_BITS)
        )
        if modified != created:
            modified_bytes = (
                short[modified]
                if modified < _SHORT
                else continued[modified & _SHORT - 1] + _upper_varint(modified >> _SHORT_BITS)
            )
        key_bytes, value_bytes = len(key), len(value)
        head = b"".join((
            b"\x0a", short[key_bytes] if key_bytes < _SHORT else varint(key_bytes), key,
            b"\x10", created_bytes,
            b"\x18", modified_bytes,
            b"\x20", short[version] if version < _SHORT else varint(version),
            value_prefix(value_bytes),
        ))  # fmt: skip
        size = len(head) + value_bytes + len(lease)
        parts += BLOCK_TAG, short[size] if size < _SHORT else varint(size), head, value, lease
    return b"".join(parts)


def without_values(records: Iterable[Record]) -> Iterator[Record]:
    """Yield the records with only their headers."""
    return ((key, record[: header_bytes(record)]) for key, record in records)


def encode_keys(batch: Iterable[Record]) -> bytes:
    """Encode only the keys, as a block of ``bytes`` fields."""
    return b"".join([BLOCK_TAG + varint(len(key)) + key for key, _ in batch])


def split_block(block: bytes) -> Iterator[memoryview]:
    """Yield the content of each field of a block."""
    view, position = memoryview(block), 0
    while position < len(block):
        size, position = read_varint(block, position + 1)
        position += size
        yield view[position - size : position]


def with_tag(tag: bytes, block: bytes) -> bytes:
    """Return a block for the field that has this one-byte tag."""
    if tag == BLOCK_TAG:
        return block
    return b"".join([tag + varint(len(field)) + field for field in split_block(block)])


@cache
def _short_varints() -> tuple[list[bytes], list[bytes]]:
    """Return each short number as a whole varint, and as the start of a longer one."""
    halves = [(number & 0x7F | 0x80, number >> 7) for number in range(_SHORT)]
    short = [bytes((low, high) if high else (low & 0x7F,)) for low, high in halves]
    return short, [bytes((low, high | 0x80)) for low, high in halves]


@lru_cache(maxsize=4096)
def value_prefix(size: int) -> bytes:
    """Return the tag and length that precede a value of this size in a ``KeyValue``."""
    return b"\x2a" + varint(size) if size else b""


def _lease_field(record: bytes) -> bytes:
    lease = record_lease(record)
    return b"\x30" + varint(lease % 2**64) if lease else b""
