"""The index records that find expiring keys: the TTL queue and each session's keys.

:mod:`anchor.fsm.apply.expiry` explains how they are used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.apply.context import NEVER_MS
from anchor.fsm.encoding.records import (
    ATTACHED_PREFIX,
    TTL_QUEUE_PREFIX,
    Expiry,
    expires,
    expiry_of,
    session_of,
)
from anchor.fsm.store import ITEM_KEY

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.store import StateStore
    from anchor.fsm.write_options import Lifetime

_TIME_END = len(TTL_QUEUE_PREFIX) + 8
_INDEX_RECORD = b"\x01"


class TtlQueueHead(NamedTuple):
    """Cached bounds on the head of the TTL queue, which avoid reading the store."""

    earliest_expiry_ms: int
    # No queue entry precedes this key. Seeking to it skips RocksDB tombstones, which are slow.
    start_key: bytes = b""

    @classmethod
    def load(cls, store: StateStore) -> TtlQueueHead:
        """Read the head of the queue from the store."""
        first = next(iter(store.iterate(TTL_QUEUE_PREFIX)), None)
        return cls(NEVER_MS if first is None else due_time_of(first[ITEM_KEY]))


class ExpiryIndex:
    """Stages changes to the TTL queue and to the index of keys by session."""

    def __init__(
        self, ttl_queue: TtlQueueHead, changes: dict[bytes, bytes | None], sessions: Sessions
    ) -> None:
        self.earliest_expiry_ms, self.start_key = ttl_queue
        self._changes = changes
        self._sessions = sessions

    @property
    def ttl_queue(self) -> TtlQueueHead:
        """The current bounds on the head of the TTL queue."""
        return TtlQueueHead(self.earliest_expiry_ms, self.start_key)

    def add(self, stored_key: bytes, expiry: Expiry, size_bytes: int) -> None:
        """Index an expiring key whose record has ``size_bytes``."""
        if expiry.ttl_ms:
            self._changes[ttl_queue_key(expiry.due_ms, stored_key)] = _INDEX_RECORD
            self.earliest_expiry_ms = min(self.earliest_expiry_ms, expiry.due_ms)
        else:
            self._changes[ATTACHED_PREFIX + expiry.session + stored_key] = _INDEX_RECORD
            self._sessions.adjust_attached(expiry.session, 1, size_bytes)

    def remove(self, stored_key: bytes, record: bytes) -> None:
        """Remove the index entry for this record of a key."""
        if session := session_of(record):
            self._changes[ATTACHED_PREFIX + session + stored_key] = None
            self._sessions.adjust_attached(session, -1, -len(record))
        else:
            self._changes[ttl_queue_key(expiry_of(record).due_ms, stored_key)] = None

    def remove_many(self, records: Mapping[bytes, bytes]) -> None:
        """Like ``remove`` for each stored key, but update each session only once."""
        sizes: dict[bytes, list[int]] = {}
        for stored_key, record in records.items():
            if session := session_of(record):
                self._changes[ATTACHED_PREFIX + session + stored_key] = None
                sizes.setdefault(session, []).append(len(record))
            else:
                self.remove(stored_key, record)
        for session, record_sizes in sizes.items():
            self._sessions.adjust_attached(session, -len(record_sizes), -sum(record_sizes))

    def replace(
        self, stored_key: bytes, previous: bytes | None, expiry: Expiry, size_bytes: int
    ) -> None:
        """Like ``add``, but in place of the index entry for ``previous``, which may stay."""
        if previous is not None and expires(previous):
            before = expiry_of(previous)
            if expiry.session and expiry.session == before.session:
                self._sessions.adjust_attached(expiry.session, 0, size_bytes - len(previous))
                return
            if expiry.ttl_ms and expiry.due_ms == before.due_ms:
                return
            self.remove(stored_key, previous)
        self.add(stored_key, expiry, size_bytes)


def compute_expiry(lifetime: Lifetime, previous: bytes | None, clock_ms: int) -> Expiry:
    """Return the expiry of a key that is written now and replaces the record ``previous``."""
    if lifetime.session:
        return Expiry(0, 0, 0, lifetime.session)
    expires_at_ms = due_ms = clock_ms + lifetime.ttl_ms
    if previous is not None and expires(previous):
        due_ms = expiry_of(previous).due_ms or expires_at_ms
    return Expiry(lifetime.ttl_ms, clock_ms, min(due_ms, expires_at_ms))


def ttl_queue_key(due_ms: int, stored_key: bytes) -> bytes:
    """Return the key of a TTL queue entry."""
    return TTL_QUEUE_PREFIX + due_ms.to_bytes(8, "big") + stored_key


def due_time_of(queue_key: bytes) -> int:
    """Return the due time of a TTL queue entry."""
    return int.from_bytes(queue_key[len(TTL_QUEUE_PREFIX) : _TIME_END], "big")


def stored_key_of(queue_key: bytes) -> bytes:
    """Return the stored key that a TTL queue entry refers to."""
    return queue_key[_TIME_END:]
