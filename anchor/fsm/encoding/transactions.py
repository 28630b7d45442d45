"""Converts transactions to and from protobuf messages."""

from __future__ import annotations

from anchor.fsm.commands import MAX_TTL_MS, SESSION_ID_BYTES
from anchor.fsm.errors import MalformedPayloadError
from anchor.fsm.fsm_pb2 import Command as _Command
from anchor.fsm.fsm_pb2 import Comparison as _Comparison
from anchor.fsm.fsm_pb2 import DeleteRange as _DeleteRange
from anchor.fsm.fsm_pb2 import Operation as _Operation
from anchor.fsm.fsm_pb2 import Range as _Range
from anchor.fsm.fsm_pb2 import Store as _Store
from anchor.fsm.fsm_pb2 import Transaction as _Transaction
from anchor.fsm.transaction import (
    Comparison,
    DeleteRange,
    Operation,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
)
from anchor.fsm.write_options import Lifetime


def transaction_to_message(transaction: Transaction) -> _Transaction:
    """Return the message for a transaction. Its deduplication marker is encoded separately."""
    return _Transaction(
        comparisons=map(_comparison_to_message, transaction.comparisons),
        success=map(_operation_to_message, transaction.success),
        failure=map(_operation_to_message, transaction.failure),
    )


def _comparison_to_message(comparison: Comparison) -> _Comparison:
    key, target, relation, operand, range_end = comparison
    message = _Comparison(
        relation=_Comparison.Relation.Name(relation),
        target=_Comparison.Target.Name(target),
        key=key,
        range_end=range_end,
    )
    if isinstance(operand, bytes):
        message.value = operand
    else:
        message.number = operand
    return message


def _operation_to_message(operation: Operation) -> _Operation:
    if isinstance(operation, Put):
        key, value, lifetime, keeps_ends = operation
        store = _Store(key=key, value=value, keeps_value=value is None, keeps_ends=keeps_ends)
        if lifetime is not None:
            store.ttl_ms, store.session = lifetime
        return _Operation(store=store)
    if isinstance(operation, DeleteRange):
        return _Operation(delete_range=_DeleteRange(**operation._asdict()))
    if isinstance(operation, Range):
        return _Operation(range=_Range(**operation._asdict()))
    return _Operation(transaction=transaction_to_message(operation))


def decode_lifetime(message: _Store | _Command) -> Lifetime | None:
    """Return the lifetime in a message, or None. Raises MalformedPayloadError."""
    ttl_ms, session = message.ttl_ms, message.session
    if not ttl_ms and not session:
        return None
    is_valid = not (ttl_ms and session) and ttl_ms <= MAX_TTL_MS
    if not is_valid or len(session) not in {0, SESSION_ID_BYTES}:
        raise MalformedPayloadError(
            f"invalid key lifetime: TTL of {ttl_ms} ms, session ID of {len(session)} bytes"
        )
    return Lifetime(ttl_ms, session)


def decode_transaction(message: _Transaction) -> Transaction:
    """Convert a message to a Transaction. Raises MalformedPayloadError."""
    return Transaction(
        tuple(map(_decode_comparison, message.comparisons)),
        tuple(map(_decode_operation, message.success)),
        tuple(map(_decode_operation, message.failure)),
    )


def _decode_comparison(message: _Comparison) -> Comparison:
    try:
        target, relation = Target(message.target), Relation(message.relation)
    except ValueError as error:
        raise MalformedPayloadError(f"a comparison this version does not know: {error}") from None
    operand = message.value if target is Target.VALUE else message.number
    return Comparison(message.key, target, relation, operand, message.range_end)


def _decode_operation(message: _Operation) -> Operation:
    operation = message.WhichOneof("operation")
    if operation == "store":
        store = message.store
        value = None if store.keeps_value else store.value
        return Put(store.key, value, decode_lifetime(store), store.keeps_ends)
    if operation == "delete_range":
        deleted = message.delete_range
        return DeleteRange(deleted.key, deleted.range_end, deleted.limit)
    if operation == "range":
        request = message.range
        return Range(request.key, request.range_end, request.revision)
    if operation == "transaction":
        return decode_transaction(message.transaction)
    raise MalformedPayloadError("a transaction has an operation this version does not know")
