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
    ListedKey,
    Past,
    PastKeys,
    entries_below,
    list_keys,
    list_locks,
)
from anchor.storage import StorageError
from anchor.storage.backup import StateView
from anchor.system.yielding import TURN_SECONDS, Turns, give_way

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import CommonPrefix, KeyRange, Lock
    from anchor.storage import DataDirectory, RocksState

_T = TypeVar("_T")

PIECE_BYTES = 64 << 10
PAGE_BYTES = 16 << 20
"""The values that a page passes over, at most: to get to a key costs reading what it holds."""


class Moment(NamedTuple):
    """What this node had applied when it was asked; ``as_of``: an earlier revision, or 0."""

    applied_index: int
    revision: int = 0
    as_of: int = 0


class KeyPage(NamedTuple):
    """Some keys in order, as of one moment; ``next_after`` is None at the end of all."""

    keys: list[ListedKey | CommonPrefix]
    next_after: bytes | None
    moment: Moment


def page_of(keys: Iterable[ListedKey | CommonPrefix], limit: int, moment: Moment) -> KeyPage:
    """Take ``limit`` of the keys, or fewer where the values are large."""
    taken: list[ListedKey | CommonPrefix] = []
    passed_bytes = 0
    for each in keys:
        if len(taken) == limit or passed_bytes > PAGE_BYTES:
            return KeyPage(taken, taken[-1].name, moment)
        taken.append(each)
        if isinstance(each, ListedKey):
            passed_bytes += each.size_bytes
    return KeyPage(taken, None, moment)


class LockPage(NamedTuple):
    """Some locks in the order of their names; the rest as in a KeyPage."""

    locks: list[Lock]
    next_after: bytes | None
    moment: Moment


def page_of_locks(locks: Iterable[Lock | None], limit: int, moment: Moment) -> LockPage:
    """Take ``limit`` of them."""
    taken: list[Lock] = []
    for lock in locks:
        if lock is not None:
            if len(taken) == limit:
                return LockPage(taken, taken[-1].name, moment)
            taken.append(lock)
    return LockPage(taken, None, moment)


class Keys:
    """The keys below a prefix as they are now, or as they were, however they go on. ``close`` it.

    What it sees stays on the disk until then. ``look_back`` before anything else.
    """

    def __init__(self, state: RocksState, prefix: bytes, as_of: int) -> None:
        # Of one moment, as nothing is written between; each iterates once at a time.
        self._views = [StateView(state) for _ in range(2 if as_of else 1)]
        self._past: PastKeys | None = None
        if as_of:
            present, past = self._views
            self._past = PastKeys(present, Past(past), as_of, KEY_PREFIX + prefix)

    def look_back(self) -> Iterator[None]:
        """Find what has changed since, a little at a time."""
        return iter(()) if self._past is None else self._past.look_back()

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Give all keys that start with ``prefix``, from ``start`` on, in order, with records."""
        return (self._past or self._views[0]).iterate(prefix, start)

    def close(self) -> None:
        """Let go of the state."""
        self._past = None
        for view in self._views:
            view.close()


def read_page(
    directory: DataDirectory,
    asked: KeyRange,
    limit: int,
    moment: Moment,
    check_serving: Callable[[], None],
) -> KeyPage:
    """Read a page of the state as it is now, or as it was."""
    with closing(Keys(directory.state, asked.prefix, moment.as_of)) as keys:
        for _ in in_turns(keys.look_back(), check_serving):
            pass
        return page_of(in_turns(list_keys(keys, asked), check_serving), limit, moment)


def read_locks(
    directory: DataDirectory,
    asked: KeyRange,
    limit: int,
    moment: Moment,
    check_serving: Callable[[], None],
) -> LockPage:
    """Read a page of the locks there are now."""
    with closing(StateView(directory.state)) as view:
        return page_of_locks(in_turns(list_locks(view, asked), check_serving), limit, moment)


def in_turns(each_of: Iterable[_T], check_serving: Callable[[], None]) -> Iterator[_T]:
    """Give them all, with turns for others between; ends with an error when the node stops.

    A stopping node lets everybody have a turn before it closes its files.
    """
    turns = Turns()
    for each in each_of:
        yield each
        if turns.take_turns():
            check_serving()


class EntryStream:
    """All keys below a prefix with their values, as of one moment, some of them at a time.

    What it sees stays on the disk until it is closed: ``close`` it, whatever happens.
    """

    def __init__(
        self,
        state: RocksState,
        prefix: bytes,
        moment: Moment,
        closed: Callable[[EntryStream], None],
    ) -> None:
        self.moment = moment
        self._keys = Keys(state, prefix, moment.as_of)
        self._entries: Iterator[tuple[bytes, bytes]] | None = entries_below(self._keys, prefix)
        self._closed = closed

    def look_back(self) -> Iterator[None]:
        """Find what has changed since the moment, a little at a time; before anything is read."""
        return self._keys.look_back()

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]:
        return self

    def __next__(self) -> list[tuple[bytes, bytes]]:
        """Give the next ones, after a turn for others; raises a StorageError."""
        give_way()
        if self._entries is None:
            raise StorageError("the node stops, and its data is read no further")
        piece: list[tuple[bytes, bytes]] = []
        size_bytes, turn_ends = 0, time.perf_counter() + TURN_SECONDS
        for entry in self._entries:
            piece.append(entry)
            size_bytes += len(entry[0]) + len(entry[1])
            if size_bytes >= PIECE_BYTES or time.perf_counter() >= turn_ends:
                break
        if not piece:
            raise StopIteration
        return piece

    def close(self) -> None:
        """Let go of the state; may be called again."""
        if self._entries is not None:
            self._entries = None  # it has an iterator, which refers to the state too
            self._keys.close()
        self._closed(self)

    def end(self, _deadline: float) -> None:
        """Close it from another greenlet."""
        self.close()
