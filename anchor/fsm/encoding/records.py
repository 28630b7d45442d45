"""Encodes and decodes the state machine's records. :mod:`anchor.fsm` documents the formats."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from anchor.fsm.commands import NUMBER_BYTES, SESSION_ID_BYTES
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

FORMAT = 1
FORMAT_WITH_REVISIONS = 2  # of a value record
FORMAT_WITH_TTL, FORMAT_WITH_SESSION = 3, 4  # of the value record of an expiring key
EXPIRED_FLAG = 0x80  # added to those two formats in the history when the key expires
DIGEST_BYTES = 16

KEY_PREFIX = b"k"
ORIGIN_PREFIX = b"o"
SESSION_PREFIX = b"s"
IDEMPOTENCY_PREFIX = b"i"
IDEMPOTENCY_QUEUE_PREFIX = b"j"
TTL_QUEUE_PREFIX = b"t"
ATTACHED_PREFIX = b"l"
HISTORY_PREFIX = b"h"
TOMBSTONE_PREFIX = b"d"
PURGED_PREFIX = b"g"  # directly before the history, so that one key range covers both
REVOCATION_PREFIX = b"r"
ACCESS_PREFIX = b"a"
UNSAVED_ACCESS_PREFIX = b"a~"  # access records that backups omit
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
# The applied record's field count by format. Format 2 was never released.
_APPLIED_FIELDS = {1: 3, 3: 6, 4: 10, 5: 11, 6: 14}
_APPLIED = {n: struct.Struct(f">BQQ{DIGEST_BYTES}s{k - 3}Q") for n, k in _APPLIED_FIELDS.items()}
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
"""Returns the Header fields, followed by ttl_ms, since_ms and due_ms."""
_HEADER_BYTES = {
    FORMAT: VALUE_HEADER_BYTES,
    FORMAT_WITH_REVISIONS: HEADER_WITH_REVISIONS_BYTES,
    FORMAT_WITH_TTL: HEADER_WITH_REVISIONS_BYTES + _TTL.size,
    FORMAT_WITH_SESSION: HEADER_WITH_REVISIONS_BYTES + SESSION_ID_BYTES,
}
_SESSION_ID = slice(HEADER_WITH_REVISIONS_BYTES, _HEADER_BYTES[FORMAT_WITH_SESSION])
MAX_HEADER_BYTES = max(_HEADER_BYTES.values())
_PERMANENT_MARK, _TTL_MARK, _SESSION_MARK = (
    bytes((number,)) for number in (FORMAT_WITH_REVISIONS, FORMAT_WITH_TTL, FORMAT_WITH_SESSION)
)
_HEADER_BYTES |= {EXPIRED_FLAG + number: _HEADER_BYTES[number] for number in (3, 4)}
HEADER_BYTES_BY_FORMAT: Mapping[int, int] = _HEADER_BYTES
"""For a loop in which a call of ``header_bytes`` would cost too much."""


type Header = tuple[int, int, int, int, int]
"""A key's metadata: create_index, mod_index, version, create_revision and mod_revision."""
MOD_REVISION: Final = 4


class Stub(bytes):
    """A large record whose value has not been read (:mod:`anchor.fsm.bodies`).

    Its bytes are the record's header. Its length is that of the whole record, so that no size
    depends on how a member has stored the record.
    """

    _size_bytes: int

    @classmethod
    def of(cls, header: bytes, size_bytes: int) -> Stub:
        """Return the stub of a record of this size."""
        stub = cls(header)
        stub._size_bytes = size_bytes
        return stub

    def __len__(self) -> int:
        return self._size_bytes


class Expiry(NamedTuple):
    """When a key expires: ``ttl_ms`` after its last write at ``since_ms``, or with a session.

    The times are on the state machine's clock. ``due_ms`` is the key's position in the TTL queue,
    which is never later than its expiry.
    """

    ttl_ms: int = 0
    since_ms: int = 0
    due_ms: int = 0
    session: bytes = b""  # the session ID

    @property
    def lease(self) -> int:
        """The session number as etcd's signed lease ID; 0 if there is no session."""
        return int.from_bytes(self.session[:NUMBER_BYTES], "big", signed=True)


class KeyValue(NamedTuple):
    """A key's value and metadata. The indexes are log indexes; ``version`` counts its writes.

    A key that is deleted and recreated has a new ``create_index`` and version 1. For a key written
    before revisions were enabled, the indexes serve as revisions.
    """

    value: bytes
    create_index: int
    mod_index: int
    version: int
    create_revision: int
    mod_revision: int
    expiry: Expiry | None = None  # None if the key is permanent


class AppliedState(NamedTuple):
    """The last applied entry and the counters that are stored atomically with it.

    ``digest`` is a hash chain over all applied entries, and ``clock_ms`` is the state machine's
    time. ``grace_ms`` and ``elected_ms`` are the fields of a ``Grace``.

    ``revision`` is the current revision, or 0 while revisions are disabled. Revisions before
    ``compacted`` are unreadable, and the history records up to ``trimmed`` have been deleted.
    ``written_bytes`` is the total size of all history records ever written.

    ``time_us`` is the Unix time of the current revision, or 0 if it has none, and ``time_clock_ms``
    was the state machine's time then. The wall clock has not jumped since revision ``run_after``.

    Only expiring keys have changed after revision ``expiring_since``. That field is stored apart
    from the others (:mod:`anchor.fsm.mvcc.skip_index`), and may differ between members.
    """

    last_index: int
    last_term: int
    digest: bytes
    clock_ms: int = 0
    grace_ms: int = 0
    idempotency_key_count: int = 0
    revision: int = 0
    compacted: int = 0
    trimmed: int = 0
    written_bytes: int = 0
    elected_ms: int = 0
    time_us: int = 0
    time_clock_ms: int = 0
    run_after: int = 0
    expiring_since: int = 0


class Origin(NamedTuple):
    """The last applied batch of one origin: its number and its log index."""

    number: int
    entry_index: int


def unpack_header(record: bytes) -> Header:
    """Decode the header of a value record. Raises MalformedStateError."""
    try:
        record_format = record[0]
        if record_format == FORMAT_WITH_REVISIONS:
            return _unpack_revisions(record)
        if record_format == FORMAT:
            _, create_index, mod_index, version = _VALUE_HEADER.unpack_from(record)
            return create_index, mod_index, version, create_index, mod_index
    except struct.error, IndexError:
        raise MalformedStateError(f"a value record is truncated at {len(record)} bytes") from None
    if record_format not in _HEADER_BYTES or len(record) < _HEADER_BYTES[record_format]:
        raise MalformedStateError(f"a value record of format {record_format} is invalid or unknown")
    return _unpack_revisions(record)


def value_of(record: bytes) -> bytes:
    """Return the value of a record whose header has been validated."""
    return record[header_bytes(record) :]


def header_bytes(record: bytes) -> int:
    """Return the size of a value record's header."""
    return _HEADER_BYTES[record[0]]


def decode_value(record: bytes) -> KeyValue:
    """Decode a value record."""
    header = unpack_header(record)
    number = record[0]
    expiry = None if number <= FORMAT_WITH_REVISIONS else expiry_of(record)
    return KeyValue(record[_HEADER_BYTES[number] :], *header, expiry)


def expires(record: bytes) -> bool:
    """Return whether a value record has a TTL or a session."""
    return record[0] > FORMAT_WITH_REVISIONS


def expiry_of(record: bytes) -> Expiry:
    """Return the expiry of a record that has a TTL or a session."""
    if record[0] & ~EXPIRED_FLAG == FORMAT_WITH_TTL:
        ttl_ms, since_ms, due_ms = _TTL.unpack_from(record, HEADER_WITH_REVISIONS_BYTES)
        return Expiry(ttl_ms, since_ms, due_ms, b"")
    return Expiry(0, 0, 0, record[_SESSION_ID])


def session_of(record: bytes) -> bytes:
    """Return the ID of the session that a live key is attached to, or ``b""``."""
    return record[_SESSION_ID] if record[0] == FORMAT_WITH_SESSION else b""


def with_expiry(record: bytes, expiry: Expiry) -> bytes:
    """Return a copy of a value record, which must have revisions, with this expiry."""
    header = record[1:HEADER_WITH_REVISIONS_BYTES]
    value = record[_HEADER_BYTES[record[0]] :]
    if expiry.ttl_ms:
        return b"".join((_TTL_MARK, header, _TTL.pack(*expiry[:3]), value))
    return b"".join((_SESSION_MARK, header, expiry.session, value))


def permanent_header(record: bytes) -> bytes:
    """Return the header of an expiring key's record as that of a permanent key, without a value."""
    return _PERMANENT_MARK + record[1:HEADER_WITH_REVISIONS_BYTES]


def as_expired(record: bytes) -> bytes:
    """Return a record marked as expired, for the history."""
    expired = bytes((record[0] | EXPIRED_FLAG,)) + record[1:]
    return Stub.of(expired, len(record)) if type(record) is Stub else expired


def has_expired(record: bytes) -> bool:
    """Return whether a history record was deleted by expiry rather than by a delete request."""
    return record[0] >= EXPIRED_FLAG


def encode_origin(origin: Origin) -> bytes:
    """Encode an origin record."""
    return _ORIGIN.pack(FORMAT, *origin)


def decode_origin(record: bytes) -> Origin:
    """Decode an origin record."""
    return Origin(*_unpack(_ORIGIN, record, "an origin's record"))


def encode_applied(applied: AppliedState) -> bytes:
    """Encode the applied state in the oldest format that can represent it."""
    number = 5 if applied.elected_ms else 4 if applied.revision else 3 if any(applied[3:]) else 1
    if applied.time_us:
        number = 6
    return _APPLIED[number].pack(number, *applied[: _APPLIED_FIELDS[number]])


def applied_or_initial(record: bytes | None) -> AppliedState:
    """Decode the applied record, which a store lacks until it has applied an entry."""
    return AppliedState(0, 0, bytes(DIGEST_BYTES)) if record is None else decode_applied(record)


def decode_applied(record: bytes) -> AppliedState:
    """Decode the applied state."""
    number = record[0] if record and record[0] in _APPLIED else FORMAT
    return AppliedState(*_unpack(_APPLIED[number], record, "the applied record", number))


def encode_access(record: bytes) -> bytes:
    """Encode an access record."""
    return _ACCESS_MARK + record


def decode_access(record: bytes) -> bytes:
    """Decode an access record."""
    if record[:1] != _ACCESS_MARK:
        raise MalformedStateError(f"an access record of format {record[0]}, unknown here")
    return record[1:]


def encode_access_version(version: int) -> bytes:
    """Encode the access version."""
    return _ACCESS_VERSION.pack(FORMAT, version)


def decode_access_version(record: bytes) -> int:
    """Decode the access version."""
    (version,) = _unpack(_ACCESS_VERSION, record, "the version of the access records")
    return int(version)


def encode_configuration(index: int, payload: bytes) -> bytes:
    """Encode the configuration record."""
    return _CONFIGURATION_HEADER.pack(FORMAT, index) + payload


def decode_configuration(record: bytes) -> tuple[int, bytes]:
    """Decode the configuration record into its log index and payload."""
    size = _CONFIGURATION_HEADER.size
    (index,) = _unpack(_CONFIGURATION_HEADER, record[:size], "the configuration's record")
    return index, record[size:]


def _unpack(layout: struct.Struct, record: bytes, name: str, number: int = FORMAT) -> list[Any]:
    """Unpack a fixed-size record of format ``number`` and return its other fields."""
    if len(record) != layout.size:
        raise MalformedStateError(f"{name} has {len(record)} bytes, not {layout.size}")
    record_format, *fields = layout.unpack(record)
    if record_format != number:
        raise MalformedStateError(f"{name} has unknown format {record_format}")
    return fields
