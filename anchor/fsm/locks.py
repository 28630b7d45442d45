"""Lists locks with their holders and waiters, derived from keys and sessions.

To acquire the lock ``nightly``, a client opens a session and attaches the key ``nightly/<session
number>`` to it (:mod:`anchor.client.core.lock_protocol`). Reading one key per session therefore
finds all locks, however many other keys exist. A lock's keys form a queue ordered by create
revision, and the first one holds the lock.

A semaphore's contender has a second key, ``nightly/<session number>.limit=N``. The holders are
the longest head of the queue whose length is within the limit of each of its members.
"""

from __future__ import annotations

import re
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.commands import SESSION_ID_BYTES
from anchor.fsm.encoding.records import (
    ATTACHED_PREFIX,
    KEY_PREFIX,
    Expiry,
    decode_value,
)
from anchor.fsm.listing import ListQuery, has_session

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.store import StateStore
    from anchor.fsm.transaction import KeyRange

MAX_VALUE_BYTES = 1024
"""Longer values of queue entries are omitted from the listing; clients can read the key."""

_KEY_OFFSET = len(ATTACHED_PREFIX) + SESSION_ID_BYTES
_AFTER_KEYS = bytes((KEY_PREFIX[0] + 1,))
_NUMBER_BYTES = 8
_LIMIT_SUFFIX = re.compile(rb"\.limit=([1-9][0-9]{0,8})")


class LockQueueEntry(NamedTuple):
    """One key in a lock's queue. ``token``, the fencing token, is its create revision.

    ``value`` is None if it is too long. ``limit`` is the number of holders that its owner accepts.
    """

    key: bytes
    value: bytes | None
    token: int
    expiry: Expiry
    limit: int


class Lock(NamedTuple):
    """A lock's queue: the holders, followed by the waiters in order."""

    name: bytes
    queue: list[LockQueueEntry]

    @property
    def holder_count(self) -> int:
        """How many entries at the head of the queue hold the lock."""
        lowest = len(self.queue)
        for position, entry in enumerate(self.queue):
            lowest = min(lowest, entry.limit)
            if position >= lowest:
                return position
        return lowest


def list_locks(store: StateStore, query: ListQuery) -> Iterator[Lock | None]:
    """Yield the locks whose names match the query, in order.

    None is yielded after each store access, so that the caller can yield to its event loop. The
    cost is a few µs per session with attached keys, regardless of how many it has.
    """
    queues: dict[bytes, dict[bytes, tuple[bytes, int]]] = {}
    for session, name, key, limit in _first_keys(store):
        if name.startswith(query.prefix) and name > query.after and _is_within(name, query.within):
            queues.setdefault(name, {})[session] = key, limit
        yield None
    for name in sorted(queues):
        queue = []
        for session, (key, limit) in queues[name].items():
            if has_session(store, session):
                queue.append(_queue_entry(store, key, limit))
            yield None
        if queue:
            yield Lock(name, sorted(queue, key=attrgetter("token")))


def _is_within(name: bytes, key_ranges: tuple[KeyRange, ...] | None) -> bool:
    """Return whether one range has all keys of a lock, which lie from ``NAME/`` to ``NAME0``."""
    return key_ranges is None or any(
        start <= name + b"/" and (end is None or name + b"0" <= end) for start, end in key_ranges
    )


def _first_keys(store: StateStore) -> Iterator[tuple[bytes, bytes, bytes, int]]:
    """Yield the ID, lock name, first key and a limit of 1 for each session in the index.

    The name is empty if the key is not a lock key. If the session's second key gives a limit, the
    first is yielded again with that limit.
    """
    start: bytes | None = ATTACHED_PREFIX
    while start is not None:
        begin, start, last, name, key = start, None, b"", b"", b""
        for index_key, _ in store.iterate(ATTACHED_PREFIX, begin):
            session = index_key[len(ATTACHED_PREFIX) : _KEY_OFFSET]
            if session == last:  # skip this session's other keys; there may be thousands
                second = index_key[_KEY_OFFSET + len(KEY_PREFIX) :]
                if second.startswith(key) and (match := _LIMIT_SUFFIX.fullmatch(second, len(key))):
                    yield session, name, key, int(match[1])
                start = ATTACHED_PREFIX + session + _AFTER_KEYS
                break
            last = session
            key = index_key[_KEY_OFFSET + len(KEY_PREFIX) :]
            name = _lock_of(key, session[:_NUMBER_BYTES])
            yield session, name, key, 1


def _lock_of(key: bytes, session_number: bytes) -> bytes:
    name, slash, suffix = key.rpartition(b"/")
    number = session_number.hex().encode()
    return name if slash and suffix in (number, number.lstrip(b"0")) else b""


def _queue_entry(store: StateStore, key: bytes, limit: int) -> LockQueueEntry:
    found = decode_value(store.get(KEY_PREFIX + key) or b"")
    value = found.value if len(found.value) <= MAX_VALUE_BYTES else None
    return LockQueueEntry(key, value, found.create_revision, found.expiry or Expiry(), limit)
