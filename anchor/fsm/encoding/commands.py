"""Encodes and decodes commands and batches, and hides protobuf from the rest of the code.

Common writes use the hand-written codec in :mod:`anchor.fsm.encoding.fast_path`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from google.protobuf.message import DecodeError

from anchor.fsm.commands import (
    ANY_TOKEN,
    MAX_BATCH_COMMANDS,
    MAX_OWNER_BYTES,
    MAX_SESSIONS,
    MAX_TTL_MS,
    BumpRevision,
    CloseSession,
    Command,
    Compact,
    Condition,
    IdempotencyKey,
    KeepAlive,
    Lifetime,
    OpenSession,
    SessionSequence,
    SetAccess,
    Write,
    WriteFields,
)
from anchor.fsm.encoding.fast_path import (
    COMMAND_TAG,
    DELETE_TAG,
    PUT_TAG,
    decode_session_sequence,
    encode_delete,
    encode_idempotency_key,
    encode_lifetime,
    encode_put,
    encode_session_sequence,
    read_writes,
    varint,
)
from anchor.fsm.encoding.transactions import (
    decode_lifetime,
    decode_transaction,
    transaction_to_message,
)
from anchor.fsm.errors import MalformedPayloadError
from anchor.fsm.fsm_pb2 import AccessRecord as _AccessRecord
from anchor.fsm.fsm_pb2 import Batch as _Batch
from anchor.fsm.fsm_pb2 import CloseSession as _CloseSession
from anchor.fsm.fsm_pb2 import Command as _Command
from anchor.fsm.fsm_pb2 import Compact as _Compact
from anchor.fsm.fsm_pb2 import Condition as _Condition
from anchor.fsm.fsm_pb2 import KeepAlive as _KeepAlive
from anchor.fsm.fsm_pb2 import Leap as _Leap
from anchor.fsm.fsm_pb2 import OpenSession as _OpenSession
from anchor.fsm.fsm_pb2 import SetAccess as _SetAccess
from anchor.fsm.transaction import (
    InvalidTransactionError,
    Transaction,
    check_transaction,
    stores_values,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

_COMMAND_TAG = bytes((COMMAND_TAG,))
_ORIGIN_TAG = b"\x11"  # field 2 of a batch, fixed 64 bits
_NUMBER_TAG = b"\x18"  # field 3, varint
_CLOCK_TAG = b"\x20"  # field 4, varint
_REVISIONS_TAG = b"\x28"  # field 5, varint
_NO_HISTORY = b"\x30\x01"  # field 6, true
LIMITS_GRACE_SUFFIX = b"\x38\x01"  # field 7, true: see anchor.fsm.apply.lease_grace
IDEMPOTENCY_DIGEST_BYTES = 16
# Times derived from the state machine's clock must still fit in 64 bits.
MAX_CLOCK_MS = 2**62


class Batch(NamedTuple):
    """A decoded batch.

    Its commands are ``writes`` followed by ``others``, which may include writes.

    ``clock_ms`` is 0 if the leader added no time. A non-zero ``revisions_by_clock`` enables
    revisions (:mod:`anchor.fsm.mvcc.revision_bump`).
    """

    origin: int
    number: int
    clock_ms: int
    writes: list[WriteFields]
    others: list[Command]
    revisions_by_clock: int
    skips_history: bool
    limits_grace: bool


WriteOptions: TypeAlias = (
    "tuple[Condition | None, SessionSequence | IdempotencyKey | None, Lifetime | None]"
)
"""The fields of a ``Write`` after its key and value."""


def encode_write(write: Write) -> bytes:
    """Encode a put or delete with its options."""
    key, value, condition, dedup, lifetime = write
    command = encode_delete(key) if value is None else encode_put(key, value)
    return command + encode_write_options(condition, dedup, lifetime)


def encode_dedup(dedup: SessionSequence | IdempotencyKey | None) -> bytes:
    """Return the suffix that makes an encoded write or transaction exactly-once."""
    if dedup is None:
        return b""
    return (
        encode_idempotency_key(*dedup)
        if isinstance(dedup, IdempotencyKey)
        else encode_session_sequence(*dedup)
    )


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
    if isinstance(command, SetAccess):
        changes = [_AccessRecord(name=name, record=record) for name, record in command.changes]
        message = _Command(set_access=_SetAccess(version=command.version, changes=changes))
    else:
        message = _to_message(command)
    encoded: bytes = message.SerializeToString()
    if isinstance(command, Transaction):
        return encode_dedup(command.dedup) + encoded  # in field number order
    return encoded


def _to_message(
    command: OpenSession | KeepAlive | CloseSession | Transaction | Compact | BumpRevision,
) -> _Command:
    match command:
        case OpenSession():
            return _Command(open_session=_OpenSession(**command._asdict()))
        case KeepAlive():
            return _Command(keep_alive=_KeepAlive(**command._asdict()))
        case CloseSession():
            return _Command(close_session=_CloseSession(**command._asdict()))
        case Transaction():
            return _Command(transaction=transaction_to_message(command))
        case Compact():
            return _Command(compact=_Compact(**command._asdict()))
        case _:
            return _Command(leap=_Leap(**command._asdict()))


def decode_write_options(options: bytes) -> WriteOptions:
    """Decode the part of an encoded write that follows its key and value."""
    message = _Command.FromString(options)
    return *_conditions(message), decode_lifetime(message)


def encode_write_options(
    condition: Condition | None,
    dedup: SessionSequence | IdempotencyKey | None,
    lifetime: Lifetime | None,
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
    return _decode_command(_Command.FromString(command))


def keys_written(commands: Sequence[bytes]) -> list[bytes]:
    """Return the keys of encoded writes. Raises MalformedPayloadError for other commands."""
    batch = decode_batch(encode_batch(0, 0, commands))
    keys = [write[0] for write in batch.writes]
    for command in batch.others:
        if not isinstance(command, Write):
            raise MalformedPayloadError("the command is not a put or delete")
        keys.append(command.key)
    return keys


def takes_space(command: bytes) -> bool:
    """Return whether an encoded command may store a value, and so needs disk space."""
    if command[0] in (PUT_TAG, DELETE_TAG):
        return command[0] == PUT_TAG
    return _takes_space(_decode_command(_Command.FromString(command)))


def _takes_space(command: Command) -> bool:
    if isinstance(command, Transaction):
        return stores_values(command)
    return isinstance(command, Write) and command.value is not None


def batch_takes_space(payload: bytes) -> bool:
    """Return whether any command in a batch may store a value. Raises MalformedPayloadError."""
    return _has_values(decode_batch(payload))


def may_delay(payloads: Sequence[bytes]) -> bool:
    """Return whether these batches store values and contain no session command.

    Only such batches may be delayed: a delayed keep-alive could let its session expire. Raises
    MalformedPayloadError.
    """
    batches = [*map(decode_batch, payloads)]
    return any(map(_has_values, batches)) and not any(
        isinstance(command, OpenSession | KeepAlive | CloseSession)
        for batch in batches
        for command in batch.others
    )


def _has_values(batch: Batch) -> bool:
    return any(write[1] is not None for write in batch.writes) or any(
        map(_takes_space, batch.others)
    )


def encode_batch(origin: int, number: int, commands: Sequence[bytes]) -> bytes:
    """Combine encoded commands into the payload of one entry.

    ``origin`` (64 bits) identifies the process that built the batch, and ``number`` counts its
    batches from 1.
    """
    parts: list[bytes] = []
    for command in commands:
        parts += (_COMMAND_TAG, varint(len(command)), command)
    if origin:
        parts += (_ORIGIN_TAG, origin.to_bytes(8, "little"))
    if number:
        parts += (_NUMBER_TAG, varint(number))
    return b"".join(parts)


def clock_suffix(clock_ms: int) -> bytes:
    """Return the suffix with which the leader timestamps a batch. Alone, it is an empty batch."""
    return _CLOCK_TAG + varint(clock_ms)


def revisions_suffix(by_clock: int) -> bytes:
    """Return the suffix, after the clock, that enables revisions from this batch on.

    ``by_clock`` (at least 1) is the first revision if the store is not new.
    """
    return _REVISIONS_TAG + varint(by_clock)


def no_history_suffix() -> bytes:
    """Return the suffix, after the revisions, that disables history while disk space is low."""
    return _NO_HISTORY


def decode_batch(payload: bytes) -> Batch:
    """Decode the output of ``encode_batch``. Raises MalformedPayloadError for invalid input.

    Unknown fields and operations are errors too. If they were ignored, members of different
    versions would derive different states from the same log.
    """
    return _decode(payload)[0]


def _decode(payload: bytes) -> tuple[Batch, _Batch, bytes]:
    """Decode a batch. Also return the part that protobuf parsed, as a message and as bytes."""
    writes, begin = read_writes(payload)
    rest = payload[begin:]
    try:
        message = _Batch.FromString(rest)
    except DecodeError as error:
        raise MalformedPayloadError(f"not a batch: {error}") from None
    message.DiscardUnknownFields()
    if message.ByteSize() != len(rest):
        raise MalformedPayloadError("the batch has fields this version does not know")
    if message.clock_ms > MAX_CLOCK_MS:
        raise MalformedPayloadError(f"the batch's clock of {message.clock_ms} ms is out of range")
    others = [_decode_command(command) for command in message.commands]
    batch = Batch(
        message.origin,
        message.number,
        message.clock_ms,
        writes,
        others,
        message.revisions_by_clock,
        message.keeps_no_past,
        message.limits_grace,
    )
    return batch, message, rest


def _decode_command(command: _Command) -> Command:
    operation = command.WhichOneof("operation")
    condition, dedup = _conditions(command)
    lifetime = decode_lifetime(command)
    if operation == "put":
        return Write(command.put.key, command.put.value, condition, dedup, lifetime)
    if lifetime:
        raise MalformedPayloadError("only a put can have a TTL or a session")
    if operation == "delete":
        return Write(command.delete.key, None, condition, dedup)
    if operation == "transaction" and condition is None:
        return decode_transaction(command.transaction)._replace(dedup=dedup)
    if condition or dedup:
        raise MalformedPayloadError("a command has conditions that only a write can have")
    if operation == "set_access":
        changes = command.set_access.changes
        return SetAccess(
            command.set_access.version, tuple((each.name, each.record) for each in changes)
        )
    kind = _PLAIN_COMMANDS.get(operation)
    if kind is None:
        raise MalformedPayloadError("the batch has an operation this version does not know")
    message = getattr(command, operation)
    return kind(*(getattr(message, field) for field in kind._fields))


# Commands whose fields have the same names as those of their protobuf messages.
_PLAIN_COMMANDS: dict[
    str | None, type[OpenSession | KeepAlive | CloseSession | Compact | BumpRevision]
] = {
    "open_session": OpenSession,
    "keep_alive": KeepAlive,
    "close_session": CloseSession,
    "compact": Compact,
    "leap": BumpRevision,
}


def _conditions(
    command: _Command,
) -> tuple[Condition | None, SessionSequence | IdempotencyKey | None]:
    """Return a command's precondition and deduplication marker."""
    condition: Condition | None = None
    if command.HasField("condition"):
        message = command.condition
        condition = Condition(tuple(message.mod_indexes), message.absent, message.present)
    in_session = command.in_session
    if not command.HasField("by_key"):
        return condition, decode_session_sequence(in_session) if in_session else None
    by_key = IdempotencyKey(
        command.by_key.digest, command.by_key.fingerprint, command.by_key.other_digest
    )
    for digest in (by_key.digest, by_key.other_digest or by_key.digest):
        if in_session or len(digest) != IDEMPOTENCY_DIGEST_BYTES:
            raise MalformedPayloadError(
                f"an idempotency key with a session, or with a digest of {len(digest)} bytes"
            )
    return condition, by_key


def check_batch(payload: bytes) -> None:
    """Raise MalformedPayloadError if a correct node would not build this batch, or cannot apply it.

    Only the proposing leader may add the clock and the other suffixes. The encoding must be
    canonical, because a shorter encoding could hide unknown fields from the length check in
    ``_decode``.
    """
    batch, known, rest = _decode(payload)
    if known.SerializeToString() != rest:
        raise MalformedPayloadError("the batch is not canonically encoded")
    if batch.clock_ms or batch.revisions_by_clock or batch.skips_history or batch.limits_grace:
        raise MalformedPayloadError(
            "the batch has a clock or other field that only the leader may set"
        )
    count = len(batch.writes) + len(batch.others)
    if count > MAX_BATCH_COMMANDS:
        raise MalformedPayloadError(f"too many commands in a batch: {count}")
    for command in batch.others:
        _check(command)


def _check(command: Command) -> None:
    if isinstance(command, OpenSession) and not (
        0 < command.ttl_ms <= MAX_TTL_MS
        and 0 < command.max_sessions <= MAX_SESSIONS
        and command.token != ANY_TOKEN
        and len(command.owner) <= MAX_OWNER_BYTES
    ):
        raise MalformedPayloadError(f"invalid session: {command}")
    if isinstance(command, Transaction):
        try:
            check_transaction(command)
        except InvalidTransactionError as error:
            raise MalformedPayloadError(f"invalid transaction: {error}") from None
    if isinstance(command, BumpRevision):
        raise MalformedPayloadError("only a restore or recovery may bump the revision")
