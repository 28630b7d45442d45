"""The newest changes, in memory: whoever follows them closely never looks at the disk."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm.mvcc.records import Change

MOST_CHANGES, MOST_BYTES = 8192, 8 << 20
UNTOLD_BYTES = 64 << 20
"""So much stays if it has not been told yet: whoever follows would have to look at the disk."""
UNFOLLOWED_BYTES = 64 << 10
"""So much stays where nobody follows. More would have left the processor's caches when it is
dropped, and that took a tenth of what writes cost."""

# What a change takes beside its records.
_OVERHEAD_BYTES = 200


class RecentChanges:
    """All changes after ``since``, entry by entry; the oldest make room for new ones.

    Those of the newest entry are always there: whoever asked for them may want to look.
    """

    def __init__(self, since: int, most_changes: int = MOST_CHANGES) -> None:
        self.since = since
        self._most_changes = most_changes
        self._entries: deque[tuple[list[Change], int]] = deque()
        self._count = self._size_bytes = 0
        # Up to which revision all who follow know the changes; None if nobody does.
        self.told: int | None = None

    def add(self, entries: Iterable[tuple[list[Change], int]], *, only_here: bool = False) -> None:
        """Add the changes of some entries, each with about what its records take.

        ``only_here``: the store has none of them.
        """
        for changes, records_bytes in entries:
            count = len(changes)
            size_bytes = records_bytes + _OVERHEAD_BYTES * count
            self._entries.append((changes, size_bytes))
            self._count += count
            self._size_bytes += size_bytes
        told = self.told
        most_bytes = UNFOLLOWED_BYTES if told is None and not only_here else MOST_BYTES
        while self._count > self._most_changes or self._size_bytes > most_bytes:
            if len(self._entries) == 1:
                return
            changes, size_bytes = self._entries[0]
            if told is not None and changes[-1][0] > told and self._size_bytes <= UNTOLD_BYTES:
                return
            self._entries.popleft()
            self._count -= len(changes)
            self._size_bytes -= size_bytes
            self.since = changes[-1][0]

    def forget(self, since: int) -> None:
        """Begin anew: what was before has nothing to do with what comes."""
        self._entries.clear()
        self._count = self._size_bytes = 0
        self.since = since

    def after(self, revision: int) -> Iterator[list[Change]]:
        """Give the changes after one that is not before ``since``, the newest entry first."""
        for changes, _ in reversed(self._entries):
            if changes[-1][0] <= revision:
                return
            yield changes

    def copy_after(self, revision: int) -> RecentChanges:
        """Return a read-only copy with the changes after a revision, as far as they are here."""
        copy = RecentChanges(max(revision, self.since))
        copy._entries.extendleft((changes, 0) for changes in self.after(copy.since))
        return copy

    def undone(self, revision: int) -> dict[bytes, bytes | None]:
        """Give the records that keys had at a revision, of all that have changed since."""
        return {
            stored_key: previous
            for changes in self.after(revision)
            for changed_at, stored_key, _, previous in reversed(changes)
            if changed_at > revision
        }
