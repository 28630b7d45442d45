"""Turns stored records into ``KeyValue`` messages, as objects or directly as protobuf bytes."""

from __future__ import annotations

import struct
from functools import cache, lru_cache
from typing import TYPE_CHECKING, TypeAlias

from anchor.etcd import etcd_pb2 as pb
from anchor.fsm.encoding.fast_path import varint
from anchor.fsm.encoding.records import (
    FORMAT_WITH_REVISIONS,
    HEADER_WITH_REVISIONS_BYTES,
    expires,
    expiry_of,
    header_bytes,
    unpack_header,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm import KeyValue

Record: TypeAlias = tuple[bytes, bytes]
"""A key and its stored record."""

BLOCK_TAG = b"\x12"
"""The tag of the fields in a block, which is that of ``RangeResponse.kvs``."""

_SHORT_BITS = 14  # of a varint with two bytes
_SHORT = 1 << _SHORT_BITS
_LOW_MASK = _SHORT - 1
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
    """Encode records as a block of ``KeyValue`` fields. Raises MalformedStateError.

    Neighbouring keys often have the same sizes, and the same header if one transaction created
    them. Each of these is encoded only when it differs from that of the previous record.
    """
    parts: list[bytes] = []
    short, continued = _short_varints()
    header, value_start, key_bytes, value_bytes = None, HEADER_WITH_REVISIONS_BYTES, -1, -1
    key_prefix = numbers = value_prefix = lease = b""
    key_field_bytes = header_fields_bytes = value_field_bytes = 0
    for key, record in batch:
        if (start := record[:value_start]) != header:
            if len(start) == HEADER_WITH_REVISIONS_BYTES and start[0] == FORMAT_WITH_REVISIONS:
                version, created, modified = _unpack_revisions(start)
                header, value_start, lease = start, HEADER_WITH_REVISIONS_BYTES, b""
            else:
                _, _, version, created, modified = unpack_header(record)
                value_start, lease = header_bytes(record), _lease_field(record)
                header = record[:value_start]
            # Revisions rarely repeat, but their upper bits do.
            created_bytes = modified_bytes = (
                short[created]
                if created < _SHORT
                else continued[created & _LOW_MASK] + _upper_varint(created >> _SHORT_BITS)
            )
            if modified != created:
                modified_bytes = (
                    short[modified]
                    if modified < _SHORT
                    else continued[modified & _LOW_MASK] + _upper_varint(modified >> _SHORT_BITS)
                )
            numbers = b"".join((
                b"\x10", created_bytes,
                b"\x18", modified_bytes,
                b"\x20", short[version] if version < _SHORT else varint(version),
            ))  # fmt: skip
            header_fields_bytes = len(numbers) + len(lease)
        if len(key) != key_bytes:
            key_bytes = len(key)
            key_prefix = b"\x0a" + (short[key_bytes] if key_bytes < _SHORT else varint(key_bytes))
            key_field_bytes = len(key_prefix) + key_bytes
        value = record[value_start:]
        if len(value) != value_bytes:
            value_bytes = len(value)
            value_prefix = _value_prefix(value_bytes)
            value_field_bytes = len(value_prefix) + value_bytes
        size = key_field_bytes + header_fields_bytes + value_field_bytes
        length = short[size] if size < _SHORT else varint(size)
        parts += BLOCK_TAG, length, key_prefix, key, numbers, value_prefix, value, lease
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
        size = shift = 0
        while True:
            position += 1
            size |= (block[position] & 0x7F) << shift
            if block[position] < 0x80:
                break
            shift += 7
        position += 1 + size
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
def _value_prefix(size: int) -> bytes:
    return b"\x2a" + varint(size) if size else b""


def _lease_field(record: bytes) -> bytes:
    lease = record_lease(record)
    return b"\x30" + varint(lease % 2**64) if lease else b""
