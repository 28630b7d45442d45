"""The payload of a revision that is too large to encode at once: the end of a large lease.

Such a payload is never in memory as a whole. One pass over the changes measures it, since a gRPC
message starts with its length. After that, each slice that a client takes is encoded again from
the pages that it overlaps.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict
from typing import TYPE_CHECKING

from anchor.event_loop.yielding import yield_fairly
from anchor.replica.errors import Compacted

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import Change, RevokedChanges
    from anchor.node.watch.fan_out import WatchFormat, WatchScope

MAX_CACHED_PAGE_BYTES = 8 << 20
_INDEX_BYTES = 100  # the memory that locates one page, in addition to its first key

type Payload = bytes | PagedPayload


class PageCache:
    """The pages that were encoded last. A page is usually sent in several slices."""

    def __init__(self) -> None:
        self._pages: OrderedDict[tuple[PagedPayload, int], bytes] = OrderedDict()
        self._size_bytes = 0

    def get(self, payload: PagedPayload, index: int) -> bytes:
        """Return an encoded page."""
        page = self._pages.get((payload, index))
        if page is None:
            page = self._pages[payload, index] = payload.encode_page(index)
            self._size_bytes += len(page) + _INDEX_BYTES
            while self._size_bytes > MAX_CACHED_PAGE_BYTES:
                self._size_bytes -= len(self._pages.popitem(last=False)[1]) + _INDEX_BYTES
        return page


class PagedPayload:
    """Has the length and the slices of a payload. Call ``prepare`` again after every yield."""

    def __init__(
        self, changes: RevokedChanges, scope: WatchScope, encoder: WatchFormat, cache: PageCache
    ) -> None:
        self._changes = changes
        self._scope = scope
        self._encoder = encoder
        self._cache = cache
        self._head = b""
        self._first_keys: list[bytes] = []  # of the pages that have events
        self._offsets = [0]  # of those pages after the head, and of the end of the last one
        self._unmeasured: bytes | None = b""  # the key at which measuring continues

    def prepare(self, pause: Callable[[], None] = yield_fairly) -> None:
        """Yield, and measure the payload unless that is done. Raises Compacted.

        Watchers that share the payload also share the work.
        """
        while True:
            pause()
            if not self._changes.is_retained:
                raise Compacted(self._changes.revision + 1)
            if self._unmeasured is None:
                return
            self._measure_page(self._unmeasured)

    def _measure_page(self, start: bytes) -> None:
        first_keys, offsets = self._first_keys, self._offsets
        if changes := self._read(start):
            self._unmeasured = changes[-1][1] + b"\0"
            if page := self._encoder.page(changes, is_first=not first_keys, is_last=False):
                first_keys.append(start)
                offsets.append(offsets[-1] + len(page))
            return
        self._unmeasured = None
        if first_keys:  # Only now is it known which page is the last.
            offsets[-1] = offsets[-2] + len(self.encode_page(len(first_keys) - 1))
            self._head = self._encoder.head(self._changes.revision, offsets[-1])

    def _read(self, start: bytes) -> list[Change]:
        scope = self._scope
        if scope.is_prefix:
            return self._changes.page(scope.stored_key, start)
        previous = self._changes.previous(scope.stored_key) if not start else None
        return [(self._changes.revision, scope.stored_key, None, previous)] if previous else []

    def encode_page(self, index: int) -> bytes:
        """Read and encode one of the measured pages."""
        changes, is_last = self._read(self._first_keys[index]), index + 1 == len(self._first_keys)
        return self._encoder.page(changes, is_first=not index, is_last=is_last)

    def __len__(self) -> int:
        return len(self._head) + self._offsets[-1]

    def __getitem__(self, span: slice) -> bytes:
        start, stop, _ = span.indices(len(self))
        pieces, offsets = [self._head[start:stop]], self._offsets
        start, stop = max(0, start - len(self._head)), stop - len(self._head)
        while start < stop:
            index = bisect_right(offsets, start) - 1
            page = self._cache.get(self, index)
            pieces.append(page[start - offsets[index] : stop - offsets[index]])
            start = offsets[index + 1]
        return b"".join(pieces)
