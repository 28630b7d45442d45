"""An in-memory cache of the newest changes, so that synced watchers never read the disk.

A large previous record is read only when a caller asks for it, or before its body is deleted.

The response to a transaction reads at the transaction's revision, which a busy node has left far
behind by then. Such reads share an index of the changes, which they build as far as they need it.
Writes that nobody reads past do not pay for it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from anchor.fsm import bodies
from anchor.fsm.encoding.records import Stub
from anchor.fsm.mvcc.change_index import ChangeIndex
from anchor.fsm.mvcc.key_counts import END_OF_KEYS
from anchor.fsm.mvcc.records import CHANGE_KEY, CHANGE_REVISION

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm.mvcc.records import Change

MAX_CHANGES, MAX_BYTES = 8192, 8 << 20
MAX_UNDELIVERED_BYTES = 64 << 20
"""The higher limit for changes that watchers have not received yet and would read from disk."""
MAX_UNWATCHED_BYTES = 64 << 10
"""The lower limit for changes that no watcher or response needs.

With more, records have left the CPU caches by the time they are freed, which cost 10% of a write's
CPU time.
"""

# The memory per change in addition to its records.
_OVERHEAD_BYTES = 200

MAX_SCANNED_REVISIONS = 32
"""The changes of this many revisions are cheaper to scan than to index."""
MAX_INDEX_GAP_REVISIONS = 1024
"""An index that ends this long before the revision of a read is discarded instead of extended."""
_CHANGES_PER_LOOKUP = 4  # that a scan visits in the time that the index takes for one key

_CHANGES: Final = 0  # of a cached entry, whose other field is their size
_revision_of = itemgetter(CHANGE_REVISION)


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
        # The oldest revision that the response to a transaction may still read, if there is one.
        self.awaited_revision: int | None = None
        self._index = ChangeIndex(0)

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
        delivered, awaited, index = self.delivered_revision, self.awaited_revision, self._index
        max_bytes = MAX_UNWATCHED_BYTES if delivered is None and not memory_only else MAX_BYTES
        while self._count > self._max_changes or self._size_bytes > max_bytes:
            if len(self._entries) == 1:
                return
            changes, size_bytes = self._entries[0]
            is_undelivered = delivered is not None and changes[-1][CHANGE_REVISION] > delivered
            if is_undelivered and self._size_bytes <= MAX_UNDELIVERED_BYTES:
                return
            is_awaited = awaited is not None and changes[-1][CHANGE_REVISION] > awaited
            if is_awaited and self._size_bytes <= MAX_BYTES and self._count <= self._max_changes:
                return
            self._entries.popleft()
            if self._unread and self._unread[0] is changes:
                self._unread.popleft()
            self._count -= len(changes)
            self._size_bytes -= size_bytes
            self.since = changes[-1][CHANGE_REVISION]
            if index.through >= self.since > index.since:
                index.remove_oldest(changes)

    def reset(self, since: int) -> None:
        """Discard all changes and restart at revision ``since``, which is not cached."""
        self._entries.clear()
        self._unread.clear()
        self._index = ChangeIndex(0)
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
        while self._unread and self._unread[0][0][CHANGE_REVISION] <= revision:
            self.read_values(self._unread[0])
            self._unread.popleft()

    def _read_values_after(self, revision: int) -> None:
        while self._unread and self._unread[-1][-1][CHANGE_REVISION] > revision:
            self.read_values(self._unread[-1])
            self._unread.pop()

    def after(self, revision: int, *, with_values: bool = True) -> Iterator[list[Change]]:
        """Yield the entries with changes after ``revision`` (at least ``since``), newest first.

        Without ``with_values``, a previous record may be a Stub.
        """
        if with_values:
            self._read_values_after(revision)
        for changes, _ in reversed(self._entries):
            if changes[-1][CHANGE_REVISION] <= revision:
                return
            yield changes

    def copy_after(self, revision: int) -> RecentChanges:
        """Return a read-only copy with the cached changes after ``revision``."""
        copy = RecentChanges(max(revision, self.since))
        copy._entries.extendleft((changes, 0) for changes in self.after(copy.since))
        return copy

    def at(self, revision: int) -> list[Change]:
        """Return the changes of one revision after ``since``, in order."""
        position = self._position_after(revision - 1)
        if position == len(self._entries):
            return []
        self._read_values_after(revision - 1)
        changes, _ = self._entries[position]
        first = bisect_left(changes, revision, key=_revision_of)
        return changes[first : bisect_right(changes, revision, key=_revision_of)]

    def previous_records(
        self, revision: int, start: bytes = b"", end: bytes = END_OF_KEYS
    ) -> dict[bytes, bytes | None]:
        """Return the records at ``revision`` of the stored keys in a range that changed since."""
        self._read_values_after(revision)
        return {key: previous for _, key, _, previous in self.within(revision, start, end)}

    def within(self, revision: int, start: bytes, end: bytes) -> list[Change]:
        """Return the changes after ``revision`` to a range of stored keys, each key's newest first.

        The changes of a key may be merged into one, and a previous record may be a Stub.
        """
        newest = self._entries[-1][_CHANGES][-1][CHANGE_REVISION] if self._entries else revision
        if newest - revision > MAX_SCANNED_REVISIONS and start:  # no index narrows down all keys
            self._extend_index(revision, newest)
            max_keys = (newest - revision) // _CHANGES_PER_LOOKUP
            if (found := self._index.net_changes(revision, start, end, max_keys)) is not None:
                return found
        found = []
        for changes in self.after(revision, with_values=False):
            for change in reversed(changes):
                if change[CHANGE_REVISION] <= revision:
                    break
                if start <= change[CHANGE_KEY] < end:
                    found.append(change)
        return found

    def _extend_index(self, since: int, through: int) -> None:
        if since > self._index.through + MAX_INDEX_GAP_REVISIONS:
            self._index = ChangeIndex(since)
        index = self._index
        for first, last in (since, index.since), (index.through, through):
            if first < last:
                for position in range(self._position_after(first), self._position_after(last)):
                    index.add(self._entries[position][_CHANGES])
        index.since, index.through = min(since, index.since), through

    def _position_after(self, revision: int) -> int:
        """Return the position of the first entry that has a change after ``revision``."""
        return bisect_right(
            self._entries, revision, key=lambda entry: entry[_CHANGES][-1][CHANGE_REVISION]
        )
