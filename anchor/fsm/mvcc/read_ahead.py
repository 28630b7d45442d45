"""The changes that come next, by key, for whoever goes through the past in order.

What a change made of a key stands beside the next change of that key, which may be thousands of
others away. To look for each of them anew took a millisecond a change, so that whoever was far
behind stayed there. Here what lies ahead is read once, a little at a time, and let go of once it
lies behind.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import CHANGES_PREFIX
from anchor.fsm.mvcc.records import changes_key, decode_changes, last_revision_of, next_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.mvcc.records import KeyChanges, PastChange

AHEAD_BYTES = 8 << 20
"""So much may lie ahead, or a single entry that is larger."""

# What is read at a time, in a millisecond or so; at first less, as it may be for one change only.
READ_BYTES, READ_CHANGES, READ_FIRST = 64 << 10, 500, 50

_ENTRY_BYTES, _CHANGE_BYTES = 200, 280  # in memory, beside the record


class Ahead:
    """All changes after ``since`` up to ``last``, as far as it has been read."""

    def __init__(
        self, iterate: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]], since: int
    ) -> None:
        """``iterate`` is the store's."""
        self._iterate = iterate
        self.since = self.last = since
        self._entries: deque[tuple[int, list[PastChange], int]] = deque()
        self._by_key: KeyChanges = {}
        self._size_bytes = 0

    def next_of(self, stored_key: bytes, revision: int) -> PastChange | None:
        """Give the first change of a key after a revision, which is here; None if it is far away.

        Nobody may ask for an earlier one any more.
        """
        self._leave_behind(revision)
        found = next_of(self._by_key, stored_key, revision)
        if found is None and self._size_bytes < AHEAD_BYTES:
            self._read_on()
            found = next_of(self._by_key, stored_key, revision)
        return found

    def _leave_behind(self, revision: int) -> None:
        """Let go of the entries that end there or before."""
        while self._entries and self._entries[0][0] <= revision:
            self.since, changes, size_bytes = self._entries.popleft()
            self._size_bytes -= size_bytes
            for change in changes:
                others = self._by_key[change.stored_key]
                del others[0]
                if not others:
                    del self._by_key[change.stored_key]

    def _read_on(self) -> None:
        read_bytes = read_changes = 0
        most_changes = min(READ_FIRST + len(self._by_key), READ_CHANGES)
        for key, record in self._iterate(CHANGES_PREFIX, changes_key(self.last + 1)):
            self.last, changes = last_revision_of(key), decode_changes(record)
            for change in changes:
                self._by_key.setdefault(change.stored_key, []).append(change)
            size_bytes = len(record) + _ENTRY_BYTES + _CHANGE_BYTES * len(changes)
            self._entries.append((self.last, changes, size_bytes))
            self._size_bytes += size_bytes
            read_bytes, read_changes = read_bytes + len(record), read_changes + len(changes)
            if read_bytes >= READ_BYTES or read_changes >= most_changes:
                return
