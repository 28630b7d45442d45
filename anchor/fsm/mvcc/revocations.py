"""Deletes any number of keys of a session (lease) at one revision, in constant time.

Theory of operation
===================

When a large session ends, the entry writes only two small records: a :class:`Revocation`, and a
history record that names the session instead of listing its keys. From then on, a key whose record
names that session is *revoked*. It is still stored, but :class:`LiveKeys` hides it from all reads.

Each member then *purges* the revoked keys in small steps between entries
(:mod:`anchor.fsm.apply.kv`): it moves each record into the history and adds a tombstone. A
command that touches a revoked key purges that key first. Purging changes no result and no digest,
so it needs no log entries, and members may do it at different speeds. Every step is one atomic
write that includes its progress, so a crash or a snapshot may fall between any two.

The session's index of attached keys stays, as the list of the keys that the revision deleted. Once
the revision is compacted, a second pass discards the index, the moved records and the tombstones.
This relies on the random token in a session ID, which ensures that no ID is used twice.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.fsm.commands import SESSION_ID_BYTES
from anchor.fsm.encoding.records import (
    ATTACHED_PREFIX,
    FORMAT,
    KEY_PREFIX,
    PURGED_PREFIX,
    REVOCATION_PREFIX,
    TOMBSTONE_PREFIX,
    as_expired,
    session_of,
)
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.listing import IterableStore
from anchor.fsm.mvcc.records import tombstone_key, tombstoned_key
from anchor.fsm.transaction import prefix_end

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from anchor.fsm.store import Items

MAX_SKIPPED_KEYS, MAX_SKIPPED_BYTES = 1000, 4 << 20
"""The most revoked keys that a scan skips if it cannot yield."""

_HEADER = struct.Struct(">BQ?")  # format, revision, is_compacted
_PURGED_KEY_AT = len(PURGED_PREFIX) + 8


class ReadableStore(IterableStore, Protocol):
    """The part of ``StateStore`` that history reads need."""

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None."""


class Revocation(NamedTuple):
    """A session that ended at ``revision``, and whose keys from ``next_key`` on are not purged."""

    revision: int
    is_compacted: bool = False  # whether the records are discarded instead of moved
    next_key: bytes = b""  # a stored key

    def encode(self) -> bytes:
        """Encode the record that is stored under ``REVOCATION_PREFIX`` and the session ID."""
        return _HEADER.pack(FORMAT, self.revision, self.is_compacted) + self.next_key


type Revocations = Mapping[bytes, Revocation]
"""The unfinished revocations, by session ID."""


def load_revocations(store: IterableStore) -> dict[bytes, Revocation]:
    """Read the unfinished revocations. Raises MalformedStateError."""
    found = {}
    for key, record in store.iterate(REVOCATION_PREFIX):
        if len(record) < _HEADER.size or record[0] != FORMAT:
            raise MalformedStateError(f"invalid revocation record of format {record[:1].hex()}")
        _, revision, is_compacted = _HEADER.unpack_from(record)
        next_key = record[_HEADER.size :]
        found[key[len(REVOCATION_PREFIX) :]] = Revocation(revision, is_compacted, next_key)
    return found


def purged_key(revision: int, stored_key: bytes) -> bytes:
    """Return where the history has the record of a key that was revoked at ``revision``."""
    return PURGED_PREFIX + revision.to_bytes(8, "big") + stored_key


def attached_keys(
    store: IterableStore, session: bytes, prefix: bytes = KEY_PREFIX, start: bytes = b""
) -> Iterator[bytes]:
    """Yield a session's stored keys that have ``prefix``, from ``start`` on, in order."""
    index = ATTACHED_PREFIX + session
    key_at = len(ATTACHED_PREFIX) + SESSION_ID_BYTES
    return (key[key_at:] for key, _ in store.iterate(index + prefix, index + start))


def attached_span(store: IterableStore, session: bytes) -> tuple[bytes, bytes]:
    """Return a range that covers all stored keys of a session, which has some, in a few seeks."""
    first = next(attached_keys(store, session))

    def is_too_long(length: int) -> bool:
        beyond = attached_keys(store, session, start=prefix_end(first[:length]))
        return next(beyond, None) is not None

    shared = bisect_left(range(1, len(first) + 1), True, key=is_too_long)
    return first, prefix_end(first[:shared])


def without_revoked(
    items: Items,
    revocations: Revocations,
    on_skip: Callable[[bytes], object],
    end: bytes | None = None,
) -> Items:
    """Omit the revoked keys from an iteration, and call ``on_skip`` with each of their records.

    It stops at the stored key ``end``, so that it skips nothing beyond the caller's range.
    """
    for item in items:
        key, record = item
        if end is not None and key >= end:
            return
        if key.startswith(KEY_PREFIX) and session_of(record) in revocations:
            on_skip(record)
        else:
            yield item


class PurgeNeededError(Exception):
    """A scan that cannot yield has met too many revoked keys."""


class SkipLimit:
    """An ``on_skip`` callback that raises PurgeNeededError after a few milliseconds of work."""

    def __init__(self) -> None:
        self._keys = self._size_bytes = 0

    def __call__(self, record: bytes) -> None:
        self._keys += 1
        self._size_bytes += len(record)
        if self._keys > MAX_SKIPPED_KEYS or self._size_bytes > MAX_SKIPPED_BYTES:
            raise PurgeNeededError


class LiveKeys:
    """Shows the keys and the history of a store as they will be once all keys are purged.

    An iteration calls ``on_skip`` with each revoked record that it passes, which may yield or
    raise. Tombstones and purged records are complete only when they are read for a single key.
    """

    def __init__(
        self,
        store: ReadableStore,
        revocations: Revocations,
        on_skip: Callable[[bytes], object] = len,
    ) -> None:
        self._store = store
        self._revocations = revocations
        self._on_skip = on_skip

    def switch_to(self, store: ReadableStore, revocations: Revocations) -> None:
        """Read from another store from now on, such as a snapshot that was installed."""
        self._store, self._revocations = store, revocations

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None."""
        record = self._store.get(key)
        if record is not None:
            is_revoked = key.startswith(KEY_PREFIX) and session_of(record) in self._revocations
            return None if is_revoked else record
        if key.startswith(PURGED_PREFIX):
            stored_key = key[_PURGED_KEY_AT:]
            revision, record = self._revoked(stored_key)
            if revision and purged_key(revision, stored_key) == key:
                return as_expired(record)
        return None

    def iterate(self, prefix: bytes, start: bytes = b"") -> Items:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        if not self._revocations:
            return self._store.iterate(prefix, start)
        if prefix.startswith(TOMBSTONE_PREFIX):
            return self._tombstones(prefix, start)
        return without_revoked(self._store.iterate(prefix, start), self._revocations, self._on_skip)

    def _tombstones(self, prefix: bytes, start: bytes) -> Items:
        stored_key = tombstoned_key(prefix)
        revision, _ = self._revoked(stored_key)
        if revision and (newest := tombstone_key(stored_key, revision)) >= start:
            yield newest, b""
        yield from self._store.iterate(prefix, start)

    def _revoked(self, stored_key: bytes) -> tuple[int, bytes]:
        """Return the revision that revoked an unpurged key, or else 0, and the key's record."""
        record = self._store.get(stored_key) or b""
        revocation = self._revocations.get(session_of(record)) if record else None
        return 0 if revocation is None else revocation.revision, record
