"""The send queue of a stream: many producers that never block, and one consumer.

The queue is bounded in items and bytes. Beyond either bound it drops the oldest item, because newer
ones supersede it. Adjacent items can be merged, so that a backlog is sent as one message.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Generic, TypeVar

from gevent.event import Event

from anchor.raft.messages import AppendEntriesResponse

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")


class Outbox(Generic[T]):
    """A bounded queue. ``merge(older, newer)`` combines two items, or returns None.

    The consumer either blocks in ``wait`` or sets ``listener``, which is called after each ``put``
    and on ``close``.
    """

    def __init__(
        self,
        max_items: int,
        max_bytes: int,
        merge: Callable[[T, T], T | None] | None = None,
        max_merged_bytes: int = 0,
    ) -> None:
        self._items: deque[tuple[T, int]] = deque()
        self._bytes = 0
        self._max_items = max_items
        self._max_bytes = max_bytes
        self._merge = merge
        self._max_merged_bytes = max_merged_bytes
        self._changed = Event()
        self.listener: Callable[[], None] = self._changed.set
        self.try_send: Callable[[T], bool] = _never_send
        self.closed = False
        self.dropped = 0

    def __len__(self) -> int:
        return len(self._items)

    def put(self, item: T, size_bytes: int = 0) -> bool:
        """Append an item, dropping old ones if necessary. Return False once closed."""
        if self.closed:
            return False
        self._items.append((item, size_bytes))
        self._bytes += size_bytes
        while len(self._items) > 1 and (
            len(self._items) > self._max_items or self._bytes > self._max_bytes
        ):
            self._bytes -= self._items.popleft()[1]
            self.dropped += 1
        self.listener()
        return True

    def send_or_put(self, item: T, size_bytes: int = 0) -> bool:
        """Send the item now if the queue is empty and the stream is writable, else queue it."""
        if not self._items and not self.closed and self.try_send(item):
            return True
        return self.put(item, size_bytes)

    def offer(self, item: T, size_bytes: int = 0) -> bool:
        """Append an item. Return False instead if the queue is full or closed."""
        if len(self._items) >= self._max_items or self._bytes + size_bytes > self._max_bytes:
            return False
        return self.put(item, size_bytes)

    def pop(self) -> T | None:
        """Remove the oldest item and merge its successors into it. Return None if empty."""
        items = self._items
        if not items:
            return None
        item, size_bytes = items.popleft()
        self._bytes -= size_bytes
        if self._merge is None:
            return item
        while items and size_bytes + items[0][1] <= self._max_merged_bytes:
            merged = self._merge(item, items[0][0])
            if merged is None:
                break
            item, added_bytes = merged, items.popleft()[1]
            size_bytes += added_bytes
            self._bytes -= added_bytes
        return item

    def wait(self) -> bool:
        """Block until there is an item. Return False once the queue is closed and empty."""
        while not self._items:
            if self.closed:
                return False
            self._changed.clear()
            self._changed.wait()
        return True

    def take(self) -> T | None:
        """Block and ``pop``. Return None once the queue is closed and empty."""
        self.wait()
        return self.pop()

    def close(self, *, discard: bool = False) -> None:
        """Accept no more items. Queued items remain available unless ``discard`` is set."""
        self.closed = True
        if discard:
            self.clear()
        self.listener()

    def clear(self) -> None:
        self._items.clear()
        self._bytes = 0


def _never_send(_item: object) -> bool:
    return False


def merge_append_responses(
    older: AppendEntriesResponse, newer: AppendEntriesResponse
) -> AppendEntriesResponse | None:
    """Merge two successes of one epoch, keeping the highest match index and read round."""
    if (
        not older.success
        or not newer.success
        or newer.epoch != older.epoch
        or newer.term != older.term
    ):
        return None
    if newer.match_index >= older.match_index and newer.read_round >= older.read_round:
        return newer
    return AppendEntriesResponse(
        newer.term,
        newer.sender,
        newer.recipient,
        success=True,
        match_index=max(older.match_index, newer.match_index),
        rejected_index=0,
        conflict_index=0,
        conflict_term=0,
        read_round=max(older.read_round, newer.read_round),
        epoch=newer.epoch,
    )
