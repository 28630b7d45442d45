"""The cached result of a write, which is returned when the write is retried."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.fsm.commands import EXISTED, REPLAYED, Status
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm.commands import ResultFields

CachedResult: TypeAlias = tuple[int, int, int, int, int, int, bytes]
"""The request's fingerprint, followed by the ResultFields."""

CACHED_RESULT_FIELDS = 7

_SHORT = struct.Struct(">QBQQQ")  # no revision and no transaction counts
_LONG = struct.Struct(">QBQQQQH")  # the last field is the length of the counts


class Layout(NamedTuple):
    """One encoding of a cached result."""

    number: int  # the format byte of an idempotency key record with this encoding
    encode: Callable[[CachedResult], bytes]
    decode: Callable[[bytes, int], tuple[CachedResult, int]]
    """Returns the result at an offset and its end offset. Raises MalformedStateError."""


def _encode_short(cached: CachedResult) -> bytes:
    return _SHORT.pack(*cached[:5])


def _decode_short(record: bytes, offset: int) -> tuple[CachedResult, int]:
    fingerprint, flags, create_index, mod_index, version = _unpack(_SHORT, record, offset)
    return (fingerprint, flags, create_index, mod_index, version, 0, b""), offset + _SHORT.size


def _encode_long(cached: CachedResult) -> bytes:
    return _LONG.pack(*cached[:6], len(cached[6])) + cached[6]


def _decode_long(record: bytes, offset: int) -> tuple[CachedResult, int]:
    *numbers, counts_bytes = _unpack(_LONG, record, offset)
    counts_at = offset + _LONG.size
    counts = record[counts_at : counts_at + counts_bytes]
    fingerprint, flags, create_index, mod_index, version, revision = numbers
    cached = fingerprint, flags, create_index, mod_index, version, revision, counts
    return cached, counts_at + counts_bytes


def _unpack(layout: struct.Struct, record: bytes, offset: int) -> tuple[int, ...]:
    if len(record) < offset + layout.size:
        raise MalformedStateError(f"a cached result is truncated at {len(record)} bytes")
    numbers = layout.unpack_from(record, offset)
    if numbers[1] not in _CACHEABLE_FLAGS:
        raise MalformedStateError(f"a cached result has invalid flags {numbers[1]}")
    return numbers


LAYOUTS = {1: Layout(1, _encode_short, _decode_short), 2: Layout(2, _encode_long, _decode_long)}


def layout_for(cached: CachedResult) -> Layout:
    """Return the oldest layout that can represent the result."""
    return LAYOUTS[2 if cached[5] else 1]


def replay(fingerprint: int, cached: CachedResult) -> ResultFields:
    """Return the cached result marked as replayed, or REUSED if the fingerprint differs."""
    cached_fingerprint, flags, create_index, mod_index, version, revision, counts = cached
    if fingerprint != cached_fingerprint:
        return rejection(Status.REUSED)
    return flags | REPLAYED, create_index, mod_index, version, revision, counts


def rejection(status: Status) -> ResultFields:
    """Return the result of a command that was rejected without any effect."""
    return status << 1, 0, 0, 0, 0, b""


_CACHEABLE_FLAGS = {
    status << 1 | existed
    for status in (Status.DONE, Status.CONDITION_FAILED, Status.ABORTED)
    for existed in (0, EXISTED)
}
