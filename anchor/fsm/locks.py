"""Which locks are held, by whom, and who waits: the state machine knows keys and sessions alone.

Whoever wants the lock ``nightly`` opens a session for it, and puts a key that ends with it: below
``nightly/``, called like the number of the session (:mod:`anchor.client.core.lock_protocol`). So a look at one
key of each session finds them all, whatever else there is. The keys of a line stand in the order in
which they were made, and whose is first has the lock.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.commands import SESSION_ID_BYTES
from anchor.fsm.encoding.records import HELD_PREFIX, KEY_PREFIX, Ending, decode_value

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.listing import KeyRange
    from anchor.fsm.store import StateStore

VALUE_BYTES_MAX = 1024
"""Of what somebody in line says of himself. A longer value is for who reads that key."""

_KEY_AT = len(HELD_PREFIX) + SESSION_ID_BYTES
_BEHIND_KEYS = bytes((KEY_PREFIX[0] + 1,))
_NUMBER_BYTES = 8


class PlaceInLine(NamedTuple):
    """A key that stands in line; ``token`` is the revision that made it.

    ``value`` is None if it is too long.
    """

    key: bytes
    value: bytes | None
    token: int
    ending: Ending


class Lock(NamedTuple):
    """Who has it, and behind that one who waits, in order."""

    name: bytes
    line: list[PlaceInLine]


def list_locks(store: StateStore, asked: KeyRange) -> Iterator[Lock | None]:
    """Give the locks whose names are in this range, in order.

    Before and between them it gives None, as often as it has looked at something. It costs a few µs
    for each session that holds keys, however many.
    """
    lines: dict[bytes, list[bytes]] = {}
    for name, key in _places(store):
        if name.startswith(asked.prefix) and name > asked.after:
            lines.setdefault(name, []).append(key)
        yield None
    for name in sorted(lines):
        line = []
        for key in lines[name]:
            line.append(_place(store, key))
            yield None
        yield Lock(name, sorted(line, key=attrgetter("token")))


def _places(store: StateStore) -> Iterator[tuple[bytes, bytes]]:
    """Give the first key of each session that holds any, and before it the name of its lock.

    The name is empty if the key stands in no line.
    """
    start: bytes | None = HELD_PREFIX
    while start is not None:
        begin, start, last = start, None, b""
        for held_key, _ in store.iterate(HELD_PREFIX, begin):
            holder = held_key[:_KEY_AT]
            if holder == last:  # there may be thousands
                start = holder + _BEHIND_KEYS
                break
            last = holder
            key = held_key[_KEY_AT + len(KEY_PREFIX) :]
            number = holder[len(HELD_PREFIX) :][:_NUMBER_BYTES]
            yield _lock_of(key, number), key


def _lock_of(key: bytes, session_number: bytes) -> bytes:
    name, slash, place = key.rpartition(b"/")
    number = session_number.hex().encode()
    return name if slash and place in (number, number.lstrip(b"0")) else b""


def _place(store: StateStore, key: bytes) -> PlaceInLine:
    found = decode_value(store.get(KEY_PREFIX + key) or b"")
    value = found.value if len(found.value) <= VALUE_BYTES_MAX else None
    return PlaceInLine(key, value, found.create_revision, found.ending or Ending())
