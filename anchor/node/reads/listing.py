"""Lists the keys of a node as of one moment, a few at a time.

The binding keeps the GIL while it reads, so a native thread would hold the others up all the same.
So this runs on the hub, in turns (:mod:`anchor.system.yielding`); what was written meanwhile is not
seen.
"""

from __future__ import annotations

import time
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from anchor.fsm import (
    KEY_PREFIX,
    HistoryReader,
    KeysAtRevision,
    ListedKey,
    export_entries,
    list_keys,
    list_locks,
)
from anchor.storage import StorageError
from anchor.storage.backup import StateView
from anchor.system.yielding import TURN_SECONDS, Turns, give_way

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import CommonPrefix, ListQuery, Lock
    from anchor.storage import DataDirectory, RocksState

_T = TypeVar("_T")

CHUNK_BYTES = 64 << 10
PAGE_BYTES = 16 << 20
"""The values that a page passes over, at most: to get to a key costs reading what it holds."""


class ReadPosition(NamedTuple):
    """What this node had applied when it was asked; ``as_of``: an earlier revision, or 0."""

    applied_index: int
    revision: int = 0
    as_of: int = 0


class KeyPage(NamedTuple):
    """Some keys in order, as of one moment; ``next_after`` is None at the end of all."""

    keys: list[ListedKey | CommonPrefix]
    next_after: bytes | None
    position: ReadPosition


def page_of(
    keys: Iterable[ListedKey | CommonPrefix], limit: int, position: ReadPosition
) -> KeyPage:
    """Take ``limit`` of the keys, or fewer where the values are large."""
    page: list[ListedKey | CommonPrefix] = []
    value_bytes = 0
    for item in keys:
        if len(page) == limit or value_bytes > PAGE_BYTES:
            return KeyPage(page, page[-1].name, position)
        page.append(item)
        if isinstance(item, ListedKey):
            value_bytes += item.size_bytes
    return KeyPage(page, None, position)


class LockPage(NamedTuple):
    """Some locks in the order of their names; the rest as in a KeyPage."""

    locks: list[Lock]
    next_after: bytes | None
    position: ReadPosition


def page_of_locks(locks: Iterable[Lock | None], limit: int, position: ReadPosition) -> LockPage:
    """Take ``limit`` of them."""
    page: list[Lock] = []
    for lock in locks:
        if lock is not None:
            if len(page) == limit:
                return LockPage(page, page[-1].name, position)
            page.append(lock)
    return LockPage(page, None, position)


class KeysView:
    """The keys below a prefix as they are now, or as they were, however they go on. ``close`` it.

    What it sees stays on the disk until then. ``look_back`` before anything else.
    """

    def __init__(self, state: RocksState, prefix: bytes, as_of: int) -> None:
        # Of one moment, as nothing is written between; each iterates once at a time.
        self._views = [StateView(state) for _ in range(2 if as_of else 1)]
        self._history_keys: KeysAtRevision | None = None
        if as_of:
            present, history = self._views
            self._history_keys = KeysAtRevision(
                present, HistoryReader(history), as_of, KEY_PREFIX + prefix
            )

    def load_history(self) -> Iterator[None]:
        """Find what has changed since, a little at a time."""
        return iter(()) if self._history_keys is None else self._history_keys.scan_changes()

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Give all keys that start with ``prefix``, from ``start`` on, in order, with records."""
        return (self._history_keys or self._views[0]).iterate(prefix, start)

    def close(self) -> None:
        """Let go of the state."""
        self._history_keys = None
        for view in self._views:
            view.close()


def read_page(
    directory: DataDirectory,
    query: ListQuery,
    limit: int,
    position: ReadPosition,
    check_serving: Callable[[], None],
) -> KeyPage:
    """Read a page of the state as it is now, or as it was."""
    with closing(KeysView(directory.state, query.prefix, position.as_of)) as keys:
        for _ in with_yields(keys.load_history(), check_serving):
            pass
        return page_of(with_yields(list_keys(keys, query), check_serving), limit, position)


def read_locks(
    directory: DataDirectory,
    query: ListQuery,
    limit: int,
    position: ReadPosition,
    check_serving: Callable[[], None],
) -> LockPage:
    """Read a page of the locks there are now."""
    with closing(StateView(directory.state)) as view:
        return page_of_locks(with_yields(list_locks(view, query), check_serving), limit, position)


def with_yields(items: Iterable[_T], check_serving: Callable[[], None]) -> Iterator[_T]:
    """Give them all, with turns for others between; ends with an error when the node stops.

    A stopping node lets everybody have a turn before it closes its files.
    """
    yielder = Turns()
    for item in items:
        yield item
        if yielder.take_turns():
            check_serving()


class EntryStream:
    """All keys below a prefix with their values, as of one moment, some of them at a time.

    What it sees stays on the disk until it is closed: ``close`` it, whatever happens.
    """

    def __init__(
        self,
        state: RocksState,
        prefix: bytes,
        position: ReadPosition,
        on_close: Callable[[EntryStream], None],
    ) -> None:
        self.position = position
        self._keys = KeysView(state, prefix, position.as_of)
        self._entries: Iterator[tuple[bytes, bytes]] | None = export_entries(self._keys, prefix)
        self._on_close = on_close

    def load_history(self) -> Iterator[None]:
        """Find what has changed since the moment, a little at a time; before anything is read."""
        return self._keys.load_history()

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]:
        return self

    def __next__(self) -> list[tuple[bytes, bytes]]:
        """Give the next ones, after a turn for others; raises a StorageError."""
        give_way()
        if self._entries is None:
            raise StorageError("the node stops, and its data is read no further")
        chunk: list[tuple[bytes, bytes]] = []
        size_bytes, deadline = 0, time.perf_counter() + TURN_SECONDS
        for entry in self._entries:
            chunk.append(entry)
            size_bytes += len(entry[0]) + len(entry[1])
            if size_bytes >= CHUNK_BYTES or time.perf_counter() >= deadline:
                break
        if not chunk:
            raise StopIteration
        return chunk

    def close(self) -> None:
        """Let go of the state; may be called again."""
        if self._entries is not None:
            self._entries = None  # it has an iterator, which refers to the state too
            self._keys.close()
        self._on_close(self)

    def abort(self, _deadline: float) -> None:
        """Close it from another greenlet."""
        self.close()
