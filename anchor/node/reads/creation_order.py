"""An index of the keys under a prefix by create revision, which is the order of a lock's queue.

A prefix gets an index when a query finds many keys under it. From then on the index follows all
creations and deletions, and one scan supplies the keys that existed before. It keeps the last
deleted keys, because a response is built a few revisions after its request was applied. The index
is local to a member, and is dropped when it is no longer used.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import unpack_header

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import StateMachine
    from anchor.fsm.mvcc.records import Change

MAX_PREFIXES, MAX_BYTES = 256, 8 << 20
MAX_DELETED_KEYS = 256
_ENTRY_BYTES = 130  # of the Python objects

type _Entry = tuple[int, bytes]  # a create revision and a key


class Queue:
    """The keys under one prefix, at the revisions from ``since`` on."""

    def __init__(self, since: int) -> None:
        self.since = since
        self.is_complete = self.is_loading = False
        self.was_used = True
        self.size_bytes = 0
        self._entries: list[_Entry] = []
        self._deleted_at: dict[_Entry, int] = {}  # the oldest deletion first

    def ascending(self, revision: int, lowest: int, highest: int) -> Iterator[bytes]:
        """Yield the keys at a revision whose create revisions are within inclusive bounds."""
        entries, deleted_at = self._entries, self._deleted_at
        end = bisect_left(entries, (min(highest, revision) + 1,))
        for position in range(bisect_left(entries, (lowest,)), end):
            if deleted_at.get(entries[position], revision + 1) > revision:
                yield entries[position][1]

    def descending(self, revision: int, lowest: int, highest: int) -> Iterator[bytes]:
        """Yield those keys from the newest on. Keys that were created together still ascend."""
        entries = self._entries
        end = bisect_left(entries, (min(highest, revision) + 1,))
        while end and (created := entries[end - 1][0]) >= lowest:
            yield from self.ascending(revision, created, created)
            end = bisect_left(entries, (created,))

    def load(self, records: Iterable[tuple[bytes, bytes]], revision: int, max_bytes: int) -> None:
        """Add the keys from before the index began, given all records at a later revision."""
        older: list[_Entry] = []
        size_bytes = 0
        for key, record in records:
            if (created := unpack_header(record)[3]) <= self.since:
                insort(older, (created, key))
                size_bytes += len(key) + _ENTRY_BYTES
                if size_bytes > max_bytes:
                    return
        self._entries[:0] = older
        self.size_bytes += size_bytes
        self.since, self.is_complete = revision, True

    def create(self, entry: _Entry) -> None:
        """Add a key."""
        if self._deleted_at.pop(entry, None) is None:  # One transaction may create a key twice.
            insort(self._entries, entry)
            self.size_bytes += len(entry[1]) + _ENTRY_BYTES
        else:
            self.size_bytes -= len(entry[1]) + _ENTRY_BYTES

    def delete(self, entry: _Entry, revision: int) -> None:
        """Mark a key as deleted, and remove the keys that were deleted long ago."""
        entries, deleted_at = self._entries, self._deleted_at
        deleted_at[entry] = revision
        self.size_bytes += len(entry[1]) + _ENTRY_BYTES
        while self.is_complete and len(deleted_at) > MAX_DELETED_KEYS:
            oldest = next(iter(deleted_at))
            self.since = max(self.since, deleted_at.pop(oldest))
            position = bisect_left(entries, oldest)
            is_listed = entries[position : position + 1] == [oldest]
            del entries[position : position + is_listed]
            self.size_bytes -= (1 + is_listed) * (len(oldest[1]) + _ENTRY_BYTES)


class CreationOrder:
    """The queues of the prefixes that were queried recently."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._queues: dict[bytes, Queue] = {}
        self._prefix_lengths: set[int] = set()
        self._size_bytes = 0

    def __contains__(self, prefix: bytes) -> bool:
        return prefix in self._queues and self in self._machine.listeners

    def queue(
        self,
        prefix: bytes,
        revision: int,
        keys: int,
        scan: Callable[[], Iterable[tuple[bytes, bytes]]],
    ) -> Queue | None:
        """Return the queue of a prefix with this many keys, or None if it lacks the revision.

        ``scan`` reads the prefix at that revision, and may yield. The caller must not yield while
        it uses the queue.
        """
        if self not in self._machine.listeners:
            self._keep({})
        queue, free_bytes = self._queues.get(prefix), MAX_BYTES - self._size_bytes
        if queue is None:
            if len(self._queues) >= MAX_PREFIXES or keys * _ENTRY_BYTES > free_bytes // 2:
                return None
            queue = Queue(self._machine.revision)
            self._keep({**self._queues, prefix: queue})
        if not (queue.is_complete or queue.is_loading) and revision >= queue.since:
            queue.is_loading = True
            try:
                queue.load(scan(), revision, free_bytes)
            except BaseException:
                queue.is_loading = False  # Otherwise it stays set, also if the keys do not fit.
                raise
            if self not in self._machine.listeners or self._queues.get(prefix) is not queue:
                return None
            self._keep(self._queues)
        if not queue.is_complete or revision < queue.since:
            return None
        queue.was_used = True
        return queue

    def on_changes(self, changes: list[Change]) -> None:
        """Follow the creations and deletions of an applied entry."""
        for revision, stored_key, after, before in changes:
            if before is not None and after is not None:
                continue
            key = stored_key[1:]
            for length in self._prefix_lengths:
                if length <= len(key) and (queue := self._queues.get(key[:length])) is not None:
                    self._size_bytes -= queue.size_bytes
                    if before is None:
                        queue.create((revision, key))
                    else:
                        queue.delete((unpack_header(before)[3], key), revision)
                    self._size_bytes += queue.size_bytes
        if self._size_bytes > MAX_BYTES:
            self._keep({})

    def discard_unused(self) -> None:
        """Free the queues that were not used since the last call."""
        is_current = self in self._machine.listeners
        self._keep(
            {key: each for key, each in self._queues.items() if each.was_used and is_current}
        )
        for queue in self._queues.values():
            queue.was_used = False

    def _keep(self, queues: dict[bytes, Queue]) -> None:
        self._queues = queues
        self._prefix_lengths = set(map(len, queues))
        self._size_bytes = sum(queue.size_bytes for queue in queues.values())
        if queues:
            self._machine.listeners.add(self)
        else:
            self._machine.listeners.discard(self)
