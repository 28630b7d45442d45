"""Validates etcd's transactions and converts them to state machine commands.

The checks run in the same order as in etcd, because clients compare the error messages.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.services.lease import lease_expiry
from anchor.etcd.services.range import check_range
from anchor.fsm import (
    MAX_OPERATIONS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    check_transaction,
    session_id,
)
from anchor.fsm.encoding.updates import encode_update, number_of, split_update
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm import Operation


# By etcd's numbers. A target comes with the field of its operand.
_TARGETS = {
    each.value: (each, each.name.lower()) for each in Target if each is not Target.MOD_INDEX
}
_RELATIONS = {each.value: each for each in Relation}
_REQUEST_PUT_TAG = pb.RequestOp.REQUEST_PUT_FIELD_NUMBER << 3 | 2
_REQUEST_RANGE_TAG = pb.RequestOp.REQUEST_RANGE_FIELD_NUMBER << 3 | 2
_is_lease_field = re.compile(rb"\x18[\x80-\xff]{0,8}[\x01-\x7f]").fullmatch  # with a positive ID


def to_update_command(message: bytes) -> tuple[bytes, bytes] | None:
    """Convert an encoded request if it is an update (:mod:`anchor.fsm.encoding.updates`).

    Return the encoded command and its key.
    """
    parts = split_update(message, 0, len(message), _REQUEST_PUT_TAG, _REQUEST_RANGE_TAG)
    if parts is None:
        return None
    key, revision, value_start, value_end, options, reads = parts
    session = b""
    if options:
        if not _is_lease_field(options):
            return None
        session = session_id(number_of(options[1:]))
    value = memoryview(message)[value_start:value_end]
    return encode_update(key, revision, value, session, reads=reads), key


def to_transaction(request: pb.TxnRequest) -> Transaction:
    """Convert a request to a transaction. Raises an EtcdError if it is invalid."""
    transaction = _convert_transaction(request, MAX_OPERATIONS)
    try:
        check_transaction(transaction)
    except InvalidTransactionError as error:
        # Each list is within its limit, so an error without a location is about the total or depth.
        problem = "duplicate key given" if error.path else "too many operations"
        raise server_error(Code.INVALID_ARGUMENT, f"{problem} in txn request") from None
    return transaction


def _convert_transaction(request: pb.TxnRequest, max_operations: int) -> Transaction:
    compare, success, failure = request.compare, request.success, request.failure
    left = max_operations - max(len(compare), len(success), len(failure))
    if left < 0:
        raise server_error(Code.INVALID_ARGUMENT, "too many operations in txn request")
    # A repeated field has no iterator of its own, and a slice is faster than the generic one.
    return Transaction(
        tuple(map(_convert_comparison, compare[:])),
        _convert_branch(success[:], left),
        _convert_branch(failure[:], left),
    )


def _convert_comparison(compare: pb.Compare) -> Comparison:
    key = compare.key
    if not key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    try:
        (target, field), relation = _TARGETS[compare.target], _RELATIONS[compare.result]
    except KeyError:
        raise server_error(Code.INVALID_ARGUMENT, "unknown comparison") from None
    return Comparison(key, target, relation, getattr(compare, field), compare.range_end)


def _convert_branch(requests: list[pb.RequestOp], max_operations: int) -> tuple[Operation, ...]:
    operations: list[Operation] = []
    for request in requests:
        kind = request.WhichOneof("request")
        if kind == "request_put":
            operations.append(to_put_operation(request.request_put))
        elif kind == "request_range":
            operations.append(_to_range_operation(request.request_range))
        elif kind == "request_delete_range":
            operations.append(to_delete_operation(request.request_delete_range))
        elif kind == "request_txn":
            operations.append(_convert_transaction(request.request_txn, max_operations))
        else:
            raise server_error(Code.INVALID_ARGUMENT, "key not found")
    return tuple(operations)


def _to_range_operation(request: pb.RangeRequest) -> Range:
    check_range(request)
    return Range(request.key, request.range_end, max(0, request.revision))


def to_put_operation(request: pb.PutRequest) -> Put:
    """Convert a put to an operation. Raises an EtcdError if it is invalid."""
    key, ignore_value, ignore_lease = request.key, request.ignore_value, request.ignore_lease
    if not key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    if ignore_value and request.value:
        raise server_error(Code.INVALID_ARGUMENT, "value is provided")
    if ignore_lease and request.lease:
        raise server_error(Code.INVALID_ARGUMENT, "lease is provided")
    if len(key) > MAX_KEY_BYTES:  # the HTTP API could not read, delete or import such a key
        raise server_error(Code.INVALID_ARGUMENT, "request is too large")
    value = None if ignore_value else request.value
    return Put(key, value, lease_expiry(request.lease), ignore_lease)


def iter_puts(request: pb.TxnRequest) -> Iterator[pb.PutRequest]:
    """Yield the puts of both branches, including those of nested transactions."""
    for each in request.success[:] + request.failure[:]:
        if each.HasField("request_put"):
            yield each.request_put
        elif each.HasField("request_txn"):
            yield from iter_puts(each.request_txn)


def is_serializable(request: pb.TxnRequest) -> bool:
    """Return whether a read-only transaction has ranges, and all of them allow stale results.

    One with only comparisons has no way to ask for that, so it is linearizable.
    """
    flags = {each.serializable for each in iter_ranges(request)}
    return flags == {True}


def iter_ranges(request: pb.TxnRequest) -> Iterator[pb.RangeRequest]:
    """Yield the ranges of both branches, including those of nested transactions."""
    for each in request.success[:] + request.failure[:]:
        if each.HasField("request_range"):
            yield each.request_range
        elif each.HasField("request_txn"):
            yield from iter_ranges(each.request_txn)


def to_delete_operation(request: pb.DeleteRangeRequest) -> DeleteRange:
    """Convert a delete to an operation. Raises an EtcdError if it is invalid."""
    if not request.key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    return DeleteRange(request.key, request.range_end)


def writes_with_prev_kv(request: pb.TxnRequest) -> Iterator[pb.PutRequest | pb.DeleteRangeRequest]:
    """Yield the writes with ``prev_kv`` in both branches, including nested transactions."""
    for each in request.success[:] + request.failure[:]:
        kind = each.WhichOneof("request")  # Reading an unset field would build an empty message.
        if kind == "request_put" and each.request_put.prev_kv:
            yield each.request_put
        elif kind == "request_delete_range" and each.request_delete_range.prev_kv:
            yield each.request_delete_range
        elif kind == "request_txn":
            yield from writes_with_prev_kv(each.request_txn)
