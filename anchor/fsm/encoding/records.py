"""The records the state machine keeps, and their bytes (laid out in the package's manual)."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from anchor.fsm.apply.lease_grace import Grace
from anchor.fsm.commands import NUMBER_BYTES, SESSION_ID_BYTES
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable

FORMAT = 1
FORMAT_WITH_REVISIONS = 2  # of a value
FORMAT_WITH_TTL, FORMAT_WITH_SESSION = 3, 4  # of one whose key ends
HAS_ENDED = 0x80  # added to these: so it is found in the past
APPLIED_FORMAT_WITH_CLOCK = 3  # 2 went with sessions stored in another way, and was never released
APPLIED_FORMAT_WITH_REVISIONS = 4
APPLIED_FORMAT_WITH_ELECTION = 5
DIGEST_BYTES = 16

KEY_PREFIX = b"k"
ORIGIN_PREFIX = b"o"
SESSION_PREFIX = b"s"
ANSWER_PREFIX = b"i"
EXPIRY_PREFIX = b"j"
TIMED_PREFIX = b"t"
HELD_PREFIX = b"l"
CHANGES_PREFIX = b"h"
DELETION_PREFIX = b"d"
ACCESS_PREFIX = b"a"
UNSAVED_ACCESS_PREFIX = b"a~"  # of those that no backup holds
ACCESS_VERSION_KEY = b"maccess"
APPLIED_KEY = b"mapplied"
CONFIGURATION_KEY = b"mconfiguration"

_VALUE_HEADER = struct.Struct(">BQQQ")
_VALUE_HEADER_WITH_REVISIONS = struct.Struct(">BQQQQQ")
_REVISIONS = struct.Struct(">x5Q")
_TTL = struct.Struct(">QQQ")
_REVISIONS_AND_TTL = struct.Struct(">x8Q")
_HEADER_WITH_TTL = struct.Struct(">B8Q")
_ORIGIN = struct.Struct(">BQQ")
_APPLIED = struct.Struct(f">BQQ{DIGEST_BYTES}s")
_APPLIED_WITH_CLOCK = struct.Struct(f">BQQ{DIGEST_BYTES}sQQQ")
_APPLIED_WITH_REVISIONS = struct.Struct(f">BQQ{DIGEST_BYTES}s7Q")
_APPLIED_WITH_ELECTION = struct.Struct(f">BQQ{DIGEST_BYTES}s8Q")
_CONFIGURATION_HEADER = struct.Struct(">BQ")
_ACCESS_VERSION = struct.Struct(">BQ")
_ACCESS_MARK = bytes((FORMAT,))

pack_value_header = _VALUE_HEADER.pack
VALUE_HEADER_BYTES = _VALUE_HEADER.size
pack_header_with_revisions = _VALUE_HEADER_WITH_REVISIONS.pack
HEADER_WITH_REVISIONS_BYTES = _VALUE_HEADER_WITH_REVISIONS.size
_unpack_revisions: Callable[[bytes], Header] = _REVISIONS.unpack_from
pack_header_with_ttl = _HEADER_WITH_TTL.pack
unpack_header_with_ttl: Callable[[bytes], tuple[int, ...]] = _REVISIONS_AND_TTL.unpack_from
"""Gives the fields of a header, then those of an Ending but for the session."""
_HEADER_BYTES = {
    FORMAT: VALUE_HEADER_BYTES,
    FORMAT_WITH_REVISIONS: HEADER_WITH_REVISIONS_BYTES,
    FORMAT_WITH_TTL: HEADER_WITH_REVISIONS_BYTES + _TTL.size,
    FORMAT_WITH_SESSION: HEADER_WITH_REVISIONS_BYTES + SESSION_ID_BYTES,
}
_STAYS_MARK, _TTL_MARK, _SESSION_MARK = (
    bytes((number,)) for number in (FORMAT_WITH_REVISIONS, FORMAT_WITH_TTL, FORMAT_WITH_SESSION)
)
_HEADER_BYTES |= {HAS_ENDED + number: _HEADER_BYTES[number] for number in (3, 4)}


Header: TypeAlias = tuple[int, int, int, int, int]
"""What is known of a key but for its value: the fields of a ``KeyValue``."""


class Ending(NamedTuple):
    """When a key ends: ``ttl_ms`` after ``since_ms``, when it was written, or with a session.

    The times are of the state machine's clock. A key that ends by itself stands in line at
    ``due_ms``, which is not later than its end.
    """

    ttl_ms: int = 0
    since_ms: int = 0
    due_ms: int = 0
    session: bytes = b""  # its id

    @property
    def lease(self) -> int:
        """The number of that session, taken as one with a sign; 0 if there is none."""
        return int.from_bytes(self.session[:NUMBER_BYTES], "big", signed=True)


class KeyValue(NamedTuple):
    """What a key holds. The indexes are those of log entries; ``version`` counts its writes.

    A key that is deleted and written again starts over: a new ``create_index``, version 1. What was
    written before there were revisions has its indexes for them.
    """

    value: bytes
    create_index: int
    mod_index: int
    version: int
    create_revision: int
    mod_revision: int
    ending: Ending | None = None  # it stays


class Applied(NamedTuple):
    """How far the log is applied, and what goes with every entry.

    ``digest`` is of all that was applied; ``clock_ms`` is the state machine's time; so many
    idempotency keys are remembered. ``grace_ms`` and ``elected_ms`` are the fields of ``grace``.

    ``revision`` is that of the last change, 0 while changes are not counted. What was before
    ``compacted`` is forgotten; the changes up to ``trimmed`` are removed from the store. So many
    bytes of records of changes were ever written.
    """

    last_index: int
    last_term: int
    digest: bytes
    clock_ms: int = 0
    grace_ms: int = 0
    remembered_keys: int = 0
    revision: int = 0
    compacted: int = 0
    trimmed: int = 0
    written_bytes: int = 0
    elected_ms: int = 0

    @property
    def grace(self) -> Grace:
        """The elections that affect expiry."""
        return Grace(self.grace_ms, self.elected_ms)


class Origin(NamedTuple):
    """The last batch applied of one origin: its number, and the index of its entry."""

    number: int
    entry_index: int


def unpack_header(record: bytes) -> Header:
    """Read what a value's record begins with."""
    try:
        if record[0] == FORMAT_WITH_REVISIONS:
            return _unpack_revisions(record)
        found, create_index, mod_index, version = _VALUE_HEADER.unpack_from(record)
    except (struct.error, IndexError):
        raise MalformedStateError(f"a value's record of {len(record)} bytes") from None
    if found in _HEADER_BYTES and found != FORMAT and len(record) >= _HEADER_BYTES[found]:
        return _unpack_revisions(record)
    if found != FORMAT:
        raise MalformedStateError(
            f"a value's record of format {found}; this version knows {FORMAT_WITH_SESSION}"
        )
    return create_index, mod_index, version, create_index, mod_index


def value_of(record: bytes) -> bytes:
    """Give the value of a record with a header that was read."""
    return record[header_bytes(record) :]


def header_bytes(record: bytes) -> int:
    """Give how much of a value's record is not the value."""
    return _HEADER_BYTES[record[0]]


def decode_value(record: bytes) -> KeyValue:
    """Read a value's record."""
    header = unpack_header(record)
    number = record[0]
    ending = None if number <= FORMAT_WITH_REVISIONS else ending_of(record)
    fields = (record[_HEADER_BYTES[number] :], *header, ending)
    value: KeyValue = tuple.__new__(KeyValue, fields)  # half the time
    return value


def ends(record: bytes) -> bool:
    """Whether the key of a value's record ends."""
    return record[0] > FORMAT_WITH_REVISIONS


def ending_of(record: bytes) -> Ending:
    """Read when the key of a record ends, which it does."""
    if record[0] & ~HAS_ENDED == FORMAT_WITH_TTL:
        return Ending(*_TTL.unpack_from(record, HEADER_WITH_REVISIONS_BYTES))
    end = HEADER_WITH_REVISIONS_BYTES + SESSION_ID_BYTES
    return Ending(session=record[HEADER_WITH_REVISIONS_BYTES:end])


def session_of(record: bytes) -> bytes:
    """Return the id of the session with which a live key ends; empty if there is none."""
    end = HEADER_WITH_REVISIONS_BYTES + SESSION_ID_BYTES
    return record[HEADER_WITH_REVISIONS_BYTES:end] if record[0] == FORMAT_WITH_SESSION else b""


def with_ending(record: bytes, ending: Ending) -> bytes:
    """Give the record of a value, which has revisions, as if its key ended so."""
    header = record[1:HEADER_WITH_REVISIONS_BYTES]
    value = record[_HEADER_BYTES[record[0]] :]
    if ending.ttl_ms:
        return b"".join((_TTL_MARK, header, _TTL.pack(*ending[:3]), value))
    return b"".join((_SESSION_MARK, header, ending.session, value))


def header_alone(record: bytes) -> bytes:
    """Give the record of a key that ends as if it stayed, and without its value."""
    return _STAYS_MARK + record[1:HEADER_WITH_REVISIONS_BYTES]


def as_ended(record: bytes) -> bytes:
    """Give the record of a key that ends as the past has it, once it has ended."""
    return bytes((record[0] | HAS_ENDED,)) + record[1:]


def has_ended(record: bytes) -> bool:
    """Whether that is one: whoever deleted this key, it was no client."""
    return record[0] >= HAS_ENDED


def encode_origin(origin: Origin) -> bytes:
    """Write an origin's record."""
    return _ORIGIN.pack(FORMAT, *origin)


def decode_origin(record: bytes) -> Origin:
    """Read an origin's record."""
    return Origin(*_unpack(_ORIGIN, record, "an origin's record"))


def encode_applied(applied: Applied) -> bytes:
    """Write the applied record, as older versions know it while there is nothing new in it."""
    if applied.elected_ms:
        return _APPLIED_WITH_ELECTION.pack(APPLIED_FORMAT_WITH_ELECTION, *applied)
    if applied.revision:
        return _APPLIED_WITH_REVISIONS.pack(APPLIED_FORMAT_WITH_REVISIONS, *applied[:10])
    if not any(applied[3:]):
        return _APPLIED.pack(FORMAT, *applied[:3])
    return _APPLIED_WITH_CLOCK.pack(APPLIED_FORMAT_WITH_CLOCK, *applied[:6])


def decode_applied(record: bytes) -> Applied:
    """Read the applied record."""
    layout = _APPLIED_LAYOUTS.get(record[:1])
    if layout is None:
        return Applied(*_unpack(_APPLIED, record, "the applied record"))
    _check_size(layout, record, "the applied record")
    return Applied(*layout.unpack(record)[1:])


_APPLIED_LAYOUTS = {
    bytes((APPLIED_FORMAT_WITH_CLOCK,)): _APPLIED_WITH_CLOCK,
    bytes((APPLIED_FORMAT_WITH_REVISIONS,)): _APPLIED_WITH_REVISIONS,
    bytes((APPLIED_FORMAT_WITH_ELECTION,)): _APPLIED_WITH_ELECTION,
}


def encode_access(record: bytes) -> bytes:
    """Write an access record."""
    return _ACCESS_MARK + record


def decode_access(record: bytes) -> bytes:
    """Read an access record."""
    if record[:1] != _ACCESS_MARK:
        raise MalformedStateError(f"an access record of format {record[0]}, unknown here")
    return record[1:]


def encode_access_version(version: int) -> bytes:
    """Write the version of all access records."""
    return _ACCESS_VERSION.pack(FORMAT, version)


def decode_access_version(record: bytes) -> int:
    """Read the version of all access records."""
    (version,) = _unpack(_ACCESS_VERSION, record, "the version of the access records")
    return int(version)


def encode_configuration(index: int, payload: bytes) -> bytes:
    """Write the configuration's record."""
    return _CONFIGURATION_HEADER.pack(FORMAT, index) + payload


def decode_configuration(record: bytes) -> tuple[int, bytes]:
    """Read the configuration's record: the index of its entry, and its payload."""
    size = _CONFIGURATION_HEADER.size
    (index,) = _unpack(_CONFIGURATION_HEADER, record[:size], "the configuration's record")
    return index, record[size:]


def _unpack(layout: struct.Struct, record: bytes, what: str) -> tuple[Any, ...]:
    """Unpack a record of fixed size, less its format."""
    _check_size(layout, record, what)
    found, *fields = layout.unpack(record)
    if found != FORMAT:
        raise MalformedStateError(f"{what} is of format {found}; this version knows {FORMAT}")
    return tuple(fields)


def _check_size(layout: struct.Struct, record: bytes, what: str) -> None:
    if len(record) != layout.size:
        raise MalformedStateError(f"{what} has {len(record)} bytes, not {layout.size}")
