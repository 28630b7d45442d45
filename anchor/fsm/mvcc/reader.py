"""Reads what keys were at an earlier revision, and what changes made of them.

What a change made stands beside the next change of that key, or it is what the key is now. Whoever
reads changes in order mostly has the next one at hand (``read_ahead.py``). Else it is looked for
from both sides in turn: back along the changes of this key, each of which leads to the one before,
and forward through everybody's. A key that changes all the time is soon found forward, one that
seldom does has few changes to go back along; so it takes some hundred steps where there are a
million changes. What was read of the past lately stays in memory: it does not change any more.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import deque
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Protocol

from anchor.fsm.encoding.records import CHANGES_PREFIX, unpack_header
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.listing import Ordered
from anchor.fsm.mvcc.read_ahead import Ahead
from anchor.fsm.mvcc.records import (
    PastChange,
    changes_key,
    decode_changes,
    deleted_at,
    deletion_key,
    deletions_of,
    last_revision_of,
    next_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.mvcc.records import Change, KeyChanges

KNOWN_BYTES = 8 << 20
"""So much of the past stays in memory, or a single entry of it that is larger."""

# What an entry and each of its changes take there beside the record: mostly far more than that.
_ENTRY_BYTES, _CHANGE_BYTES = 400, 320

READERS = 4
"""So many may go through the past in order, each at a place of its own, and have it at hand."""


class Readable(Ordered, Protocol):
    """The part of a ``StateStore`` that is needed here."""

    def get(self, key: bytes) -> bytes | None:
        """Give the record at ``key``."""
        ...


def mod_revision_of(record: bytes) -> int:
    """Give the revision of the change that made this record."""
    return unpack_header(record)[4]


class PastEntry:
    """The changes of one entry, from revision ``first`` to ``last``.

    No other ends from ``since`` on.
    """

    __slots__ = ("_by_key", "changes", "first", "last", "since", "size_bytes")

    def __init__(self, since: int, last: int, record: bytes) -> None:
        self.since = since
        self.last = last
        self.changes = decode_changes(record)
        self.first = self.changes[0].revision if self.changes else last
        self.size_bytes = len(record) + _ENTRY_BYTES + _CHANGE_BYTES * len(self.changes)
        self._by_key: KeyChanges = {}
        for change in self.changes:
            self._by_key.setdefault(change.stored_key, []).append(change)

    def next_of(self, stored_key: bytes, revision: int) -> PastChange | None:
        """Give the first change of a key after a revision, if it is here."""
        return next_of(self._by_key, stored_key, revision)

    def has_any(self, wants: Callable[[bytes], bool]) -> bool:
        """Whether one of these keys changed."""
        return any(map(wants, self._by_key))


class Past:
    """What a store was, from the oldest revision on that is not forgotten."""

    def __init__(self, store: Readable) -> None:
        self._store = store
        self._entries: dict[int, PastEntry] = {}  # by their last revisions, which are in order here
        self._lasts: list[int] = []
        self._size_bytes = 0
        self._aheads: deque[Ahead] = deque(maxlen=READERS)

    def entry_after(self, revision: int) -> PastEntry | None:
        """Give the first entry with later changes, and perhaps earlier ones; None at the end."""
        place = bisect_left(self._lasts, revision + 1)
        if place < len(self._lasts):
            entry = self._entries[self._lasts[place]]
            if entry.since <= revision + 1:
                return entry
        found = next(self._store.iterate(CHANGES_PREFIX, changes_key(revision + 1)), None)
        if found is None:
            return None
        last = last_revision_of(found[0])
        if last in self._entries:
            self._entries[last].since = revision + 1
        else:
            self._keep(PastEntry(revision + 1, last, found[1]))
        return self._entries[last]

    def _keep(self, entry: PastEntry) -> None:
        while self._entries and self._size_bytes + entry.size_bytes > KNOWN_BYTES:
            oldest = self._entries.pop(next(iter(self._entries)))
            del self._lasts[bisect_left(self._lasts, oldest.last)]
            self._size_bytes -= oldest.size_bytes
        self._entries[entry.last] = entry
        insort(self._lasts, entry.last)
        self._size_bytes += entry.size_bytes

    def changes_after(
        self, revision: int, wants: Callable[[bytes], bool]
    ) -> Iterator[tuple[int, list[Change]]]:
        """Give later changes of wanted keys in order, those of one revision together.

        With them comes the revision up to which these are all.
        """
        entry = self.entry_after(revision)
        while entry is not None:
            if not entry.has_any(wants):
                yield entry.last, []
            else:
                for at, changes in groupby(entry.changes, attrgetter("revision")):
                    if at > revision:
                        wanted = [each for each in changes if wants(each.stored_key)]
                        yield (
                            at,
                            [
                                (at, each.stored_key, self._after(each, entry), each.previous)
                                for each in wanted
                            ],
                        )
            entry = self.entry_after(entry.last)

    def _after(self, change: PastChange, entry: PastEntry) -> bytes | None:
        """Give the record that a change made; None if it was a deletion."""
        _, stored_key, is_deletion, _ = change
        if is_deletion:
            return None
        later = entry.next_of(stored_key, change.revision)
        if later is not None:
            return later.previous
        if (record := self._store.get(stored_key)) is not None:
            # The last change made it, or the one before.
            if (changed_at := mod_revision_of(record)) != change.revision:
                record = self.change(stored_key, changed_at).previous
            if record is not None and mod_revision_of(record) == change.revision:
                return record
        later = self._ahead_of(change.revision).next_of(stored_key, change.revision)
        return self.get(stored_key, change.revision) if later is None else later.previous

    def _ahead_of(self, revision: int) -> Ahead:
        """Give what lies ahead of whoever reads there."""
        for ahead in self._aheads:
            if ahead.since <= revision <= ahead.last:
                return ahead
        self._aheads.append(Ahead(self._store.iterate, revision))
        return self._aheads[-1]

    def get(self, stored_key: bytes, revision: int) -> bytes | None:
        """Give the record that a value had."""
        record = self._store.get(stored_key)
        changed_at = (
            self.deleted_before(stored_key, 2**64 - 1)
            if record is None
            else mod_revision_of(record)
        )
        ahead = revision
        while changed_at is not None and changed_at > revision:
            entry = self._entry_after(ahead)
            later = entry.next_of(stored_key, revision)
            if later is not None:
                return later.previous
            ahead = entry.last
            record = self.change(stored_key, changed_at).previous
            # If it was made there, it may have been deleted before.
            changed_at = (
                self.deleted_before(stored_key, changed_at)
                if record is None
                else mod_revision_of(record)
            )
        return record

    def deleted_before(self, stored_key: bytes, revision: int) -> int | None:
        """Give when it was deleted last before that; None if not since what is forgotten."""
        start = deletion_key(stored_key, revision - 1)
        found = next(self._store.iterate(deletions_of(stored_key), start), None)
        return None if found is None else deleted_at(found[0])

    def change(self, stored_key: bytes, revision: int) -> PastChange:
        """Give the change of this key that has this revision."""
        change = self._entry_after(revision - 1).next_of(stored_key, revision - 1)
        if change is None or change.revision != revision:
            raise MalformedStateError(f"the change of revision {revision} is missing")
        return change

    def _entry_after(self, revision: int) -> PastEntry:
        """Give the first entry with later changes, where there has to be one."""
        entry = self.entry_after(revision)
        if entry is None:
            raise MalformedStateError(f"the change of revision {revision + 1} is missing")
        return entry


class PastKeys:
    """All keys as they were at a revision, in order: what listings need of a store.

    ``look_back`` before anything else: it goes through all changes since.
    """

    def __init__(self, store: Readable, past: Past, revision: int, prefix: bytes) -> None:
        """``prefix`` is that of the stored keys which are asked for."""
        self._store = store
        self._revision = revision
        self._prefix = prefix
        self._past = past
        # When they changed first since; 0 for those that were not there before.
        self._changed_at: dict[bytes, int] = {}
        self._changed: list[bytes] = []

    def look_back(self) -> Iterator[None]:
        """Find the keys that changed since; after each entry, let others have a turn."""
        changed_at = self._changed_at
        # In one go: to keep what is read once would cost more than to read it.
        for _, record in self._store.iterate(CHANGES_PREFIX, changes_key(self._revision + 1)):
            for revision, stored_key, _, previous in decode_changes(record):
                if revision > self._revision and stored_key.startswith(self._prefix):
                    changed_at.setdefault(stored_key, 0 if previous is None else revision)
            yield
        self._changed = sorted(changed_at)

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Give all values whose keys start with ``prefix``, from ``start`` on, with records."""
        start = max(prefix, start)
        changed = self._changed
        place = bisect_left(changed, start)
        for key, record in self._store.iterate(prefix, start):
            while place < len(changed) and changed[place] < key:
                yield from self._as_it_was(changed[place])
                place += 1
            if place < len(changed) and changed[place] == key:
                yield from self._as_it_was(key)
                place += 1
            else:
                yield key, record
        while place < len(changed) and changed[place].startswith(prefix):
            yield from self._as_it_was(changed[place])
            place += 1

    def _as_it_was(self, stored_key: bytes) -> Iterator[tuple[bytes, bytes]]:
        revision = self._changed_at[stored_key]
        record = self._past.change(stored_key, revision).previous if revision else None
        if record is not None:
            yield stored_key, record
