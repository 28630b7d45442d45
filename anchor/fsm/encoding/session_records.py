"""Encodes and decodes session records. :mod:`anchor.fsm` documents the formats."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from anchor.fsm.commands import EXISTED, REPLAYED, RESULT_REVISION, ResultFields, Status
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable


type CachedResult = tuple[int, int, int, int, int, int, bytes]
"""The result for a retried write: the request's fingerprint, followed by the ResultFields."""

CACHED_RESULT_FIELDS = 7
_FINGERPRINT: Final = 0
_FLAGS: Final = 1
_REVISION: Final = 5
_COUNTS: Final = 6

_SHORT = struct.Struct(">QBQQQ")  # no revision and no transaction counts
_LONG = struct.Struct(">QBQQQQH")  # the last field is the length of the counts


class Layout(NamedTuple):
    """One encoding of a cached result."""

    number: int  # the format byte of an idempotency key record with this encoding
    encode: Callable[[CachedResult], bytes]
    decode: Callable[[bytes, int], tuple[CachedResult, int]]
    """Returns the result at an offset and its end offset. Raises MalformedStateError."""


def _encode_short(cached: CachedResult) -> bytes:
    return _SHORT.pack(*cached[:_REVISION])


def _decode_short(record: bytes, offset: int) -> tuple[CachedResult, int]:
    fingerprint, flags, create_index, mod_index, version = _unpack(_SHORT, record, offset)
    return (fingerprint, flags, create_index, mod_index, version, 0, b""), offset + _SHORT.size


def _encode_long(cached: CachedResult) -> bytes:
    return _LONG.pack(*cached[:_COUNTS], len(cached[_COUNTS])) + cached[_COUNTS]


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
    if numbers[_FLAGS] not in _CACHEABLE_FLAGS:
        raise MalformedStateError(f"a cached result has invalid flags {numbers[_FLAGS]}")
    return numbers


LAYOUTS = {1: Layout(1, _encode_short, _decode_short), 2: Layout(2, _encode_long, _decode_long)}


def layout_for(cached: CachedResult) -> Layout:
    """Return the oldest layout that can represent the result."""
    return LAYOUTS[2 if cached[_REVISION] else 1]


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


MAX_CACHED_RESULTS = 32

# The layout of cached results, by session record format. Format 1 was never released.
_LAYOUTS = {2: LAYOUTS[1], 3: LAYOUTS[2], 4: LAYOUTS[2], 5: LAYOUTS[2], 6: LAYOUTS[2]}
_HEADER = struct.Struct(">BBQQQQ")  # format, result count, ttl_ms, used_ms, used_index, sequence
_FORMAT_WITH_KEYS = 4  # format in which the totals of the attached keys follow the header
_FORMAT_WITH_OWNER = 5  # format that also has the owner's length and name after those
_FORMAT_WITH_HOLDER = 6  # format that also has the Holder after the owner
_ATTACHED = struct.Struct(">QQ")
_OWNER_SIZE = struct.Struct(">I")
_HOLDER = struct.Struct(">?H")  # is_lease, and the length of the client's name


class Session(NamedTuple):
    """The state of a session.

    ``fingerprint`` and ``result`` belong to the last write. ``earlier`` has the fields of older
    cached results, oldest first. It is flat so that the garbage collector soon stops tracking it.
    """

    ttl_ms: int
    used_ms: int
    used_index: int  # the index of the last entry that used it
    owner: bytes = b""  # the user who opened it, if authentication was enabled
    sequence: int = 0  # of the last write, or 0
    fingerprint: int = 0
    result: ResultFields = (0, 0, 0, 0, 0, b"")
    earlier: tuple[int | bytes, ...] = ()


class AttachedKeys(NamedTuple):
    """The number of keys attached to a session, and the total size of their records."""

    keys: int
    size_bytes: int


NO_KEYS = AttachedKeys(0, 0)


class Holder(NamedTuple):
    """The client that opened a session, and whether the session has had a key or a keepalive.

    Only sessions that were opened from protocol 7 on have one.
    """

    client: str
    is_lease: bool = False


class SessionInfo(NamedTuple):
    """The public description of a session, which expires at ``expires_at_ms`` unless used."""

    id: bytes
    ttl_ms: int
    expires_at_ms: int  # on the state machine's clock
    owner: bytes = b""


type SessionFields = tuple[int, int, int, bytes, int, int, ResultFields, tuple[int | bytes, ...]]
"""A Session as a plain tuple. Every write in a session creates one, and a NamedTuple is slow."""
TTL_MS: Final = 0
USED_MS: Final = 1
USED_INDEX: Final = 2
OWNER: Final = 3
SEQUENCE: Final = 4


def encode(
    session: SessionFields, attached: AttachedKeys = NO_KEYS, holder: Holder | None = None
) -> bytes:
    """Encode a session in the oldest format that can represent it."""
    ttl_ms, used_ms, used_index, owner, sequence, fingerprint, result, earlier = session
    number, extra = 3 if result[RESULT_REVISION] else 2, b""
    if owner or holder:
        number = _FORMAT_WITH_OWNER
        extra = _ATTACHED.pack(*attached) + _OWNER_SIZE.pack(len(owner)) + owner
        if holder:
            client = holder.client.encode()
            number = _FORMAT_WITH_HOLDER
            extra += _HOLDER.pack(holder.is_lease, len(client)) + client
    elif attached.keys:
        number, extra = _FORMAT_WITH_KEYS, _ATTACHED.pack(*attached)
    if not sequence:
        return _HEADER.pack(number, 0, ttl_ms, used_ms, used_index, 0) + extra
    count = 1 + len(earlier) // CACHED_RESULT_FIELDS
    header = _HEADER.pack(number, count, ttl_ms, used_ms, used_index, sequence) + extra
    encode_result = _LAYOUTS[number].encode
    last = encode_result((fingerprint, *result))
    if not earlier:  # the common case
        return header + last
    return b"".join((header, *map(encode_result, _split_results(earlier)), last))


def _split_results(fields: tuple[int | bytes, ...]) -> list[CachedResult]:
    offsets = range(0, len(fields), CACHED_RESULT_FIELDS)
    return [fields[offset : offset + CACHED_RESULT_FIELDS] for offset in offsets]  # type: ignore[misc]


def decode_attached(record: bytes) -> AttachedKeys:
    """Return the attached-key totals of a record that ``decode`` has validated."""
    if record[0] < _FORMAT_WITH_KEYS:
        return NO_KEYS
    return AttachedKeys(*_ATTACHED.unpack_from(record, _HEADER.size))


def decode_holder(record: bytes) -> Holder | None:
    """Return the holder in a record that ``decode`` has validated."""
    if record[0] < _FORMAT_WITH_HOLDER:
        return None
    _, holder_at = _field(record, _HEADER.size + _ATTACHED.size, _OWNER_SIZE.size)
    client, _ = _field(record, holder_at + 1, _HOLDER.size - 1)
    return Holder(client.decode(errors="replace"), record[holder_at] > 0)


def _field(record: bytes, offset: int, length_bytes: int) -> tuple[bytes, int]:
    """Return the bytes that follow their length at ``offset``, and their end offset."""
    start = offset + length_bytes
    end = start + int.from_bytes(record[offset:start])
    return record[start:end], end


def decode(record: bytes) -> Session:
    """Decode a session, without its attached-key totals and holder. Raises MalformedStateError."""
    layout = _LAYOUTS.get(record[0]) if len(record) >= _HEADER.size else None
    if layout is None:
        raise MalformedStateError(f"invalid session record of format {record[:1].hex()}")
    _, count, ttl_ms, used_ms, used_index, sequence = _HEADER.unpack_from(record)
    offset, results, owner = _HEADER.size, [], b""
    if record[0] >= _FORMAT_WITH_KEYS:
        offset += _ATTACHED.size
    if record[0] >= _FORMAT_WITH_OWNER:
        owner, offset = _field(record, offset, _OWNER_SIZE.size)
    if record[0] >= _FORMAT_WITH_HOLDER:
        _, offset = _field(record, offset + 1, _HOLDER.size - 1)
    for _ in range(count):
        cached, offset = layout.decode(record, offset)
        results.append(cached)
    if count > MAX_CACHED_RESULTS or offset != len(record):
        raise MalformedStateError(f"invalid session record of {len(record)} bytes")
    if not results:
        return Session(ttl_ms, used_ms, used_index, owner, sequence)
    last = results.pop()
    fingerprint, result = last[_FINGERPRINT], last[_FLAGS:]
    earlier = tuple(field for cached in results for field in cached)
    return Session(ttl_ms, used_ms, used_index, owner, sequence, fingerprint, result, earlier)
