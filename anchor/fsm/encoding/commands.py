"""Encodes and decodes single commands.

Common writes use the hand-written codec in :mod:`anchor.fsm.encoding.fast_path`.

Every member decodes every transaction, so their conversion avoids what is slow in Python:
constructors of messages, enums and named tuples. Messages are filled in place, which also copies a
value only once.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING

from anchor.fsm.commands import (
    MAX_TTL_MS,
    SESSION_ID_BYTES,
    BumpRevision,
    CloseSession,
    Command,
    Compact,
    KeepAlive,
    OpenSession,
    SessionCommand,
    SetAccess,
    Write,
)
from anchor.fsm.encoding.fast_path import (
    DELETE_TAG,
    PUT_TAG,
    decode_session_sequence,
    encode_delete,
    encode_idempotency_key,
    encode_lifetime,
    encode_put,
    encode_session_sequence,
)
from anchor.fsm.errors import MalformedPayloadError
from anchor.fsm.fsm_pb2 import Command as _Command
from anchor.fsm.fsm_pb2 import Condition as _Condition
from anchor.fsm.transaction import (
    Comparison,
    DeleteRange,
    Operation,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    contains,
)
from anchor.fsm.write_options import Condition, Dedup, IdempotencyKey, Lifetime

if TYPE_CHECKING:
    from typing import Any

    from anchor.fsm.fsm_pb2 import Comparison as _Comparison
    from anchor.fsm.fsm_pb2 import Operation as _Operation
    from anchor.fsm.fsm_pb2 import Store as _Store
    from anchor.fsm.fsm_pb2 import Transaction as _Transaction

IDEMPOTENCY_DIGEST_BYTES = 16
type WriteOptions = tuple[Condition | None, Dedup | None, Lifetime | None]
"""The fields of a ``Write`` after its key and value."""


def encode_write(write: Write) -> bytes:
    """Encode a put or delete with its options."""
    key, value, condition, dedup, lifetime = write
    command = encode_delete(key) if value is None else encode_put(key, value)
    return command + encode_write_options(condition, dedup, lifetime)


def encode_dedup(dedup: Dedup | None) -> bytes:
    """Return the suffix that makes an encoded write or transaction exactly-once."""
    if dedup is None:
        return b""
    if isinstance(dedup, IdempotencyKey):
        return encode_idempotency_key(*dedup)
    return encode_session_sequence(*dedup)


def encode_condition(condition: Condition) -> bytes:
    """Return the suffix that makes an encoded put or delete conditional."""
    mod_indexes, absent, present = condition
    expected = _Condition(mod_indexes=mod_indexes, absent=absent, present=present)
    encoded: bytes = _Command(condition=expected).SerializeToString()
    return encoded


def encode_command(command: Command) -> bytes:
    """Encode a command of any type."""
    if isinstance(command, Write):
        return encode_write(command)
    if isinstance(command, Transaction):  # the suffix goes first, in field number order
        message = _Command()
        fill_transaction(message.transaction, command)
        return encode_dedup(command.dedup) + message.SerializeToString()
    if isinstance(command, SetAccess):
        changes = [{"name": name, "record": record} for name, record in command.changes]
        message = _Command(set_access={"version": command.version, "changes": changes})
    else:
        message = _Command(**{_FIELD_NAMES[type(command)]: command._asdict()})  # type: ignore[arg-type]
    return message.SerializeToString()


def decode_write_options(options: bytes) -> WriteOptions:
    """Decode the part of an encoded write that follows its key and value."""
    return _options_of(_Command.FromString(options))


def encode_write_options(
    condition: Condition | None, dedup: Dedup | None, lifetime: Lifetime | None
) -> bytes:
    """Encode the part of a write that follows its key and value."""
    options = b"" if condition is None else encode_condition(condition)
    options += encode_dedup(dedup)
    return options if lifetime is None else options + encode_lifetime(lifetime)


def lifetime_of_write(command: bytes) -> Lifetime | None:
    """Return the lifetime of an encoded put, or None."""
    return decode_lifetime(_Command.FromString(command))


def decode_command(command: bytes) -> Command:
    """Decode a command of any type. Raises MalformedPayloadError."""
    return command_from_message(_Command.FromString(command))


# A node sees the same renewal every few seconds, with cold CPU caches.
_CACHED_RENEWALS = 10_000
_KEEP_ALIVE_TAG = b"\x22"
_decode_cached = lru_cache(_CACHED_RENEWALS)(decode_command)


@lru_cache(_CACHED_RENEWALS)
def encode_renewal(session: int, token: int) -> bytes:
    """Encode a ``KeepAlive``."""
    return encode_command(KeepAlive(session, token))


def decode_renewal(command: bytes) -> KeepAlive | None:
    """Decode a command that this node has encoded, or return None if it is no ``KeepAlive``."""
    decoded = _decode_cached(command) if command.startswith(_KEEP_ALIVE_TAG) else None
    return decoded if isinstance(decoded, KeepAlive) else None


def takes_space(command: bytes) -> bool:
    """Return whether an encoded command may store a value, and so needs disk space."""
    if command[0] in (PUT_TAG, DELETE_TAG):
        return command[0] == PUT_TAG
    return stores_value(command_from_message(_Command.FromString(command)))


def stores_value(command: Command) -> bool:
    """Return whether a command may store a value."""
    if isinstance(command, Transaction):
        return contains(command, Put)
    return isinstance(command, Write) and command.value is not None


def command_from_message(command: _Command) -> Command:
    """Convert a protobuf message to a command. Raises MalformedPayloadError."""
    operation = command.WhichOneof("operation")
    condition, dedup, lifetime = _options_of(command)
    if operation == "put":
        put = command.put
        return Write(put.key, put.value, condition, dedup, lifetime)
    if lifetime:
        raise MalformedPayloadError("only a put can have a TTL or a session")
    if operation == "delete":
        return Write(command.delete.key, None, condition, dedup, None)
    if operation == "transaction" and condition is None:
        return decode_transaction(command.transaction, dedup)
    if condition or dedup:
        raise MalformedPayloadError("a command has conditions that only a write can have")
    if operation == "set_access":
        changes = tuple((each.name, each.record) for each in command.set_access.changes)
        return SetAccess(command.set_access.version, changes)
    if operation == "keep_alive":  # too frequent for the generic conversion
        renewal = command.keep_alive
        return KeepAlive(renewal.session, renewal.token)
    kind = _PLAIN_COMMANDS.get(operation)
    if kind is None:
        raise MalformedPayloadError("the batch has an operation this version does not know")
    message = getattr(command, operation)
    return kind(*(getattr(message, field) for field in kind._fields))


# Commands whose fields have the same names as those of their protobuf messages.
_PLAIN_COMMANDS: dict[str | None, type[SessionCommand | Compact | BumpRevision]] = {
    "open_session": OpenSession,
    "keep_alive": KeepAlive,
    "close_session": CloseSession,
    "compact": Compact,
    "leap": BumpRevision,
}
_FIELD_NAMES: dict[type, str] = {kind: str(name) for name, kind in _PLAIN_COMMANDS.items()}


def _options_of(command: _Command) -> WriteOptions:
    lifetime = decode_lifetime(command)
    condition: Condition | None = None
    if command.HasField("condition"):
        message = command.condition
        condition = Condition(tuple(message.mod_indexes[:]), message.absent, message.present)
    in_session = command.in_session
    if not command.HasField("by_key"):
        return condition, decode_session_sequence(in_session) if in_session else None, lifetime
    key = command.by_key
    by_key = IdempotencyKey(key.digest, key.fingerprint, key.other_digest)
    for digest in (by_key.digest, by_key.other_digest or by_key.digest):
        if in_session or len(digest) != IDEMPOTENCY_DIGEST_BYTES:
            raise MalformedPayloadError(
                f"an idempotency key with a session, or with a digest of {len(digest)} bytes"
            )
    return condition, by_key, lifetime


_TARGETS = {each.value: each for each in Target}
_RELATIONS = {each.value: each for each in Relation}
_VALUE = Target.VALUE


def fill_transaction(message: _Transaction, transaction: Transaction) -> None:
    """Write a transaction into an empty message. Its deduplication marker is encoded separately."""
    comparisons, success, failure, _ = transaction
    message.SetInParent()
    for key, target, relation, operand, range_end in comparisons:
        comparison: Any = message.comparisons.add()  # The stubs accept only protobuf's own enums.
        comparison.key, comparison.target = key, target
        if relation:
            comparison.relation = relation
        if range_end:
            comparison.range_end = range_end
        if isinstance(operand, bytes):
            comparison.value = operand
        else:
            comparison.number = operand
    for operation in success:
        _fill_operation(message.success.add(), operation)
    for operation in failure:
        _fill_operation(message.failure.add(), operation)


def _fill_operation(message: _Operation, operation: Operation) -> None:
    if type(operation) is Put:
        store = message.store
        store.key, value, lifetime, keeps_lifetime = operation
        if value is None:
            store.keeps_value = True
        else:
            store.value = value
        if lifetime is not None:
            store.ttl_ms, store.session = lifetime
        if keeps_lifetime:
            store.keeps_ends = True
    elif type(operation) is Range:
        read = message.range
        read.key, read.range_end, read.revision = operation
    elif type(operation) is Transaction:
        fill_transaction(message.transaction, operation)
    else:
        deleted = message.delete_range
        deleted.key, deleted.range_end, deleted.limit = operation  # type: ignore[misc]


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


def decode_transaction(message: _Transaction, dedup: Dedup | None = None) -> Transaction:
    """Convert a message to a Transaction. Raises MalformedPayloadError."""
    # A repeated field has no iterator of its own, and a slice is faster than the generic one.
    return Transaction(
        tuple(map(_decode_comparison, message.comparisons[:])),
        tuple(map(_decode_operation, message.success[:])),
        tuple(map(_decode_operation, message.failure[:])),
        dedup,
    )


def _decode_comparison(message: _Comparison) -> Comparison:
    try:
        target, relation = _TARGETS[message.target], _RELATIONS[message.relation]
    except KeyError as error:
        raise MalformedPayloadError(f"a comparison this version does not know: {error}") from None
    operand = message.value if target is _VALUE else message.number
    return Comparison(message.key, target, relation, operand, message.range_end)


def _decode_operation(message: _Operation) -> Operation:
    kind = message.WhichOneof("operation")
    if kind == "store":
        store = message.store
        value = None if store.keeps_value else store.value
        return Put(store.key, value, decode_lifetime(store), store.keeps_ends)
    if kind == "range":
        read = message.range
        return Range(read.key, read.range_end, read.revision)
    if kind == "delete_range":
        deleted = message.delete_range
        return DeleteRange(deleted.key, deleted.range_end, deleted.limit)
    if kind == "transaction":
        return decode_transaction(message.transaction)
    raise MalformedPayloadError("a transaction has an operation this version does not know")
