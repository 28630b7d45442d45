"""Stores each large value once, so that an overwrite neither reads nor writes the old one.

Theory of operation
===================

From protocol 7 on, a store splits a key's large record in two when it writes it:

==================================  ===========================================================
``k`` + key                         a stub: ``fe``, the record's size (4 bytes), and its header
``00 62`` + mod_revision + ``k``    + key: the body, which is the whole record
==================================  ===========================================================

The name of a body never stands for another value, so the stub can move: a write that replaces the
record puts the stub into the history, and trimming that part of the history deletes the body.

The store's ordinary reads return whole records, so digests and backups do not see the split. Only
``peek`` returns a :class:`Stub`. Commands use it, so stubs also appear as the previous records of
recent and stored changes, whose readers call :func:`with_value` if they need the value.

A store creates bodies, and the state machine deletes them. When a command replaces a large record
that it has whole, the history takes a copy, and any body is deleted at once (:func:`body_keys`).
That is the case for a record that is still in the write buffer and is thus never stored under its
key, and in 0.5.0 for a range deletion. Members may therefore differ in which records have stubs.
All sizes that decide anything are those of whole records, and are the same on all members.

Protocols 5 and 6 kept the body under ``00`` + ``k`` + key, behind a stub of ``ff`` and the start of
the record. Such records are still read, always whole, and move when they are written again.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import KEY_PREFIX, MOD_REVISION, Stub, header_bytes, unpack_header
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Callable

type Get = Callable[[bytes], bytes | None]  # the signature of ``StateStore.get``

MIN_SEPARATED_BYTES = 4 << 10
"""Below this size, a second record costs more than the copies that it saves.

It must never be raised: the state machine looks for bodies only behind records of this size.
"""

BODY_PREFIX = b"\x00"
STUB_FORMAT, OLD_STUB_FORMAT = 0xFE, 0xFF  # above the formats of all records

_STUB_HEAD = struct.Struct(">BI")
_BODY_HEAD = struct.Struct(">2sQ")
_BODY_MARK = BODY_PREFIX + b"b"


def is_large(stored_key: bytes, record: bytes) -> bool:
    """Return whether a store of protocol 7 splits this record."""
    return len(record) >= MIN_SEPARATED_BYTES and stored_key[:1] == KEY_PREFIX


def encode_stub(record: bytes) -> bytes:
    """Encode the stub of a whole record, or a Stub."""
    return _STUB_HEAD.pack(STUB_FORMAT, len(record)) + record[: header_bytes(record)]


def decode_stub(stored: bytes) -> Stub:
    """Decode the output of ``encode_stub``."""
    return Stub.of(stored[_STUB_HEAD.size :], int.from_bytes(stored[1 : _STUB_HEAD.size]))


def header_of_stub(stored: bytes) -> bytes:
    """Return the start of the record, with its header, from an encoded stub of either format."""
    return stored[_STUB_HEAD.size if stored[0] == STUB_FORMAT else 1 :]


def body_key(stored_key: bytes, record: bytes) -> bytes:
    """Return the name of the body of a key's record, of which only the header is read."""
    return _BODY_HEAD.pack(_BODY_MARK, unpack_header(record)[MOD_REVISION]) + stored_key


def old_body_key(stored_key: bytes) -> bytes:
    """Return the name that protocols 5 and 6 gave to the body of a key."""
    return BODY_PREFIX + stored_key


def is_old_body_key(name: bytes) -> bool:
    """Return whether a body has a name of that kind, which each write of the key used again."""
    return not name.startswith(_BODY_MARK)


def body_keys(stored_key: bytes, record: bytes) -> tuple[bytes, ...]:
    """Return the names under which a key's record may have a body."""
    if len(record) < MIN_SEPARATED_BYTES:
        return ()
    return body_key(stored_key, record), old_body_key(stored_key)


def with_value[Record: (bytes, bytes | None)](
    stored_key: bytes, record: Record, get: Get
) -> Record:
    """Return the record, or read the whole one if it is a Stub. Raises MalformedStateError."""
    if not isinstance(record, Stub):
        return record
    return read_body(stored_key, body_key(stored_key, record), record, get)


def read_body(stored_key: bytes, name: bytes, header: bytes, get: Get) -> bytes:
    """Return a body with the header of its stub, which is newer if the key expired or requeued."""
    body = get(name)
    if body is None:
        raise MalformedStateError(f"the value of the key {stored_key[1:][:100]!r} is missing")
    return body if body.startswith(header) else header + body[header_bytes(body) :]
