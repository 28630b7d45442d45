"""Sends clients that are behind the changes they lack, read from the history once for all.

Many may be behind, and each for long: because its client takes next to nothing, or comes back with
thousands of others. So

- what one needs is made once for all who are there, with a turn for everybody else after each;
- nobody holds it while a client takes nothing. The latest are kept here, up to KEPT_BYTES; what had
  to make room is made again once its client takes more. That gives the same bytes, as the past does
  not change; it may only be forgotten.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeAlias

from gevent.lock import BoundedSemaphore

from anchor.system.time_slice import TimeSlice
from anchor.system.yielding import Turns, give_way

if TYPE_CHECKING:
    from types import TracebackType

    from anchor.fsm import Change
    from anchor.node.watch.fan_out import WatchFormat, WatchScope

MAX_CACHE_BYTES = 16 << 20
_OVERHEAD_BYTES = 500
_MIN_CACHED_CHUNKS = 3  # however large they are: encoding a large transaction again is expensive

_Cursor: TypeAlias = "tuple[WatchScope, WatchFormat, int]"


class HistoryChunk(NamedTuple):
    """All that is told, behind a place, up to a revision."""

    payload: bytes
    revision: int


class HistorySource(Protocol):
    """What :class:`anchor.node.watch.fan_out.Watches` knows of it."""

    def changes_after(self, revision: int, scope: WatchScope) -> tuple[list[Change], int]: ...


class ChunkCache:
    """Gives the parts of the past. Use ``with`` while behind: then the latest are kept."""

    def __init__(self, watches: HistorySource) -> None:
        self._watches = watches
        self.sending_time = TimeSlice()  # shared by the clients that are sent large parts
        self._cache: OrderedDict[tuple[_Cursor, int], HistoryChunk] = OrderedDict()
        self._newest: dict[_Cursor, int] = {}  # the revision of the part that was kept last
        self._cached_bytes = 0
        self._lock = BoundedSemaphore(1)
        self._users = 0

    def __enter__(self) -> None:
        self._users += 1

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._users -= 1
        if not self._users:
            self._cache.clear()
            self._newest.clear()
            self._cached_bytes = 0

    def yield_serially(self) -> None:
        """Let everybody else have a turn, and those who are behind only one after the other."""
        with self._lock:
            give_way()

    def after(self, cursor: _Cursor, revision: int | None = None) -> HistoryChunk:
        """Give what is told next there, up to a certain revision if one is given.

        Raises Compacted.
        """
        chunk = self._find(cursor, revision)
        if chunk is not None:
            return chunk
        with self._lock:
            chunk = self._find(cursor, revision)  # another may have made it meanwhile
            if chunk is None:
                chunk = self._encode(cursor, revision)
                self.put(cursor, chunk)
                give_way()
        return chunk

    def has(self, cursor: _Cursor, revision: int) -> bool:
        """Return whether this part is in the cache."""
        return (cursor, revision) in self._cache

    def put(self, cursor: _Cursor, chunk: HistoryChunk) -> None:
        """Have a part here for whoever needs it next."""
        self._newest[cursor] = chunk.revision
        if self._find(cursor, chunk.revision) is not None:
            return
        self._cache[cursor, chunk.revision] = chunk
        self._cached_bytes += _weight_of(chunk)
        while self._cached_bytes > MAX_CACHE_BYTES and len(self._cache) > 1:
            (oldest, revision), dropped = self._cache.popitem(last=False)
            self._cached_bytes -= _weight_of(dropped)
            if self._newest.get(oldest) == revision:
                del self._newest[oldest]

    def _find(self, cursor: _Cursor, revision: int | None) -> HistoryChunk | None:
        key = cursor, self._newest.get(cursor, -1) if revision is None else revision
        chunk = self._cache.get(key)
        if chunk is not None:
            self._cache.move_to_end(key)
        return chunk

    def _encode(self, cursor: _Cursor, revision: int | None) -> HistoryChunk:
        scope, encoder, after = cursor
        yielder = Turns()
        changes, reached = self._watches.changes_after(after, scope)
        if revision is not None:
            while reached < revision:
                yielder.take_turns()
                more, reached = self._watches.changes_after(reached, scope)
                changes += more
            changes = [change for change in changes if change[0] <= revision]
            reached = revision
        pieces = []
        for piece in encoder.changes(changes):
            if piece:
                pieces.append(piece)
            else:
                yielder.take_turns()
        return HistoryChunk(b"".join(pieces), reached)


def _weight_of(chunk: HistoryChunk) -> int:
    return min(len(chunk.payload), MAX_CACHE_BYTES // (_MIN_CACHED_CHUNKS + 1)) + _OVERHEAD_BYTES
