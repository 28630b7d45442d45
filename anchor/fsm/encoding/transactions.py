"""Converts transactions to and from protobuf messages."""

from __future__ import annotations

from anchor.fsm.commands import KEY_TTL_MS_MAX, SESSION_ID_BYTES, Ends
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
    Range,
    Relation,
    Store,
    Target,
    Transaction,
)


def message_of(transaction: Transaction) -> _Transaction:
    """Return the message for a transaction. Its deduplication marker is encoded separately."""
    return _Transaction(
        comparisons=map(_comparison_message_of, transaction.comparisons),
        success=map(_operation_message_of, transaction.success),
        failure=map(_operation_message_of, transaction.failure),
    )


def _comparison_message_of(comparison: Comparison) -> _Comparison:
    key, target, relation, wanted, range_end = comparison
    message = _Comparison(
        relation=_Comparison.Relation.Name(relation),
        target=_Comparison.Target.Name(target),
        key=key,
        range_end=range_end,
    )
    if isinstance(wanted, bytes):
        message.value = wanted
    else:
        message.number = wanted
    return message


def _operation_message_of(operation: Operation) -> _Operation:
    if isinstance(operation, Store):
        key, value, ends, keeps_ends = operation
        store = _Store(key=key, value=value, keeps_value=value is None, keeps_ends=keeps_ends)
        if ends is not None:
            store.ttl_ms, store.session = ends
        return _Operation(store=store)
    if isinstance(operation, DeleteRange):
        return _Operation(delete_range=_DeleteRange(**operation._asdict()))
    if isinstance(operation, Range):
        return _Operation(range=_Range(**operation._asdict()))
    return _Operation(transaction=message_of(operation))


def ends_of(message: _Store | _Command) -> Ends | None:
    """Return the lifetime in a message, or None. Raises MalformedPayloadError."""
    ttl_ms, session = message.ttl_ms, message.session
    if not ttl_ms and not session:
        return None
    ends_once = not (ttl_ms and session) and ttl_ms <= KEY_TTL_MS_MAX
    if not ends_once or len(session) not in {0, SESSION_ID_BYTES}:
        raise MalformedPayloadError(
            f"invalid key lifetime: TTL of {ttl_ms} ms, session ID of {len(session)} bytes"
        )
    return Ends(ttl_ms, session)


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
    wanted = message.value if target is Target.VALUE else message.number
    return Comparison(message.key, target, relation, wanted, message.range_end)


def _decode_operation(message: _Operation) -> Operation:
    operation = message.WhichOneof("operation")
    if operation == "store":
        store = message.store
        value = None if store.keeps_value else store.value
        return Store(store.key, value, ends_of(store), store.keeps_ends)
    if operation == "delete_range":
        deleted = message.delete_range
        return DeleteRange(deleted.key, deleted.range_end, deleted.limit)
    if operation == "range":
        asked = message.range
        return Range(asked.key, asked.range_end, asked.revision)
    if operation == "transaction":
        return decode_transaction(message.transaction)
    raise MalformedPayloadError("a transaction has an operation this version does not know")
