"""Encodes, decodes and validates batches of commands, which are the payloads of log entries."""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple, cast

from google.protobuf.message import DecodeError

from anchor.fsm.attribution import decode_authors
from anchor.fsm.commands import (
    ANY_TOKEN,
    MAX_BATCH_COMMANDS,
    MAX_CLIENT_BYTES,
    MAX_OWNER_BYTES,
    MAX_SESSIONS,
    MAX_TTL_MS,
    BumpRevision,
    Command,
    OpenSession,
    SessionCommand,
    SetAccess,
    Write,
    WriteFields,
)
from anchor.fsm.encoding.commands import command_from_message, decode_transaction, stores_value
from anchor.fsm.encoding.fast_path import COMMAND_TAG, read_writes, varint
from anchor.fsm.encoding.updates import read_updates
from anchor.fsm.errors import MalformedPayloadError
from anchor.fsm.fsm_pb2 import Batch as _Batch
from anchor.fsm.transaction import InvalidTransactionError, Transaction, check_transaction

if TYPE_CHECKING:
    from collections.abc import Sequence

_COMMAND_TAG = bytes((COMMAND_TAG,))
_ORIGIN_TAG = b"\x11"  # field 2 of a batch, fixed 64 bits
_NUMBER_TAG = b"\x18"  # field 3, varint
_CLOCK_TAG = b"\x20"  # field 4, varint
_REVISIONS_TAG = b"\x28"  # field 5, varint
_NO_HISTORY = b"\x30\x01"  # field 6, true
LIMITS_GRACE_SUFFIX = b"\x38\x01"  # field 7, true: see anchor.fsm.apply.context
_AUTHORS_TAG = b"\x42"  # field 8, bytes
_WALL_TAG = b"\x49"  # field 9, fixed 64 bits
UNIQUE_ETAGS_SUFFIX = b"\x50\x01"  # field 10, true: see anchor.fsm.mvcc.revision_bump
FAST_DIGEST_SUFFIX = b"\x58\x01"  # field 11, true: see anchor.fsm.apply.batch
_pack_wall = struct.Struct("<cQ").pack
MAX_WALL_US = 253_402_128_000_000_000  # 9999-12-30, which is a valid date in every time zone
# Times derived from the state machine's clock must still fit in 64 bits.
MAX_CLOCK_MS = 2**62
MAX_BATCH_BYTES = (4 << 20) - (16 << 10)
"""Every release accepts peer messages of 4 MiB. The rest is for the suffixes and the framing."""


class Batch(NamedTuple):
    """A decoded batch.

    Its commands are ``writes`` followed by ``others``, which may include writes.

    ``clock_ms`` is 0 if the leader added no time. A non-zero ``revisions_by_clock`` enables
    revisions (:mod:`anchor.fsm.mvcc.revision_bump`). ``wall_us`` is the leader's Unix time, or 0.
    """

    origin: int
    number: int
    clock_ms: int
    writes: list[WriteFields]
    others: list[Command]
    revisions_by_clock: int
    skips_history: bool
    limits_grace: bool
    authors: bytes = b""
    wall_us: int = 0
    unique_etags: bool = False
    fast_digest: bool = False


type _Decoded = tuple[list[WriteFields], Sequence[Command | None], bytes]
"""The first writes of a batch, the commands after them, and the bytes that are left to protobuf.

None stands for a command among those bytes that has no field but its transaction.
"""

_CHECKED_KEY_BYTES = 128
_MAX_CHECKED_BATCHES, _MAX_CHECKED_BATCH_BYTES = 16, 576 << 10


class _CheckedBatches:
    """Keeps the commands of validated batches until they are applied, to decode them once.

    That saves 40% of the time to validate and decode ten transactions of three operations. A hit
    requires the same bytes, so all callers in a process can share one instance.
    """

    def __init__(self) -> None:
        self.entries: dict[bytes, tuple[bytes, _Decoded]] = {}  # by the payload's first bytes

    def add(self, payload: bytes, decoded: _Decoded) -> None:
        """Keep a payload of at least ``_CHECKED_KEY_BYTES`` with its commands."""
        if len(self.entries) >= _MAX_CHECKED_BATCHES:  # Rejected batches are never taken.
            self.entries.clear()
        self.entries[payload[:_CHECKED_KEY_BYTES]] = payload, decoded

    def take(self, payload: bytes) -> _Decoded | None:
        """Remove and return what is kept of a payload, which may have gained suffixes since."""
        checked_payload, decoded = self.entries.pop(payload[:_CHECKED_KEY_BYTES], (b"", None))
        if decoded is None or not payload.startswith(checked_payload):
            return None
        writes, others, fields = decoded
        return writes, others, fields + payload[len(checked_payload) :]


_checked = _CheckedBatches()
_decode_recent_authors = lru_cache(maxsize=4)(decode_authors)  # Consecutive batches repeat them.


def keys_written(commands: Sequence[bytes]) -> list[bytes]:
    """Return the keys of encoded writes. Raises MalformedPayloadError for other commands."""
    batch = decode_batch(encode_batch(0, 0, commands))
    keys = [key for key, _, _, _ in batch.writes]
    for command in batch.others:
        if not isinstance(command, Write):
            raise MalformedPayloadError("the command is not a put or delete")
        keys.append(command.key)
    return keys


def batch_takes_space(payload: bytes) -> bool:
    """Return whether any command in a batch may store a value. Raises MalformedPayloadError."""
    return _has_values(decode_batch(payload))


def changes_access(payload: bytes) -> bool:
    """Return whether a batch that has passed ``check_batch`` has a ``SetAccess``."""
    checked_payload, decoded = _checked.entries.get(payload[:_CHECKED_KEY_BYTES], (b"", None))
    if decoded is not None and checked_payload == payload:
        _, others, _ = decoded
        return SetAccess in map(type, others)
    _, _, rest = _read_common(payload)
    return any(command.HasField("set_access") for command in _Batch.FromString(rest).commands[:])


def may_delay(payloads: Sequence[bytes]) -> bool:
    """Return whether these batches store values and contain no session command.

    Only such batches may be delayed: a delayed keep-alive could let its session expire. Raises
    MalformedPayloadError.
    """
    batches = [*map(decode_batch, payloads)]
    return any(map(_has_values, batches)) and not any(
        isinstance(command, SessionCommand) for batch in batches for command in batch.others
    )


def _has_values(batch: Batch) -> bool:
    has_puts = any(value is not None for _, value, _, _ in batch.writes)
    return has_puts or any(map(stores_value, batch.others))


def encode_batch(
    origin: int, number: int, commands: Sequence[bytes], authors: bytes = b""
) -> bytes:
    """Combine encoded commands into the payload of one entry.

    ``origin`` (64 bits) identifies the process that built the batch, and ``number`` counts its
    batches from 1. ``authors`` comes from ``encode_authors``.
    """
    parts: list[bytes] = []
    for command in commands:
        parts += (_COMMAND_TAG, varint(len(command)), command)
    if origin:
        parts += (_ORIGIN_TAG, origin.to_bytes(8, "little"))
    if number:
        parts += (_NUMBER_TAG, varint(number))
    if authors:
        parts += (_AUTHORS_TAG, varint(len(authors)), authors)
    return b"".join(parts)


def clock_suffix(clock_ms: int) -> bytes:
    """Return the suffix with which the leader timestamps a batch. Alone, it is an empty batch."""
    return _CLOCK_TAG + varint(clock_ms)


def wall_suffix(unix_seconds: float) -> bytes:
    """Return the suffix with which the leader dates a batch."""
    wall_us = int(unix_seconds * 1_000_000)
    if not 0 < wall_us <= MAX_WALL_US:
        wall_us = 1 if wall_us <= 0 else MAX_WALL_US
    return _pack_wall(_WALL_TAG, wall_us)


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
    writes, commands, rest = (_checked.entries and _checked.take(payload)) or _read_common(payload)
    batch, _ = _decode_rest(writes, commands, rest)
    return batch


def _read_common(payload: bytes) -> _Decoded:
    """Decode the commands that have a hand-written codec."""
    writes, begin = read_writes(payload)
    if not payload.startswith(_COMMAND_TAG, begin):
        return writes, (), payload[begin:]
    updates, rest = read_updates(payload, begin)
    return writes, updates, rest


def _decode_rest(
    writes: list[WriteFields], decoded: Sequence[Command | None], rest: bytes
) -> tuple[Batch, _Batch]:
    """Complete a ``_Decoded`` batch with protobuf. Also return the message for ``rest``."""
    try:
        message = _Batch.FromString(rest)
    except DecodeError as error:
        raise MalformedPayloadError(f"not a batch: {error}") from None
    message.DiscardUnknownFields()
    if message.ByteSize() != len(rest):
        raise MalformedPayloadError("the batch has fields this version does not know")
    clock_ms = message.clock_ms
    if clock_ms > MAX_CLOCK_MS:
        raise MalformedPayloadError(f"the batch's clock of {clock_ms} ms is out of range")
    others = cast("list[Command]", [*decoded])  # A None occurs only with ``message.commands``.
    if message.commands:
        commands = iter(message.commands[:])
        others = [each or decode_transaction(next(commands).transaction) for each in decoded]
        others += map(command_from_message, commands)
    batch = Batch(
        message.origin,
        message.number,
        clock_ms,
        writes,
        others,
        message.revisions_by_clock,
        message.keeps_no_past,
        message.limits_grace,
        message.authors,
        message.wall_us,
        message.unique_etags,
        message.fast_digest,
    )
    return batch, message


def check_batch(payload: bytes) -> int:
    """Validate a batch, and return the number of its commands.

    Every batch passes here before it enters the log. Raises MalformedPayloadError if a correct node
    would not build this batch, or cannot receive or apply it.

    Only the proposing leader may add the clock and the other suffixes. The encoding must be
    canonical, because a shorter encoding could hide unknown fields from the length check in
    ``_decode_rest``.
    """
    size_bytes = len(payload)
    if size_bytes > MAX_BATCH_BYTES:
        raise MalformedPayloadError(
            f"its log entry would have {size_bytes} bytes, over the limit of {MAX_BATCH_BYTES}"
        )
    writes, commands, rest = _read_common(payload)
    batch, known = _decode_rest(writes, commands, rest)
    if known.SerializeToString() != rest:
        raise MalformedPayloadError("the batch is not canonically encoded")
    has_time = batch.clock_ms or batch.wall_us
    has_flags = batch.skips_history or batch.limits_grace or batch.unique_etags or batch.fast_digest
    if has_time or has_flags or batch.revisions_by_clock:
        raise MalformedPayloadError("the batch has a field that only the leader may set")
    count = len(batch.writes) + len(batch.others)
    if count > MAX_BATCH_COMMANDS:
        raise MalformedPayloadError(f"too many commands in a batch: {count}")
    _, positions = _decode_recent_authors(batch.authors)
    if positions and len(positions) != count:
        raise MalformedPayloadError(f"a batch has {count} commands but {len(positions)} authors")
    if known.commands:  # The hand-written codecs accept only valid commands.
        _check_commands(batch.others)
        del known.commands[:]
        rest = known.SerializeToString()
    if _CHECKED_KEY_BYTES <= size_bytes <= _MAX_CHECKED_BATCH_BYTES:
        _checked.add(payload, (writes, batch.others, rest))
    return count


def _check_commands(commands: list[Command]) -> None:
    for command in commands:
        if type(command) is Transaction:
            try:
                check_transaction(command)
            except InvalidTransactionError as error:
                raise MalformedPayloadError(f"invalid transaction: {error}") from None
        elif type(command) is OpenSession:
            _check_session(command)
        elif type(command) is BumpRevision:
            raise MalformedPayloadError("only a restore or recovery may bump the revision")


def _check_session(command: OpenSession) -> None:
    if not (
        0 < command.ttl_ms <= MAX_TTL_MS
        and 0 < command.max_sessions <= MAX_SESSIONS
        and command.token != ANY_TOKEN
        and len(command.owner) <= MAX_OWNER_BYTES
        and len(command.client.encode()) <= MAX_CLIENT_BYTES
    ):
        raise MalformedPayloadError(f"invalid session: {command}")
