"""Encodes and decodes session records. :mod:`anchor.fsm` documents the formats."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.fsm.commands import ResultFields
from anchor.fsm.encoding.cached_results import ANSWER_FIELDS, LAYOUTS
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from anchor.fsm.encoding.cached_results import Answer

ANSWERS_KEPT = 32

# The layout of cached results, by session record format. Format 1 was never released.
_LAYOUTS = {2: LAYOUTS[1], 3: LAYOUTS[2], 4: LAYOUTS[2], 5: LAYOUTS[2]}
_HEADER = struct.Struct(">BBQQQQ")  # format, result count, ttl_ms, used_ms, used_index, sequence
_HOLDS_KEYS = 4  # format in which the totals of the attached keys follow the header
_HAS_OWNER = 5  # format that also has the owner's length and name after those
_HELD = struct.Struct(">QQ")
_OWNER_SIZE = struct.Struct(">I")


class Session(NamedTuple):
    """The state of a session.

    ``fingerprint`` and ``result`` belong to the last write. ``earlier`` has the fields of older
    cached results, oldest first. It is flat so that the garbage collector soon stops tracking it.
    """

    ttl_ms: int
    used_ms: int
    used_at: int  # the index of the last entry that used it
    owner: bytes = b""  # the user who opened it, if authentication was enabled
    sequence: int = 0  # of the last write, or 0
    fingerprint: int = 0
    did: ResultFields = (0, 0, 0, 0, 0, b"")
    earlier: tuple[int | bytes, ...] = ()


class Held(NamedTuple):
    """The number of keys attached to a session, and the total size of their records."""

    keys: int
    size_bytes: int


NOTHING = Held(0, 0)


class KnownSession(NamedTuple):
    """The public description of a session, which expires at ``expires_at_ms`` unless used."""

    id: bytes
    ttl_ms: int
    end_ms: int  # on the state machine's clock
    owner: bytes = b""


SessionFields: TypeAlias = tuple[
    int, int, int, bytes, int, int, ResultFields, tuple[int | bytes, ...]
]
"""A Session as a plain tuple. Every write in a session creates one, and a NamedTuple is slow."""


def encode(session: SessionFields, held: Held = NOTHING) -> bytes:
    """Encode a session in the oldest format that can represent it."""
    ttl_ms, used_ms, used_at, owner, sequence, fingerprint, did, earlier = session
    number, more = 3 if did[4] else 2, b""
    if owner:
        number, more = _HAS_OWNER, _HELD.pack(*held) + _OWNER_SIZE.pack(len(owner)) + owner
    elif held.keys:
        number, more = _HOLDS_KEYS, _HELD.pack(*held)
    if not sequence:
        return _HEADER.pack(number, 0, ttl_ms, used_ms, used_at, 0) + more
    count = 1 + len(earlier) // ANSWER_FIELDS
    header = _HEADER.pack(number, count, ttl_ms, used_ms, used_at, sequence) + more
    encode_answer = _LAYOUTS[number].encode
    last = encode_answer((fingerprint, *did))
    if not earlier:  # the common case
        return header + last
    return b"".join((header, *map(encode_answer, _answers_of(earlier)), last))


def _answers_of(fields: tuple[int | bytes, ...]) -> list[Answer]:
    places = range(0, len(fields), ANSWER_FIELDS)
    return [fields[place : place + ANSWER_FIELDS] for place in places]  # type: ignore[misc]


def held_by(record: bytes) -> Held:
    """Return the attached-key totals of a record that ``decode`` has validated."""
    return Held(*_HELD.unpack_from(record, _HEADER.size)) if record[0] >= _HOLDS_KEYS else NOTHING


def decode(record: bytes) -> Session:
    """Decode a session, without its attached-key totals. Raises MalformedStateError."""
    layout = _LAYOUTS.get(record[0]) if len(record) >= _HEADER.size else None
    if layout is None:
        raise MalformedStateError(
            f"a session's record of {len(record)} bytes is of format {record[:1].hex()}; this "
            f"version knows {max(_LAYOUTS)}"
        )
    _, count, ttl_ms, used_ms, used_at, sequence = _HEADER.unpack_from(record)
    place, answers, owner = _HEADER.size, [], b""
    if record[0] >= _HOLDS_KEYS:
        place += _HELD.size
    if record[0] == _HAS_OWNER:
        owner_at = place + _OWNER_SIZE.size
        place = owner_at + int.from_bytes(record[place:owner_at])
        owner = record[owner_at:place]
    for _ in range(count):
        answer, place = layout.decode(record, place)
        answers.append(answer)
    if count > ANSWERS_KEPT or place != len(record):
        raise MalformedStateError(f"invalid session record of {len(record)} bytes")
    if not answers:
        return Session(ttl_ms, used_ms, used_at, owner, sequence)
    last = answers.pop()
    earlier = tuple(field for answer in answers for field in answer)
    return Session(ttl_ms, used_ms, used_at, owner, sequence, last[0], last[1:], earlier)
