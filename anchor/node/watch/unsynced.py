"""Replays the history to unsynced watchers, through a cache of encoded chunks.

Many watchers can be behind for a long time, because their clients read slowly or thousands
reconnect at once. Therefore:

- a chunk is encoded once for all watchers at the same position, with a yield before each chunk;
- watchers send one chunk each in turn, for one time slice per iteration of the event loop;
- no watcher holds a chunk while its client is not reading. The latest chunks are cached, up to
  ``MAX_CACHE_BYTES``, and an evicted one is encoded again when it is needed. The result is the same
  bytes, because history can be compacted but never changes.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, NamedTuple

from anchor.event_loop.yielding import FairLock, TimeSlice, Yielder, yield_to_loop
from anchor.fsm import RevokedChanges
from anchor.node.watch.fan_out import watched_range
from anchor.node.watch.paged_payload import PageCache, PagedPayload, Payload

if TYPE_CHECKING:
    from types import TracebackType

    from anchor.fsm import Change
    from anchor.node.watch.fan_out import WatchFormat, WatchHub, WatchScope

MAX_CACHE_BYTES = 16 << 20
_OVERHEAD_BYTES = 500
_PAGED_BYTES = 64 << 10  # the weight of a paged payload; a smaller one is returned as bytes
_MIN_CACHED_CHUNKS = 3  # however large they are: encoding a large transaction again is expensive

type _Cursor = tuple[WatchScope, WatchFormat, int]


class HistoryChunk(NamedTuple):
    """The encoded changes from a cursor up to ``revision``."""

    payload: Payload
    revision: int


class _QuietChunk(HistoryChunk):
    """A chunk in which the range has no changes, not even some that its format omits."""

    __slots__ = ()


class ChunkCache:
    """Encodes and caches history chunks. Enter it with ``with`` while catching up.

    The cache is cleared when the last user leaves.
    """

    def __init__(self, watches: WatchHub) -> None:
        self._watches = watches
        self.sending_time = TimeSlice()  # for sending chunks, shared by all watchers
        self._cache: OrderedDict[tuple[_Cursor, int], HistoryChunk] = OrderedDict()
        # the revision of the last chunk cached at each cursor
        self._newest: dict[_Cursor, int] = {}
        self._cached_bytes = 0
        self._pages = PageCache()
        self._lock = FairLock()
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
            self._pages = PageCache()

    def after(self, cursor: _Cursor, revision: int | None = None) -> HistoryChunk:
        """Return the next chunk at the cursor, ending at ``revision`` if that is given.

        Otherwise it is empty and ends at the cursor while a long search is unfinished.
        Raises Compacted or Stopping. A paged payload may be read only until the caller yields.
        """
        chunk = self._find_or_encode(cursor, revision)
        payload = chunk.payload
        if isinstance(payload, PagedPayload):
            payload.prepare()  # without the lock, as it may take seconds
            if len(payload) <= _PAGED_BYTES:
                return HistoryChunk(payload[:], chunk.revision)
        return chunk

    def _find_or_encode(self, cursor: _Cursor, revision: int | None) -> HistoryChunk:
        chunk = self._find(cursor, revision)
        if chunk is not None and self._is_useful(chunk, revision):
            return chunk
        with self._lock:
            chunk = self._find(cursor, revision)  # another watcher may have encoded it meanwhile
            if chunk is not None and self._is_useful(chunk, revision):
                return chunk
            # A yield after the chunk would let a write in before the watcher can subscribe.
            yield_to_loop()
            scope, encoder, after = cursor
            start = after if chunk is None else chunk.revision
            chunk = self._encode((scope, encoder, start), revision)
            if chunk.revision > after:  # or else the search has to continue
                self.put(cursor, chunk)
        return chunk

    def _is_useful(self, chunk: HistoryChunk, revision: int | None) -> bool:
        """Return False for a quiet chunk that leaves its watcher behind, and may be extended."""
        if revision is not None or not isinstance(chunk, _QuietChunk):
            return True
        return chunk.revision >= self._watches.revision

    def has(self, cursor: _Cursor, revision: int) -> bool:
        """Return whether this chunk is in the cache."""
        return (cursor, revision) in self._cache

    def put(self, cursor: _Cursor, chunk: HistoryChunk) -> None:
        """Add a chunk to the cache, evicting the least recently used ones."""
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
        yielder, key_range = Yielder(), watched_range(scope, encoder)
        changes: list[Change] = []
        reached = after
        while True:
            more, reached = self._watches.changes_after(reached, key_range)
            if isinstance(more, RevokedChanges):
                assert not changes  # noqa: S101 - no chunk spans a paged revision
                return HistoryChunk(PagedPayload(more, scope, encoder, self._pages), reached)
            changes += more
            if revision is None or reached >= revision:
                break
            yielder.maybe_yield()
        if revision is not None:
            changes = [change for change in changes if change[0] <= revision]
            reached = revision
        pieces = []
        for piece in encoder.changes(changes):
            if piece:
                pieces.append(piece)
            else:
                yielder.maybe_yield()
        return (HistoryChunk if changes else _QuietChunk)(b"".join(pieces), reached)


def _weight_of(chunk: HistoryChunk) -> int:
    if isinstance(chunk.payload, PagedPayload):
        return _PAGED_BYTES
    return min(len(chunk.payload), MAX_CACHE_BYTES // (_MIN_CACHED_CHUNKS + 1)) + _OVERHEAD_BYTES
