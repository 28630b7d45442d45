"""Validates etcd transactions and converts them to state machine commands.

The checks run in the same order as in etcd, because clients compare the error messages.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd.errors import Code, failed
from anchor.etcd.services.lease import ends_by
from anchor.etcd.services.range import check_range
from anchor.fsm import (
    MOST_OPERATIONS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    Range,
    Relation,
    Store,
    Target,
    Transaction,
    check_transaction,
)
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.etcd import etcd_pb2 as pb
    from anchor.fsm import Operation

_WANTED = {
    Target.VERSION: "version",
    Target.CREATE_REVISION: "create_revision",
    Target.MOD_REVISION: "mod_revision",
    Target.VALUE: "value",
    Target.LEASE: "lease",
}


def transaction_of(request: pb.TxnRequest) -> Transaction:
    """Convert a request to a transaction. Raises an EtcdError if it is invalid."""
    transaction = _transaction_of(request, MOST_OPERATIONS)
    try:
        check_transaction(transaction)
    except InvalidTransactionError as error:
        # Each list is within its limit, so an error without a location is about the total.
        why = "duplicate key given" if error.place else "too many operations"
        raise failed(Code.INVALID_ARGUMENT, f"{why} in txn request") from None
    return transaction


def _transaction_of(request: pb.TxnRequest, most: int) -> Transaction:
    longest = max(len(request.compare), len(request.success), len(request.failure))
    if longest > most:
        raise failed(Code.INVALID_ARGUMENT, "too many operations in txn request")
    return Transaction(
        tuple([_comparison_of(each) for each in request.compare]),
        _operations_of(request.success, most - longest),
        _operations_of(request.failure, most - longest),
    )


def _comparison_of(compare: pb.Compare) -> Comparison:
    if not compare.key:
        raise failed(Code.INVALID_ARGUMENT, "key is not provided")
    try:
        target, relation = Target(compare.target), Relation(compare.result)
        wanted = getattr(compare, _WANTED[target])
    except (ValueError, KeyError):
        raise failed(Code.INVALID_ARGUMENT, "unknown comparison") from None
    return Comparison(compare.key, target, relation, wanted, compare.range_end)


def _operations_of(requests: Iterable[pb.RequestOp], most: int) -> tuple[Operation, ...]:
    return tuple([_operation_of(each, most) for each in requests])


def _operation_of(request: pb.RequestOp, most: int) -> Operation:
    kind = request.WhichOneof("request")
    if kind == "request_put":
        return store_of(request.request_put)
    if kind == "request_range":
        asked = request.request_range
        check_range(asked)
        return Range(asked.key, asked.range_end, max(0, asked.revision))
    if kind == "request_delete_range":
        return delete_of(request.request_delete_range)
    if kind == "request_txn":
        return _transaction_of(request.request_txn, most)
    raise failed(Code.INVALID_ARGUMENT, "key not found")


def store_of(request: pb.PutRequest) -> Store:
    """Convert a put to an operation. Raises an EtcdError if it is invalid."""
    check_put(request)
    value = None if request.ignore_value else request.value
    return Store(request.key, value, ends_by(request.lease), request.ignore_lease)


def check_put(request: pb.PutRequest) -> None:
    """Raise an EtcdError if the request is invalid."""
    if not request.key:
        raise failed(Code.INVALID_ARGUMENT, "key is not provided")
    if request.ignore_value and request.value:
        raise failed(Code.INVALID_ARGUMENT, "value is provided")
    if request.ignore_lease and request.lease:
        raise failed(Code.INVALID_ARGUMENT, "lease is provided")
    if len(request.key) > MAX_KEY_BYTES:  # the HTTP API could not read, delete or import such a key
        raise failed(Code.INVALID_ARGUMENT, "request is too large")


def puts_of(request: pb.TxnRequest) -> Iterator[pb.PutRequest]:
    """Yield the puts of both branches, including those of nested transactions."""
    for each in (*request.success, *request.failure):
        if each.HasField("request_put"):
            yield each.request_put
        elif each.HasField("request_txn"):
            yield from puts_of(each.request_txn)


def delete_of(request: pb.DeleteRangeRequest) -> DeleteRange:
    """Convert a delete to an operation. Raises an EtcdError if it is invalid."""
    if not request.key:
        raise failed(Code.INVALID_ARGUMENT, "key is not provided")
    return DeleteRange(request.key, request.range_end)


def previous_asked(request: pb.TxnRequest) -> Iterator[pb.PutRequest | pb.DeleteRangeRequest]:
    """Yield the writes with ``prev_kv`` in both branches, including nested transactions."""
    for each in (*request.success, *request.failure):
        if each.request_put.prev_kv:
            yield each.request_put
        elif each.request_delete_range.prev_kv:
            yield each.request_delete_range
        elif each.HasField("request_txn"):
            yield from previous_asked(each.request_txn)
