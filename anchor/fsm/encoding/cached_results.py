"""The cached result of a write, which is returned when the write is retried."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.fsm.commands import EXISTED, REPLAYED, Status
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm.commands import ResultFields

Answer: TypeAlias = tuple[int, int, int, int, int, int, bytes]
"""The request's fingerprint, followed by the ResultFields."""

ANSWER_FIELDS = 7

LAYOUT = "QBQQQ"  # no revision and no transaction counts
LAYOUT_WITH_REVISION = "QBQQQQH"  # the last field is the length of the counts
_OLD = struct.Struct(">" + LAYOUT)
_NEW = struct.Struct(">" + LAYOUT_WITH_REVISION)


class Layout(NamedTuple):
    """One encoding of a cached result."""

    number: int  # the format byte of an idempotency key record with this encoding
    encode: Callable[[Answer], bytes]
    decode: Callable[[bytes, int], tuple[Answer, int]]
    """Returns the result at an offset and its end offset. Raises MalformedStateError."""


def _encode_old(answer: Answer) -> bytes:
    return _OLD.pack(*answer[:5])


def _decode_old(record: bytes, offset: int) -> tuple[Answer, int]:
    fingerprint, flags, create_index, mod_index, version = _unpack(_OLD, record, offset)
    return (fingerprint, flags, create_index, mod_index, version, 0, b""), offset + _OLD.size


def _encode_new(answer: Answer) -> bytes:
    return _NEW.pack(*answer[:6], len(answer[6])) + answer[6]


def _decode_new(record: bytes, offset: int) -> tuple[Answer, int]:
    *numbers, counts_bytes = _unpack(_NEW, record, offset)
    counts_at = offset + _NEW.size
    counts = record[counts_at : counts_at + counts_bytes]
    fingerprint, flags, create_index, mod_index, version, revision = numbers
    answer = fingerprint, flags, create_index, mod_index, version, revision, counts
    return answer, counts_at + counts_bytes


def _unpack(layout: struct.Struct, record: bytes, offset: int) -> tuple[int, ...]:
    if len(record) < offset + layout.size:
        raise MalformedStateError(f"a cached result is truncated at {len(record)} bytes")
    numbers = layout.unpack_from(record, offset)
    if numbers[1] not in _REMEMBERED:
        raise MalformedStateError(f"a cached result has invalid flags {numbers[1]}")
    return numbers


LAYOUTS = {
    layout.number: layout
    for layout in (Layout(1, _encode_old, _decode_old), Layout(2, _encode_new, _decode_new))
}


def layout_for(answer: Answer) -> Layout:
    """Return the oldest layout that can represent the result."""
    return LAYOUTS[2 if answer[5] else 1]


def replay(fingerprint: int, answer: Answer) -> ResultFields:
    """Return the cached result marked as replayed, or REUSED if the fingerprint differs."""
    remembered, flags, create_index, mod_index, version, revision, counts = answer
    if fingerprint != remembered:
        return refusal(Status.REUSED)
    return flags | REPLAYED, create_index, mod_index, version, revision, counts


def refusal(status: Status) -> ResultFields:
    """Return the result of a command that was rejected without any effect."""
    return status << 1, 0, 0, 0, 0, b""


_REMEMBERED = {
    status << 1 | existed
    for status in (Status.DONE, Status.CONDITION_FAILED, Status.IMPOSSIBLE)
    for existed in (0, EXISTED)
}
