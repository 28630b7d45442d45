"""Lists keys and locks from a consistent view of the state, a page or a chunk at a time.

The RocksDB binding holds the GIL while it reads, so a native thread would not help. Listings
therefore run on the event loop and yield regularly (:mod:`anchor.system.yielding`). They do not see
writes that are applied meanwhile.
"""

from __future__ import annotations

import time
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from anchor.fsm import (
    KEY_PREFIX,
    ChangedKeys,
    HistoryReader,
    KeysAtRevision,
    ListedKey,
    export_entries,
    list_keys,
    list_locks,
)
from anchor.storage import StorageError
from anchor.storage.state.view import StateView
from anchor.system.yielding import YIELD_INTERVAL_SECONDS, Yielder, yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import CommonPrefix, KeyRange, ListQuery, Lock
    from anchor.fsm.listing import IterableStore
    from anchor.storage import DataDirectory, RocksState

_T = TypeVar("_T")

CHUNK_BYTES = 64 << 10
PAGE_BYTES = 16 << 20
"""A page ends after this many bytes of values, because listing a key reads its value."""

VALUES_PAGE_BYTES = 1 << 20
"""A page that includes the values ends after this many bytes of keys and values."""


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


def page_of(
    keys: Iterable[ListedKey | CommonPrefix], limit: int, position: ReadPosition
) -> KeyPage:
    """Take up to ``limit`` keys, or fewer if their values are large."""
    page: list[ListedKey | CommonPrefix] = []
    read_bytes = kept_bytes = 0
    for item in keys:
        if len(page) == limit or read_bytes > PAGE_BYTES or kept_bytes > VALUES_PAGE_BYTES:
            return KeyPage(page, page[-1].name, position)
        page.append(item)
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


def page_of_locks(locks: Iterable[Lock | None], limit: int, position: ReadPosition) -> LockPage:
    """Take up to ``limit`` locks."""
    page: list[Lock] = []
    for lock in locks:
        if lock is not None:
            if len(page) == limit:
                return LockPage(page, page[-1].name, position)
            page.append(lock)
    return LockPage(page, None, position)


class KeysView:
    """The keys as they are now, or at the revision of ``changed``, unaffected by later writes.

    Exhaust ``load_history`` before iterating. The view pins its data on disk until ``close``.
    """

    def __init__(
        self,
        state: RocksState,
        changed: ChangedKeys | None,
        on_skip: Callable[[bytes], object] = len,
        *,
        fill_cache: bool = False,
    ) -> None:
        # Both views see the same state, as no write intervenes. Each supports one iteration.
        self._views = [
            StateView(state, on_skip, fill_cache=fill_cache) for _ in range(2 if changed else 1)
        ]
        self._history_keys: KeysAtRevision | None = None
        if changed:
            present, history = self._views
            self._history_keys = KeysAtRevision(present, HistoryReader(history), changed, on_skip)

    def load_history(self) -> Iterator[None]:
        """Find the keys that have changed since the revision, yielding after each step."""
        return iter(()) if self._history_keys is None else self._history_keys.scan_changes()

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        return (self._history_keys or self._views[0]).iterate(prefix, start)

    def close(self) -> None:
        """Release the views of the state."""
        self._history_keys = None
        for view in self._views:
            view.close()


def read_page(
    keys: KeysView,
    query: ListQuery,
    limit: int,
    position: ReadPosition,
    check_serving: Callable[[], None],
) -> KeyPage:
    """Read a page of keys, and close the view."""
    with closing(keys):
        for _ in with_yields(keys.load_history(), check_serving):
            pass
        return select_page(keys, query, limit, position, check_serving)


def select_page(
    keys: IterableStore,
    query: ListQuery,
    limit: int,
    position: ReadPosition,
    check_serving: Callable[[], None],
) -> KeyPage:
    """Return a page of the keys that match all fields of a query."""
    if query.within is not None:
        keys = KeysInRanges(keys, query.within, yielding(check_serving))
    if query.contains:
        keys = KeysContaining(keys, query.contains, yielding(check_serving))
    page = page_of(with_yields(list_keys(keys, query), check_serving), limit, position)
    if isinstance(keys, KeysContaining) and page.next_after is None:
        return page._replace(next_after=keys.stopped_at)
    return page


def read_locks(
    directory: DataDirectory,
    query: ListQuery,
    limit: int,
    position: ReadPosition,
    check_serving: Callable[[], None],
) -> LockPage:
    """Read a page of the current locks."""
    with closing(StateView(directory.state, yielding(check_serving))) as view:
        return page_of_locks(with_yields(list_locks(view, query), check_serving), limit, position)


def yielding(check_serving: Callable[[], None]) -> Callable[[bytes], None]:
    """Return an ``on_skip`` callback for a view, which does what ``with_yields`` does."""
    yielder = Yielder()

    def on_skip(_record: bytes) -> None:
        if yielder.maybe_yield():
            check_serving()

    return on_skip


def with_yields(items: Iterable[_T], check_serving: Callable[[], None]) -> Iterator[_T]:
    """Yield the items, letting other greenlets run regularly. Raises if the node stops.

    A stopping node lets every greenlet run once before it closes its files.
    """
    yielder = Yielder()
    for item in items:
        yield item
        if yielder.maybe_yield():
            check_serving()


class EntryStream:
    """Iterates in chunks over all keys with a prefix and their values, at one revision.

    The stream pins its data on disk, so always ``close`` it.
    """

    def __init__(
        self,
        state: RocksState,
        prefix: bytes,
        position: ReadPosition,
        on_close: Callable[[EntryStream], None],
    ) -> None:
        self.position = position
        changed = ChangedKeys(position.as_of, KEY_PREFIX + prefix) if position.as_of else None
        self._keys = KeysView(state, changed)
        self._entries: Iterator[tuple[bytes, bytes]] | None = export_entries(self._keys, prefix)
        self._on_close = on_close

    def load_history(self) -> Iterator[None]:
        """Find the keys that have changed since the revision. Exhaust this before reading."""
        return self._keys.load_history()

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]:
        return self

    def __next__(self) -> list[tuple[bytes, bytes]]:
        """Yield to other greenlets, then return the next chunk. Raises StorageError."""
        yield_to_loop()
        if self._entries is None:
            raise StorageError("the read was aborted because the node is stopping")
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
        if self._entries is not None:
            self._entries = None  # its iterator also refers to the state
            self._keys.close()
        self._on_close(self)

    def abort(self, _deadline: float) -> None:
        """Close the stream from another greenlet."""
        self.close()


# --------------------------------------------------------------------- filters
# Narrows the keys that a listing sees: to some ranges, or to those that contain a text.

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
