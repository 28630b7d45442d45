"""Commands and batches as bytes, with the protobuf code, which nobody else knows.

What every write passes is written and read by hand (:mod:`anchor.fsm.encoding.fast_path`), everything else by
protobuf.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from google.protobuf.message import DecodeError

from anchor.fsm.commands import (
    ANY_TOKEN,
    KEY_TTL_MS_MAX,
    OWNER_BYTES_MAX,
    PLACES,
    SESSIONS_MAX,
    ByKey,
    CloseSession,
    Command,
    Compact,
    Condition,
    Ends,
    InSession,
    KeepAlive,
    Leap,
    OpenSession,
    SetAccess,
    Write,
    WriteFields,
)
from anchor.fsm.encoding.fast_path import (
    COMMAND_TAG,
    DELETE_TAG,
    PUT_TAG,
    decode_in_session,
    encode_by_key,
    encode_delete,
    encode_ends,
    encode_in_session,
    encode_put,
    read_writes,
    varint,
)
from anchor.fsm.encoding.transactions import decode_transaction, ends_of, message_of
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
_KEEPS_NO_PAST = b"\x30\x01"  # field 6, true
LIMITS_GRACE_SUFFIX = b"\x38\x01"  # field 7, true: see anchor.fsm.apply.lease_grace
DIGEST_OF_KEY_BYTES = 16
# Of the state machine's clock: what is reckoned from it has to fit into 64 bits too.
CLOCK_MS_MAX = 2**62


class Batch(NamedTuple):
    """A decoded batch. ``clock_ms`` is 0 if its leader put no time into it.

    ``revisions_by_clock``: changes have revisions, if it is not 0 (:mod:`anchor.fsm.mvcc.revision_bump`).

    Its commands are first the ``writes``, then the ``others``, which may be writes too.
    """

    origin: int
    number: int
    clock_ms: int
    writes: list[WriteFields]
    others: list[Command]
    revisions_by_clock: int
    keeps_no_past: bool
    limits_grace: bool


More: TypeAlias = "tuple[Condition | None, InSession | ByKey | None, Ends | None]"
"""What a write says besides its key and value: the last fields of ``Write``."""


def encode_write(write: Write) -> bytes:
    """One serialized command."""
    key, value, condition, once, ends = write
    command = encode_delete(key) if value is None else encode_put(key, value)
    return command + encode_more(condition, once, ends)


def encode_once(once: InSession | ByKey | None) -> bytes:
    """What makes a serialized write, or transaction, one that happens once, behind it."""
    if once is None:
        return b""
    return encode_by_key(*once) if isinstance(once, ByKey) else encode_in_session(*once)


def encode_condition(condition: Condition) -> bytes:
    """What makes a serialized put or delete one on a condition, behind it."""
    mod_indexes, absent, present = condition
    expected = _Condition(mod_indexes=mod_indexes, absent=absent, present=present)
    encoded: bytes = _Command(condition=expected).SerializeToString()
    return encoded


def encode_command(command: Command) -> bytes:
    """One serialized command of any kind."""
    if isinstance(command, Write):
        return encode_write(command)
    if isinstance(command, SetAccess):
        changes = [_AccessRecord(name=name, record=record) for name, record in command.changes]
        message = _Command(set_access=_SetAccess(version=command.version, changes=changes))
    else:
        message = _message_of(command)
    encoded: bytes = message.SerializeToString()
    if isinstance(command, Transaction):
        return encode_once(command.once) + encoded  # in the order of the fields' numbers
    return encoded


def _message_of(
    command: OpenSession | KeepAlive | CloseSession | Transaction | Compact | Leap,
) -> _Command:
    match command:
        case OpenSession():
            return _Command(open_session=_OpenSession(**command._asdict()))
        case KeepAlive():
            return _Command(keep_alive=_KeepAlive(**command._asdict()))
        case CloseSession():
            return _Command(close_session=_CloseSession(**command._asdict()))
        case Transaction():
            return _Command(transaction=message_of(command))
        case Compact():
            return _Command(compact=_Compact(**command._asdict()))
        case _:
            return _Command(leap=_Leap(**command._asdict()))


def decode_more(more: bytes) -> More:
    """Read what stands behind the key and the value of a serialized write."""
    found = _Command.FromString(more)
    return *_conditions(found), ends_of(found)


def encode_more(
    condition: Condition | None, once: InSession | ByKey | None, ends: Ends | None
) -> bytes:
    """Write it."""
    more = b"" if condition is None else encode_condition(condition)
    more += encode_once(once)
    return more if ends is None else more + encode_ends(ends)


def ends_of_write(command: bytes) -> Ends | None:
    """Read when the key of a serialized put ends."""
    return ends_of(_Command.FromString(command))


def decode_command(command: bytes) -> Command:
    """Read a serialized command of any kind; raises MalformedPayloadError."""
    return _decode_command(_Command.FromString(command))


def keys_written(commands: Sequence[bytes]) -> list[bytes]:
    """Give the keys of serialized writes; raises MalformedPayloadError if one is something else."""
    batch = decode_batch(encode_batch(0, 0, commands))
    keys = [write[0] for write in batch.writes]
    for command in batch.others:
        if not isinstance(command, Write):
            raise MalformedPayloadError("it is no write of a key")
        keys.append(command.key)
    return keys


def takes_space(command: bytes) -> bool:
    """Whether this serialized command stores a value, rather than freeing what one took."""
    if command[0] in (PUT_TAG, DELETE_TAG):
        return command[0] == PUT_TAG
    return _takes_space(_decode_command(_Command.FromString(command)))


def _takes_space(command: Command) -> bool:
    if isinstance(command, Transaction):
        return stores_values(command)
    return isinstance(command, Write) and command.value is not None


def batch_takes_space(payload: bytes) -> bool:
    """Whether an entry's payload has such a command. Raises MalformedPayloadError."""
    return _has_values(decode_batch(payload))


def may_wait(payloads: Sequence[bytes]) -> bool:
    """Whether these entries' payloads store values, and have no command about a session.

    A session that is to be kept alive would end meanwhile. Raises MalformedPayloadError.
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
    """Put serialized commands together as one entry's payload.

    ``origin`` (64 bits) is who gathered them, ``number`` (from 1) which of its batches this is.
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
    """What a leader puts behind a batch that has no time in it yet; alone it is one of its own."""
    return _CLOCK_TAG + varint(clock_ms)


def revisions_suffix(by_clock: int) -> bytes:
    """What a leader puts behind that: changes have revisions from this batch on.

    ``by_clock``, at least 1, is where they begin in a state that is not new.
    """
    return _REVISIONS_TAG + varint(by_clock)


def forgetful_suffix() -> bytes:
    """What it puts behind that, while a disk is short: nothing that is replaced is kept."""
    return _KEEPS_NO_PAST


def decode_batch(payload: bytes) -> Batch:
    """Read what ``encode_batch`` wrote; raises MalformedPayloadError for anything else.

    Also for anything *more*: a field or an operation that a newer version added must not be
    passed over, or members of different versions would make different states of one log.
    """
    return _decode(payload)[0]


def _decode(payload: bytes) -> tuple[Batch, _Batch, bytes]:
    """Read a batch; give also what was left to protobuf, before and after."""
    writes, begin = read_writes(payload)
    rest = payload[begin:]
    try:
        message = _Batch.FromString(rest)
    except DecodeError as error:
        raise MalformedPayloadError(f"not a batch: {error}") from None
    message.DiscardUnknownFields()
    if message.ByteSize() != len(rest):
        raise MalformedPayloadError("the batch has fields this version does not know")
    if message.clock_ms > CLOCK_MS_MAX:
        raise MalformedPayloadError(f"no clock gets to {message.clock_ms} ms")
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
    condition, once = _conditions(command)
    ends = ends_of(command)
    if operation == "put":
        return Write(command.put.key, command.put.value, condition, once, ends)
    if ends:
        raise MalformedPayloadError("a command says when a key ends, and writes none")
    if operation == "delete":
        return Write(command.delete.key, None, condition, once)
    if operation == "transaction" and condition is None:
        return decode_transaction(command.transaction)._replace(once=once)
    if condition or once:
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


# Those that have the same fields as their messages.
_PLAIN_COMMANDS: dict[str | None, type[OpenSession | KeepAlive | CloseSession | Compact | Leap]] = {
    "open_session": OpenSession,
    "keep_alive": KeepAlive,
    "close_session": CloseSession,
    "compact": Compact,
    "leap": Leap,
}


def _conditions(command: _Command) -> tuple[Condition | None, InSession | ByKey | None]:
    """On what conditions a write shall happen: only if, and only once."""
    condition: Condition | None = None
    if command.HasField("condition"):
        found = command.condition
        condition = Condition(tuple(found.mod_indexes), found.absent, found.present)
    in_session = command.in_session
    if not command.HasField("by_key"):
        return condition, decode_in_session(in_session) if in_session else None
    by_key = ByKey(command.by_key.digest, command.by_key.fingerprint, command.by_key.other_digest)
    for digest in (by_key.digest, by_key.other_digest or by_key.digest):
        if in_session or len(digest) != DIGEST_OF_KEY_BYTES:
            raise MalformedPayloadError(
                f"a write of a session and with a key, or a key's digest of {len(digest)} bytes"
            )
    return condition, by_key


def check_batch(payload: bytes) -> None:
    """Raise MalformedPayloadError for what no honest node would gather, or could not be applied.

    Only the leader that proposes a batch puts its time into it. And there is one way to write a
    batch: a shorter one, where there is any, would leave room for what this version does not know.
    """
    batch, known, rest = _decode(payload)
    if known.SerializeToString() != rest:
        raise MalformedPayloadError("the batch is not written as batches are")
    if batch.clock_ms or batch.revisions_by_clock or batch.keeps_no_past or batch.limits_grace:
        raise MalformedPayloadError(
            "a batch with a time, or revisions, that its leader did not put there"
        )
    count = len(batch.writes) + len(batch.others)
    if count > PLACES:
        raise MalformedPayloadError(f"a batch of {count} commands")
    for command in batch.others:
        _check(command)


def _check(command: Command) -> None:
    if isinstance(command, OpenSession) and not (
        0 < command.ttl_ms <= KEY_TTL_MS_MAX
        and 0 < command.max_sessions <= SESSIONS_MAX
        and command.token != ANY_TOKEN
        and len(command.owner) <= OWNER_BYTES_MAX
    ):
        raise MalformedPayloadError(f"a session that cannot be: {command}")
    if isinstance(command, Transaction):
        try:
            check_transaction(command)
        except InvalidTransactionError as error:
            raise MalformedPayloadError(f"a transaction that cannot be: {error}") from None
    if isinstance(command, Leap):
        raise MalformedPayloadError("only who brings an older state back may leap")
