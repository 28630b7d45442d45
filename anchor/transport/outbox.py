"""The send queue of a stream: many producers that never block, and one consumer.

The queue is bounded in items and bytes. Beyond either bound it drops the oldest item, because newer
ones supersede it.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from gevent.event import Event

if TYPE_CHECKING:
    from collections.abc import Callable


class Outbox[T]:
    """A bounded queue.

    The consumer either blocks in ``wait`` or sets ``listener``, which is called after each ``put``
    and on ``close``.
    """

    def __init__(self, max_items: int, max_bytes: int) -> None:
        self._items: deque[tuple[T, int]] = deque()
        self._bytes = 0
        self._max_items = max_items
        self._max_bytes = max_bytes
        self._changed = Event()
        self.listener: Callable[[], None] = self._changed.set
        self.try_send: Callable[[T], bool] = lambda _item: False
        self.closed = False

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
        self.listener()
        return True

    def send_or_put(self, item: T, size_bytes: int = 0) -> bool:
        """Send the item now if the queue is empty and the stream is writable, else queue it."""
        if not self._items and not self.closed and self.try_send(item):
            return True
        return self.put(item, size_bytes)

    def offer(self, item: T, size_bytes: int = 0) -> bool:
        """Like ``send_or_put``, but return False instead of dropping items from a full queue."""
        if len(self._items) >= self._max_items or self._bytes + size_bytes > self._max_bytes:
            return False
        return self.send_or_put(item, size_bytes)

    def pop(self) -> T | None:
        """Remove and return the oldest item, or None if the queue is empty."""
        if not self._items:
            return None
        item, size_bytes = self._items.popleft()
        self._bytes -= size_bytes
        return item

    def wait(self) -> bool:
        """Block until there is an item. Return False once the queue is closed and empty."""
        while not self._items:
            if self.closed:
                return False
            self._changed.clear()
            self._changed.wait()
        return True

    def close(self, *, discard: bool = False) -> None:
        """Accept no more items. Queued items remain available unless ``discard`` is set."""
        self.closed = True
        if discard:
            self.clear()
        self.listener()

    def clear(self) -> None:
        self._items.clear()
        self._bytes = 0
