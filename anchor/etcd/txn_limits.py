"""Counts the operations of an encoded ``TxnRequest`` before it is parsed.

An empty operation takes two bytes on the wire and many times that in memory.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.fsm.encoding.fast_path import read_varint
from anchor.fsm.transaction import MAX_OPERATIONS, MAX_TOTAL_OPERATIONS

if TYPE_CHECKING:
    from collections.abc import Iterator


_UNCHECKED_BYTES = 16 << 10
# A step is at most two fields: in its list and in a ``RequestOp``.
_MAX_FIELDS = 3 * MAX_TOTAL_OPERATIONS
_VARINT, _FIXED_64, _LENGTH_DELIMITED, _FIXED_32 = 0, 1, 2, 5
_OPERATION_LISTS = pb.TxnRequest.SUCCESS_FIELD_NUMBER, pb.TxnRequest.FAILURE_FIELD_NUMBER


def parse_txn(encoded: bytes) -> pb.TxnRequest:
    """Parse a request. Raises an EtcdError for too many operations, or protobuf's DecodeError."""
    if len(encoded) > _UNCHECKED_BYTES:
        with suppress(IndexError, ValueError):  # It is malformed, which the parser reports.
            _check_operations(encoded)
    return pb.TxnRequest.FromString(encoded)


def _check_operations(encoded: bytes) -> None:
    pending, total = [(True, 0, len(encoded))], 0  # Each is a ``TxnRequest`` or a ``RequestOp``.
    while pending:
        is_txn, start, end = pending.pop()
        for count, (number, *content) in enumerate(_fields(encoded, start, end), 1):
            total += 1
            if count > 3 * MAX_OPERATIONS or total > _MAX_FIELDS:
                raise server_error(Code.INVALID_ARGUMENT, "too many operations in txn request")
            if is_txn and number in _OPERATION_LISTS:
                pending.append((False, content[0], content[1]))
            elif not is_txn and number == pb.RequestOp.REQUEST_TXN_FIELD_NUMBER:
                pending.append((True, content[0], content[1]))


def _fields(encoded: bytes, offset: int, end: int) -> Iterator[tuple[int, int, int]]:
    """Yield the number of each field and the bounds of its content, which a scalar lacks."""
    while offset < end:
        tag, offset = read_varint(encoded, offset)
        wire_type, size = tag & 7, 0
        if wire_type == _LENGTH_DELIMITED:
            size, offset = read_varint(encoded, offset)
        elif wire_type == _VARINT:
            _, offset = read_varint(encoded, offset)
        else:
            offset += {_FIXED_64: 8, _FIXED_32: 4}.get(wire_type, 0)
        yield tag >> 3, offset, offset + size
        offset += size
