"""Lists keys and locks from a snapshot of the state, a page or a chunk at a time.

The RocksDB binding holds the GIL while it reads, so a native thread would not help. Listings
therefore run on the event loop and yield regularly (:mod:`anchor.event_loop.yielding`). They do not
see writes that are applied meanwhile.
"""

from __future__ import annotations

import time
from heapq import heapify, heappop
from typing import TYPE_CHECKING, NamedTuple

from anchor.event_loop.yielding import YIELD_INTERVAL_SECONDS, Yielder, yield_to_loop
from anchor.fsm import KEY_PREFIX, ListedKey, export_entries, list_keys, list_locks
from anchor.fsm.commands import NUMBER_BYTES
from anchor.node.reads.history import PAGE_SECONDS
from anchor.replica.errors import Stopping

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import CommonPrefix, KeyRange, ListQuery, Lock, SessionInfo, StateMachine
    from anchor.fsm.listing import IterableStore
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.snapshot import ReadSnapshot

CHUNK_BYTES = 64 << 10
PAGE_BYTES = 16 << 20
"""A page ends after this many bytes of values, because listing a key reads its value."""

VALUES_PAGE_BYTES = 1 << 20
"""A page that includes the values ends after this many bytes of keys and values."""

_QUEUE_ENTRY_BYTES = 400  # of a response, apart from the key and the value


class ReadPosition(NamedTuple):
    """The node's applied position at a read. ``as_of`` is a requested earlier revision, or 0."""

    applied_index: int
    revision: int = 0
    as_of: int = 0


class KeyPage(NamedTuple):
    """A page of keys in order. ``next_after`` is None on the last page."""

    keys: list[ListedKey | CommonPrefix]
    next_after: bytes | None
    position: ReadPosition
    progress: float | None = None  # the fraction of the history that was read, if that is not all


def page_of(
    keys: Iterable[ListedKey | CommonPrefix],
    limit: int,
    position: ReadPosition,
    pause: Callable[[], None],
) -> KeyPage:
    """Take up to ``limit`` keys, or fewer if their values are large."""
    page: list[ListedKey | CommonPrefix] = []
    read_bytes = kept_bytes = 0
    for item in keys:
        if len(page) == limit or read_bytes > PAGE_BYTES or kept_bytes > VALUES_PAGE_BYTES:
            return KeyPage(page, page[-1].name, position)
        page.append(item)
        pause()
        if isinstance(item, ListedKey):
            read_bytes += item.size_bytes
            if item.entry is not None:
                kept_bytes += len(item.name) + item.size_bytes
    return KeyPage(page, None, position)


class LockPage(NamedTuple):
    """A page of locks in name order. ``next_after`` is None on the last page."""

    locks: list[Lock]
    next_after: bytes | None
    position: ReadPosition


def page_of_locks(
    snapshot: ReadSnapshot, query: ListQuery, limit: int, position: ReadPosition
) -> LockPage:
    """Return up to ``limit`` of the current locks, or with 0 all that fit into a page.

    Each page has to visit every session, so listing all locks in small pages is quadratic.
    """
    page: list[Lock] = []
    size_bytes = 0
    for lock in list_locks(snapshot.view, query):
        snapshot.pause()
        if lock is not None:
            if 0 < limit <= len(page) or size_bytes > PAGE_BYTES:
                return LockPage(page, page[-1].name, position)
            page.append(lock)
            size_bytes += sum(
                _QUEUE_ENTRY_BYTES + len(each.key) + len(each.value or b"") for each in lock.queue
            )
    return LockPage(page, None, position)


def page_of_keys(
    snapshot: ReadSnapshot, query: ListQuery, limit: int, position: ReadPosition
) -> KeyPage:
    """Return a page of the keys that match all fields of a query."""
    if query.with_progress and position.as_of:
        deadline = time.monotonic() + PAGE_SECONDS
        for progress in snapshot.read_changes(position.as_of, query.prefix):
            if time.monotonic() >= deadline:
                return KeyPage([], query.after, position, progress)
    keys, pause = snapshot.keys_at(position.as_of, query.prefix), snapshot.pause
    if query.within is not None:
        keys = KeysInRanges(keys, query.within, pause)
    if query.contains:
        keys = KeysContaining(keys, query.contains, pause)
    page = page_of(list_keys(keys, query), limit, position, pause)
    if isinstance(keys, KeysContaining) and page.next_after is None:
        return page._replace(next_after=keys.stopped_at)
    return page


class EntryStream:
    """Iterates in chunks over all keys with a prefix and their values, at one revision.

    The stream pins its data on disk, so always ``close`` it.
    """

    def __init__(
        self,
        context: ReadContext,
        prefix: bytes,
        position: ReadPosition,
        on_close: Callable[[EntryStream], None],
    ) -> None:
        """The stream owns ``context``. Give that a snapshot, and ``load`` it."""
        self.position = position
        self._context = context
        self._prefix = prefix
        self._entries: Iterator[tuple[bytes, bytes]] | None = None
        self._on_close = on_close

    def load(self, snapshot: ReadSnapshot) -> None:
        """Prepare the iteration, which may yield. Raises a NodeError."""
        keys = snapshot.keys_at(self.position.as_of, self._prefix)
        self._entries = export_entries(keys, self._prefix, snapshot.pause)
        self._context.requester = None  # From now on, a failed send shows that the client is gone.

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]:
        return self

    def __next__(self) -> list[tuple[bytes, bytes]]:
        """Yield, then return the next chunk. Raises StorageError or a NodeError."""
        yield_to_loop()
        if self._entries is None or self._context.snapshot is None:
            raise Stopping("the read was aborted because the node is stopping")
        chunk: list[tuple[bytes, bytes]] = []
        size_bytes, deadline = 0, time.perf_counter() + YIELD_INTERVAL_SECONDS
        for entry in self._entries:
            chunk.append(entry)
            size_bytes += len(entry[0]) + len(entry[1])
            if size_bytes >= CHUNK_BYTES or time.perf_counter() >= deadline:
                break
        if not chunk:
            raise StopIteration
        return chunk

    def close(self) -> None:
        """Release the state. This is idempotent."""
        self._entries = None  # its iterator also refers to the state
        self._context.close()
        self._on_close(self)

    def abort(self, _deadline: float) -> None:
        """Close the stream from another greenlet."""
        self.close()


SEARCH_KEYS, SEARCH_BYTES = 50_000, 16 << 20
"""One page of a search passes over at most this many keys and bytes that do not match."""


class KeysInRanges:
    """The keys of a store that lie in one of some sorted, disjoint ranges."""

    def __init__(
        self, store: IterableStore, ranges: tuple[KeyRange, ...], on_skip: Callable[[bytes], None]
    ) -> None:
        self._store = store
        self._on_skip = on_skip
        self._ranges = [(KEY_PREFIX + first, end and KEY_PREFIX + end) for first, end in ranges]

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        for first, end in self._ranges:
            if end is not None and end <= start:
                continue
            for item in self._store.iterate(prefix, max(start, first)):
                if end is not None and item[0] >= end:
                    break
                yield item
            self._on_skip(first)


class KeysContaining:
    """The keys of a store that contain a text, ignoring the case of ASCII letters.

    An iteration ends early once it has passed over too many other keys. ``stopped_at`` is then the
    last of them.
    """

    def __init__(self, store: IterableStore, text: bytes, on_skip: Callable[[bytes], None]) -> None:
        self.stopped_at: bytes | None = None
        self._store = store
        self._text = text.lower()
        self._on_skip = on_skip

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        text, on_skip, offset = self._text, self._on_skip, len(KEY_PREFIX)
        keys_left, bytes_left = SEARCH_KEYS, SEARCH_BYTES
        for stored_key, record in self._store.iterate(prefix, start):
            if stored_key.lower().find(text, offset) >= 0:
                yield stored_key, record
                continue
            keys_left -= 1
            bytes_left -= len(stored_key) + len(record)
            if not keys_left or bytes_left <= 0:
                self.stopped_at = stored_key[offset:]
                return
            on_skip(record)


class ListedSession(NamedTuple):
    """A session and the number of its keys, which is None if the caller may not know it."""

    session: SessionInfo
    key_count: int | None


def sessions_from(machine: StateMachine, start: bytes) -> Iterator[ListedSession]:
    """Yield the sessions whose id is at least ``start``. Other greenlets run in between.

    The order of session numbers does not change between two pages.
    """
    ids = [each for each in machine.session_ids() if each >= start]
    heapify(ids)  # a page needs only the first few, and sorting all would block the event loop
    yielder = Yielder()
    while ids:
        yielder.maybe_yield()
        session = machine.session(int.from_bytes(heappop(ids)[:NUMBER_BYTES], "big"))
        if session is not None:
            yield ListedSession(session, machine.session_key_count(session.id))
