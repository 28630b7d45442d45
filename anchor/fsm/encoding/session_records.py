"""The records of sessions, and their bytes (laid out in the package's manual)."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.fsm.commands import ResultFields
from anchor.fsm.encoding.cached_results import ANSWER_FIELDS, LAYOUTS
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from anchor.fsm.encoding.cached_results import Answer

ANSWERS_KEPT = 32

# By the format: how answers are written down in it. Format 1 was never released.
_LAYOUTS = {2: LAYOUTS[1], 3: LAYOUTS[2], 4: LAYOUTS[2], 5: LAYOUTS[2]}
_HEADER = struct.Struct(">BBQQQQ")  # format, how many answers, the first fields of a session
_HOLDS_KEYS = 4  # the format of a session that does: what it holds follows the header
_HAS_OWNER = 5  # of one that has an owner: the same, then the size of his name, and this
_HELD = struct.Struct(">QQ")
_OWNER_SIZE = struct.Struct(">I")


class Session(NamedTuple):
    """What is known of one, under its id.

    The last write's ``fingerprint`` and what it ``did`` are its answer. ``earlier`` has the fields
    of the answers before that one, the oldest first: without tuples in it Python's collector is
    done with it soon.
    """

    ttl_ms: int
    used_ms: int
    used_at: int  # the index of the entry that used it last
    owner: bytes = b""  # the user who opened it, if users were known
    sequence: int = 0  # of the last write; 0: there was none
    fingerprint: int = 0
    did: ResultFields = (0, 0, 0, 0, 0, b"")
    earlier: tuple[int | bytes, ...] = ()


class Held(NamedTuple):
    """The keys that end with a session: how many, and what their records take."""

    keys: int
    size_bytes: int


NOTHING = Held(0, 0)


class KnownSession(NamedTuple):
    """What there is to tell of one: it ends at ``end_ms`` if nobody uses it."""

    id: bytes
    ttl_ms: int
    end_ms: int  # by the state machine's clock
    owner: bytes = b""


SessionFields: TypeAlias = tuple[
    int, int, int, bytes, int, int, ResultFields, tuple[int | bytes, ...]
]
"""The same without names, which cost more than the rest: each write of a session makes one."""


def encode(session: SessionFields, held: Held = NOTHING) -> bytes:
    """Write a session's record, as older versions know it where there is nothing new in it."""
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
    if not earlier:  # as most are
        return header + last
    return b"".join((header, *map(encode_answer, _answers_of(earlier)), last))


def _answers_of(fields: tuple[int | bytes, ...]) -> list[Answer]:
    places = range(0, len(fields), ANSWER_FIELDS)
    return [fields[place : place + ANSWER_FIELDS] for place in places]  # type: ignore[misc]


def held_by(record: bytes) -> Held:
    """Read what the session of a record holds, which ``decode`` has read."""
    return Held(*_HELD.unpack_from(record, _HEADER.size)) if record[0] >= _HOLDS_KEYS else NOTHING


def decode(record: bytes) -> Session:
    """Read it, but for what it holds; raises MalformedStateError."""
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
        raise MalformedStateError(f"a session's record of {len(record)} bytes")
    if not answers:
        return Session(ttl_ms, used_ms, used_at, owner, sequence)
    last = answers.pop()
    earlier = tuple(field for answer in answers for field in answer)
    return Session(ttl_ms, used_ms, used_at, owner, sequence, last[0], last[1:], earlier)
