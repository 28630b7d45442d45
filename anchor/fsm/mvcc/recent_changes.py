"""An in-memory cache of the newest changes, so that synced watchers never read the disk.

A large previous record is read only when a caller asks for it, or before its body is deleted.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from anchor.fsm import bodies
from anchor.fsm.encoding.records import Stub

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm.mvcc.records import Change

MAX_CHANGES, MAX_BYTES = 8192, 8 << 20
MAX_UNDELIVERED_BYTES = 64 << 20
"""The higher limit for changes that watchers have not received yet and would read from disk."""
MAX_UNWATCHED_BYTES = 64 << 10
"""The lower limit when there are no watchers.

With more, records have left the CPU caches by the time they are freed, which cost 10% of a write's
CPU time.
"""

# The memory per change in addition to its records.
_OVERHEAD_BYTES = 200


class RecentChanges:
    """All changes after revision ``since``, grouped by entry. The oldest are evicted first.

    The newest entry is always kept, because the request that caused it may need to read it.
    """

    def __init__(
        self, since: int, max_changes: int = MAX_CHANGES, get: bodies.Get = lambda _: None
    ) -> None:
        """``get`` reads the bodies of stubs."""
        self.since = since
        self._get = get
        self._unread: deque[list[Change]] = deque()  # the entries that may have stubs
        self._max_changes = max_changes
        self._entries: deque[tuple[list[Change], int]] = deque()
        self._count = self._size_bytes = 0
        # The revision up to which all watchers have been notified; None if there are none.
        self.delivered_revision: int | None = None

    def add(
        self, entries: Iterable[tuple[list[Change], int]], *, memory_only: bool = False
    ) -> None:
        """Add the changes of some entries, each with the approximate size of its records.

        ``memory_only`` means that the store keeps no history of them.
        """
        for changes, records_bytes in entries:
            count = len(changes)
            size_bytes = records_bytes + _OVERHEAD_BYTES * count
            self._entries.append((changes, size_bytes))
            if records_bytes >= bodies.MIN_SEPARATED_BYTES:
                self._unread.append(changes)
            self._count += count
            self._size_bytes += size_bytes
        delivered = self.delivered_revision
        max_bytes = MAX_UNWATCHED_BYTES if delivered is None and not memory_only else MAX_BYTES
        while self._count > self._max_changes or self._size_bytes > max_bytes:
            if len(self._entries) == 1:
                return
            changes, size_bytes = self._entries[0]
            is_undelivered = delivered is not None and changes[-1][0] > delivered
            if is_undelivered and self._size_bytes <= MAX_UNDELIVERED_BYTES:
                return
            self._entries.popleft()
            if self._unread and self._unread[0] is changes:
                self._unread.popleft()
            self._count -= len(changes)
            self._size_bytes -= size_bytes
            self.since = changes[-1][0]

    def reset(self, since: int) -> None:
        """Discard all changes and restart at revision ``since``, which is not cached."""
        self._entries.clear()
        self._unread.clear()
        self._count = self._size_bytes = 0
        self.since = since

    def read_values(self, changes: list[Change]) -> None:
        """Replace the stubs in a list of changes with whole records."""
        for position, (revision, key, after, previous) in enumerate(changes):
            if type(previous) is Stub:
                whole = bodies.with_value(key, previous, self._get)
                changes[position] = revision, key, after, whole

    def read_values_through(self, revision: int) -> None:
        """Read the previous records of the changes up to ``revision``."""
        while self._unread and self._unread[0][0][0] <= revision:
            self.read_values(self._unread[0])
            self._unread.popleft()

    def after(self, revision: int, *, with_values: bool = True) -> Iterator[list[Change]]:
        """Yield the entries with changes after ``revision`` (at least ``since``), newest first.

        Without ``with_values``, a previous record may be a Stub.
        """
        while with_values and self._unread and self._unread[-1][-1][0] > revision:
            self.read_values(self._unread[-1])
            self._unread.pop()
        for changes, _ in reversed(self._entries):
            if changes[-1][0] <= revision:
                return
            yield changes

    def copy_after(self, revision: int) -> RecentChanges:
        """Return a read-only copy with the cached changes after ``revision``."""
        copy = RecentChanges(max(revision, self.since))
        copy._entries.extendleft((changes, 0) for changes in self.after(copy.since))
        return copy

    def previous_records(self, revision: int) -> dict[bytes, bytes | None]:
        """Return the records at ``revision`` of all stored keys that have changed since."""
        return {
            stored_key: previous
            for changes in self.after(revision)
            for changed_at, stored_key, _, previous in reversed(changes)
            if changed_at > revision
        }
