"""Lists locks with their holders and waiters, derived from keys and sessions.

To acquire the lock ``nightly``, a client opens a session and attaches the key ``nightly/<session
number>`` to it (:mod:`anchor.client.core.lock_protocol`). Reading one key per session therefore
finds all locks, however many other keys exist. A lock's keys form a queue ordered by create
revision, and the first one holds the lock.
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
"""Longer values of queue entries are omitted from the listing; clients can read the key."""

_KEY_AT = len(HELD_PREFIX) + SESSION_ID_BYTES
_BEHIND_KEYS = bytes((KEY_PREFIX[0] + 1,))
_NUMBER_BYTES = 8


class PlaceInLine(NamedTuple):
    """One key in a lock's queue. ``token``, the fencing token, is its create revision.

    ``value`` is None if it is too long.
    """

    key: bytes
    value: bytes | None
    token: int
    ending: Ending


class Lock(NamedTuple):
    """A lock's queue: the holder, followed by the waiters in order."""

    name: bytes
    line: list[PlaceInLine]


def list_locks(store: StateStore, asked: KeyRange) -> Iterator[Lock | None]:
    """Yield the locks whose names match the query, in order.

    None is yielded after each store access, so that the caller can yield to its event loop. The
    cost is a few µs per session with attached keys, regardless of how many it has.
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
    """Yield the lock name and first key of each session that has attached keys.

    The name is empty if the key is not a lock key.
    """
    start: bytes | None = HELD_PREFIX
    while start is not None:
        begin, start, last = start, None, b""
        for held_key, _ in store.iterate(HELD_PREFIX, begin):
            holder = held_key[:_KEY_AT]
            if holder == last:  # skip this session's other keys; there may be thousands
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
