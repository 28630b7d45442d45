"""Reads keys at old revisions and replays changes from the history.

The value that a change wrote is either the key's current value or is stored with the key's next
change. A sequential reader usually finds that next change in its read-ahead buffer.
Otherwise the search alternates between two directions: backwards along the
key's own changes, each of which points to the previous one, and forwards through all changes. The
forward search is fast for a frequently changed key and the backward search for a rarely changed
one, so a million changes need a few hundred steps. History records are immutable, so recently read
ones are cached.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import deque
from heapq import merge
from itertools import groupby, islice, repeat
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from anchor.fsm.bodies import with_value
from anchor.fsm.encoding.records import (
    APPLIED_KEY,
    HISTORY_PREFIX,
    MOD_REVISION,
    decode_applied,
    unpack_header,
)
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.mvcc.cache_limit import CacheLimit
from anchor.fsm.mvcc.records import (
    StoredChange,
    decode_changes,
    history_key,
    last_revision_of,
    next_change,
    revoked_session,
    tombstone_key,
    tombstone_prefix,
    tombstone_revision,
)
from anchor.fsm.mvcc.revocations import attached_keys, purged_key
from anchor.fsm.store import ITEM_KEY, ITEM_RECORD

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.mvcc.changed_keys import ChangedKeys
    from anchor.fsm.mvcc.records import Change, KeyChanges
    from anchor.fsm.mvcc.revocations import ReadableStore
    from anchor.fsm.store import Iterate

MAX_CACHE_BYTES = 8 << 20
"""The initial size limit of the cache of history entries. A single larger entry may exceed it."""

# The memory overhead per entry and per change, which usually far exceeds the record itself.
_ENTRY_BYTES, _CHANGE_BYTES = 400, 320
_LAST_REVISION: Final = 0  # of an entry in a read-ahead buffer

MAX_READ_AHEADS = 4
"""The number of sequential readers at different revisions that get a read-ahead buffer."""


def mod_revision_of(record: bytes) -> int:
    """Return the revision of the change that wrote a value record."""
    return unpack_header(record)[MOD_REVISION]


class HistoryEntry:
    """The changes of one log entry, from revision ``first`` to ``last``.

    No other entry has its last revision between ``since`` and ``last``. If the entry is the end of
    a large session, its changes are in ``revoked`` instead of ``changes``.
    """

    __slots__ = ("_by_key", "changes", "first", "last", "revoked", "since", "size_bytes")

    def __init__(self, since: int, last: int, record: bytes, store: ReadableStore) -> None:
        session = revoked_session(record)
        self.revoked = RevokedChanges(store, session, last) if session else None
        self.since = since
        self.last = last
        self.changes = decode_changes(record)
        self.first = self.changes[0].revision if self.changes else last
        self.size_bytes = len(record) + _ENTRY_BYTES + _CHANGE_BYTES * len(self.changes)
        self._by_key: KeyChanges = {}
        for change in self.changes:
            self._by_key.setdefault(change.stored_key, []).append(change)

    def next_change(self, stored_key: bytes, revision: int) -> StoredChange | None:
        """Return a key's first change after ``revision`` within this entry, or None."""
        if self.revoked is not None and revision < self.last:
            previous = self.revoked.previous(stored_key)
            return None if previous is None else StoredChange(self.last, stored_key, True, previous)
        return next_change(self._by_key, stored_key, revision)

    def has_any(self, matches: Callable[[bytes], bool]) -> bool:
        """Return whether any changed key matches."""
        return any(map(matches, self._by_key))


class HistoryReader:
    """Reads a store's history from the compaction revision on. The store hides revoked keys."""

    def __init__(self, store: ReadableStore) -> None:
        self._store = store
        self._entries: dict[int, HistoryEntry] = {}  # by last revision
        self._last_revisions: list[int] = []
        self._size_bytes = 0
        self._limit = CacheLimit(MAX_CACHE_BYTES)
        self._read_aheads: deque[ReadAhead] = deque(maxlen=MAX_READ_AHEADS)

    def entry_after(self, revision: int) -> HistoryEntry | None:
        """Return the first entry whose last revision is after ``revision``, or None."""
        position = bisect_left(self._last_revisions, revision + 1)
        if position < len(self._last_revisions):
            entry = self._entries[self._last_revisions[position]]
            if entry.since <= revision + 1:
                return entry
        found = next(self._store.iterate(HISTORY_PREFIX, history_key(revision + 1)), None)
        if found is None:
            return None
        last = last_revision_of(found[ITEM_KEY])
        if last in self._entries:
            self._entries[last].since = revision + 1
        else:
            self._cache(HistoryEntry(revision + 1, last, found[ITEM_RECORD], self._store))
        return self._entries[last]

    def _cache(self, entry: HistoryEntry) -> None:
        self._limit.note_miss(entry.last, entry.size_bytes)
        while self._entries and self._size_bytes + entry.size_bytes > self._limit.size_bytes:
            oldest = self._entries.pop(next(iter(self._entries)))
            del self._last_revisions[bisect_left(self._last_revisions, oldest.last)]
            self._size_bytes -= oldest.size_bytes
        self._entries[entry.last] = entry
        insort(self._last_revisions, entry.last)
        self._size_bytes += entry.size_bytes

    def discard_through(self, revision: int) -> None:
        """Evict the entries up to ``revision``, which the store no longer has."""
        while self._last_revisions and self._last_revisions[0] <= revision:
            self._size_bytes -= self._entries.pop(self._last_revisions.pop(0)).size_bytes

    def shrink(self) -> None:
        """Return the cache to its initial size limit."""
        self._limit = CacheLimit(MAX_CACHE_BYTES)
        while self._size_bytes > MAX_CACHE_BYTES:
            self.discard_through(self._last_revisions[0])

    def previous(self, change: StoredChange) -> bytes | None:
        """Return the whole record that a change replaced, or None."""
        return with_value(change.stored_key, change.previous, self._store.get)

    def changes_after(
        self, revision: int, matches: Callable[[bytes], bool]
    ) -> Iterator[tuple[int, list[Change] | RevokedChanges]]:
        """Yield the changes to matching keys after ``revision``, never splitting a revision.

        Each group comes with the revision up to which the output is complete. The changes of a
        large session are left to the caller to read and to match.
        """
        entry = self.entry_after(revision)
        while entry is not None:
            if entry.revoked is not None:
                yield entry.last, entry.revoked
            elif not entry.has_any(matches):
                yield entry.last, []
            else:
                for at, changes in groupby(entry.changes, attrgetter("revision")):
                    if at > revision:
                        matching = [each for each in changes if matches(each.stored_key)]
                        yield at, [self._complete(each, entry) for each in matching]
            entry = self.entry_after(entry.last)

    def _complete(self, change: StoredChange, entry: HistoryEntry) -> Change:
        revision, stored_key, _, _ = change
        after = with_value(stored_key, self._record_written_by(change, entry), self._store.get)
        return revision, stored_key, after, self.previous(change)

    def _record_written_by(self, change: StoredChange, entry: HistoryEntry) -> bytes | None:
        """Return the record that a change wrote, which may be a Stub, or None for a deletion."""
        _, stored_key, is_deletion, _ = change
        if is_deletion:
            return None
        later = entry.next_change(stored_key, change.revision)
        if later is not None:
            return later.previous
        if (record := self._store.get(stored_key)) is not None:
            # It may be the current record or the one before.
            if (changed_at := mod_revision_of(record)) != change.revision:
                record = self.change(stored_key, changed_at).previous
            if record is not None and mod_revision_of(record) == change.revision:
                return record
        later = self._read_ahead_at(change.revision).next_change(stored_key, change.revision)
        return self.get(stored_key, change.revision) if later is None else later.previous

    def _read_ahead_at(self, revision: int) -> ReadAhead:
        """Return the read-ahead buffer that covers ``revision``, creating one if necessary."""
        for read_ahead in self._read_aheads:
            if read_ahead.since <= revision <= read_ahead.last:
                return read_ahead
        self._read_aheads.append(ReadAhead(self._store.iterate, revision))
        return self._read_aheads[-1]

    def get(self, stored_key: bytes, revision: int) -> bytes | None:
        """Return a key's record at ``revision``, or None if it did not exist."""
        record = self._store.get(stored_key)
        changed_at = self._changed_at(stored_key, record, 2**64 - 1)
        scanned_to = revision
        while changed_at is not None and changed_at > revision:
            entry = self._require_entry_after(scanned_to)
            later = entry.next_change(stored_key, revision)
            if later is not None:
                return self.previous(later)
            scanned_to = entry.last
            record = self.change(stored_key, changed_at).previous
            # If that change created the key, an earlier deletion may precede it.
            changed_at = self._changed_at(stored_key, record, changed_at)
        return with_value(stored_key, record, self._store.get)

    def _changed_at(self, stored_key: bytes, record: bytes | None, before: int) -> int | None:
        """Return the revision that wrote ``record`` or, if it is None, deleted the key."""
        if record is None:
            return self.deleted_before(stored_key, before)
        return mod_revision_of(record)

    def deleted_before(self, stored_key: bytes, revision: int) -> int | None:
        """Return the key's last deletion before ``revision``, or None if none is retained."""
        start = tombstone_key(stored_key, revision - 1)
        found = next(self._store.iterate(tombstone_prefix(stored_key), start), None)
        return None if found is None else tombstone_revision(found[ITEM_KEY])

    def change(self, stored_key: bytes, revision: int) -> StoredChange:
        """Return the key's change at exactly ``revision``. Raises MalformedStateError."""
        change = self._require_entry_after(revision - 1).next_change(stored_key, revision - 1)
        if change is None or change.revision != revision:
            raise MalformedStateError(f"the change of revision {revision} is missing")
        return change

    def revoked_changes(self, session: bytes, revision: int) -> RevokedChanges:
        """Return the changes of the large session that ended at ``revision``."""
        return RevokedChanges(self._store, session, revision)

    def _require_entry_after(self, revision: int) -> HistoryEntry:
        """Like ``entry_after``, but raise MalformedStateError if there is no such entry."""
        entry = self.entry_after(revision)
        if entry is None:
            raise MalformedStateError(f"the change of revision {revision + 1} is missing")
        return entry


class KeysAtRevision:
    """An iterable view of the store as of an old revision, for listings.

    Exhaust ``scan_changes`` first; it reads the changes that ``changed`` does not have yet.
    """

    def __init__(
        self,
        store: ReadableStore,
        history: HistoryReader,
        changed: ChangedKeys,
        on_change: Callable[[bytes], object] = len,
    ) -> None:
        """The view has the revision of ``changed``, and is limited to its prefix.

        An iteration calls ``on_change`` with each changed key that it meets, which may yield.
        """
        self._on_change = on_change
        self._store = store
        self._history = history
        self._changed = changed
        # Other readers may advance ``changed`` beyond this store, whose revision this is.
        self._newest = max(changed.revision, stored_revision(store))

    def scan_changes(self) -> Iterator[None]:
        """Find the keys that have changed since the revision, yielding after each step."""
        while self._changed.read_to < self._newest and not self._changed.advance(self._store):
            yield

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their old records."""
        start = max(prefix, start)
        changed = self._changed_keys(prefix, start)
        pending = next(changed, None)
        for key, record in self._store.iterate(prefix, start):
            while pending is not None and pending[ITEM_KEY] < key:
                yield from self._old_item(*pending)
                pending = next(changed, None)
            if pending is not None and pending[ITEM_KEY] == key:
                yield from self._old_item(*pending)
                pending = next(changed, None)
            elif self._changed.read_to <= self._newest or self._is_old(record):
                yield key, record
            else:  # Another reader has seen the deletion of this new key, and dropped it.
                self._on_change(key)
        while pending is not None:
            yield from self._old_item(*pending)
            pending = next(changed, None)

    def _is_old(self, record: bytes) -> bool:
        return mod_revision_of(record) <= self._changed.revision

    def _changed_keys(self, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield the changed keys in order, with the revisions of their first later changes."""
        revoked = [
            zip(self._history.revoked_changes(session, at).keys(prefix, start), repeat(at))
            for session, at in self._changed.revoked
            if at <= self._newest
        ]
        last_key = None
        for stored_key, revision in merge(self._listed_keys(prefix, start), *revoked):
            if stored_key != last_key:
                last_key = stored_key
                yield stored_key, revision

    def _listed_keys(self, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, int]]:
        first_changes = self._changed.first_changes
        for stored_key in self._changed.keys(prefix, start):
            if 0 < (revision := abs(first_changes.get(stored_key, 0))) <= self._newest:
                yield stored_key, revision
            else:
                self._on_change(stored_key)

    def _old_item(self, stored_key: bytes, revision: int) -> Iterator[tuple[bytes, bytes]]:
        self._on_change(stored_key)
        is_new = self._changed.first_changes.get(stored_key) == -revision
        history = self._history
        record = None if is_new else history.previous(history.change(stored_key, revision))
        if record is not None and self._is_old(record):
            yield stored_key, record


def stored_revision(store: ReadableStore) -> int:
    """Return the revision of the last entry that was written to a store."""
    record = store.get(APPLIED_KEY)
    return 0 if record is None else decode_applied(record).revision


# A read-ahead buffer of upcoming changes, indexed by key, for sequential history replay.
#
# The value that a change wrote is stored with the key's next change, which may be thousands of
# changes later. Searching for each one takes about a millisecond, too slow for a lagging watcher to
# catch up. This buffer reads upcoming records once, in small steps, and evicts them when the reader
# has passed them.

MAX_BUFFER_BYTES = 8 << 20
"""The size limit of the buffer. A single larger entry may exceed it."""

# The limits of one read, about a millisecond. The first is smaller, as it may serve one change.
READ_BYTES, READ_CHANGES, FIRST_READ_CHANGES = 64 << 10, 500, 50

_BUFFERED_ENTRY_BYTES, _BUFFERED_CHANGE_BYTES = (
    200,
    280,
)  # memory overhead in addition to the record


class ReadAhead:
    """The buffered changes after revision ``since``, up to revision ``last``."""

    def __init__(self, iterate: Iterate, since: int) -> None:
        """``iterate`` is the store's method of that name."""
        self._iterate = iterate
        self.since = self.last = since
        self._entries: deque[tuple[int, list[StoredChange], int]] = deque()
        self._by_key: KeyChanges = {}
        self._size_bytes = 0

    def next_change(self, stored_key: bytes, revision: int) -> StoredChange | None:
        """Return a key's first change after a buffered revision, or None if it is too far ahead.

        Later calls must not pass an earlier revision.
        """
        self._evict_through(revision)
        found = next_change(self._by_key, stored_key, revision)
        if found is None and self._size_bytes < MAX_BUFFER_BYTES:
            self._read_more()
            found = next_change(self._by_key, stored_key, revision)
        return found

    def _evict_through(self, revision: int) -> None:
        """Evict the entries whose last revision is at most ``revision``."""
        while self._entries and self._entries[0][_LAST_REVISION] <= revision:
            self.since, changes, size_bytes = self._entries.popleft()
            self._size_bytes -= size_bytes
            for change in changes:
                key_changes = self._by_key[change.stored_key]
                del key_changes[0]
                if not key_changes:
                    del self._by_key[change.stored_key]

    def _read_more(self) -> None:
        read_bytes = read_changes = 0
        max_changes = min(FIRST_READ_CHANGES + len(self._by_key), READ_CHANGES)
        for key, record in self._iterate(HISTORY_PREFIX, history_key(self.last + 1)):
            if revoked_session(record):  # It lists no keys, so any key may have changed here.
                return
            self.last, changes = last_revision_of(key), decode_changes(record)
            for change in changes:
                self._by_key.setdefault(change.stored_key, []).append(change)
            size_bytes = len(record) + _BUFFERED_ENTRY_BYTES + _BUFFERED_CHANGE_BYTES * len(changes)
            self._entries.append((self.last, changes, size_bytes))
            self._size_bytes += size_bytes
            read_bytes, read_changes = read_bytes + len(record), read_changes + len(changes)
            if read_bytes >= READ_BYTES or read_changes >= max_changes:
                return


# Reads the deletions of a large session's keys from the history, a page at a time.

PAGE_KEYS, PAGE_BYTES = 128, 128 << 10
"""The limits of one page, which takes about a millisecond to read."""


class RevokedChanges:
    """The changes of the revision at which a large session ended. They may not fit in memory.

    ``store`` must hide revoked keys. The pages are the same however far the purge has advanced.
    """

    def __init__(self, store: ReadableStore, session: bytes, revision: int) -> None:
        self._store = store
        self.session = session
        self.revision = revision

    @property
    def is_retained(self) -> bool:
        """Whether the history still has the changes. Once it does not, they must not be read."""
        return self._store.get(history_key(self.revision)) is not None

    def previous(self, stored_key: bytes) -> bytes | None:
        """Return the record that a key had, or None if it was not attached to the session."""
        return self._store.get(purged_key(self.revision, stored_key))

    def keys(self, prefix: bytes, start: bytes) -> Iterator[bytes]:
        """Yield the stored keys with ``prefix`` from ``start`` on. Other reads may intervene."""
        while keys := self._next_keys(prefix, start):
            yield from keys
            start = keys[-1] + b"\0"

    def page(self, prefix: bytes, start: bytes) -> list[Change]:
        """Return the first changes to stored keys with ``prefix`` from ``start`` on, if any."""
        changes: list[Change] = []
        size_bytes = 0
        for stored_key in self._next_keys(prefix, start):
            previous = self.previous(stored_key)
            if previous is None:
                raise MalformedStateError(f"a change of revision {self.revision} is missing")
            changes.append((self.revision, stored_key, None, previous))
            size_bytes += len(stored_key) + len(previous)
            if size_bytes >= PAGE_BYTES:
                break
        return changes

    def _next_keys(self, prefix: bytes, start: bytes) -> list[bytes]:
        return list(islice(attached_keys(self._store, self.session, prefix, start), PAGE_KEYS))
