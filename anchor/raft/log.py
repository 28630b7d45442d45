"""The log as the core sees it: stored entries, and those still in memory on their way there.

Indexes, from left to right; each is at most the next::

    applied <= handed_out <= min(commit, persisted)      commit <= last      persisted <= last

``persisted`` may lag behind ``commit``: a majority may have an entry before this member does.
Nothing is handed out for applying before it is durable here too, so the state on disk is never
ahead of the log it came from.

Entries live in memory until they are durable, and a while longer for applying and for followers
that are a little behind; older ones are read from the storage.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from anchor.raft.entry import first_that_fit, size_of
from anchor.raft.errors import Compacted, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.raft.entry import Entry
    from anchor.raft.interface import LogStorage
    from anchor.raft.messages import SnapshotMetadata


class Log:
    """The replicated log of one member."""

    def __init__(self, storage: LogStorage, applied_index: int, max_cache_bytes: int) -> None:
        self._storage = storage
        self._max_cache_bytes = max_cache_bytes
        last_index = storage.last_index()
        self.last_index = last_index
        self._offset = last_index + 1  # the index of the first entry in memory
        self._entries: list[Entry] = []
        self._cached_bytes = 0
        # Index and term of the entry before those in memory.
        self._before = (last_index, storage.term(last_index) if last_index else 0)
        self._restored_index = 0  # what is below may be stored yet, but is no part of the log
        self._unwritten = last_index + 1  # the first entry no Ready has handed out for writing
        self._writes: deque[tuple[int, int]] = deque()  # Ready, last entry durable with it
        self.persisted_index = last_index
        self.commit_index = applied_index  # what was applied was committed
        self.handed_out_index = applied_index
        self.applied_index = applied_index
        self.read_bytes = 0  # of the entries that were read from the storage to be sent
        self.is_apply_paused = False  # set by the shell: committed entries are not handed out
        self.acknowledgement_limit: int | None = None  # see ``limit_acknowledgements``

    # ----------------------------------------------------------------- looking

    @property
    def last_term(self) -> int:
        """The term of the last entry, 0 for an empty log."""
        if self._entries:
            return self._entries[-1].term
        return self._before[1]

    def term(self, index: int) -> int:
        """The term of an entry; 0 for the place before the first. Raises Compacted, Unavailable."""
        position = index - self._offset
        if position >= len(self._entries):
            raise Unavailable(f"entry {index} is beyond the last, {self.last_index}")
        if position >= 0:
            return self._entries[position].term
        if index == self._before[0]:
            return self._before[1]
        if 0 < index < self._restored_index:
            raise Compacted(f"entry {index} was replaced by a snapshot")
        return self._storage.term(index) if index else 0

    def matches(self, index: int, term: int) -> bool:
        """Whether the entry there is of that term, and so the same one (Log Matching, §5.3)."""
        try:
            return self.term(index) == term
        except Unavailable:
            return False

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """§5.4.1: whether a log that ends so is at least as up-to-date as this one."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def last_not_after(self, index: int, term: int) -> int:
        """The last entry up to ``index`` whose term is at most ``term``; 0 if there is none.

        The back-off after a conflict skips a whole term at a time (§5.3). Where the log was
        compacted, all before is committed and needs no comparing.

        Terms never fall along a log, so few entries are looked at, however far back it is: whoever
        refuses an append says where to look, and could hold everybody up otherwise.
        """
        low, high, step = index, index + 1, 1
        while self._is_after(low, term):
            low, high, step = max(0, low - step), low, 2 * step
        while high - low > 1:
            middle = (low + high) // 2
            if self._is_after(middle, term):
                high = middle
            else:
                low = middle
        return low

    def _is_after(self, index: int, term: int) -> bool:
        try:
            return self.term(index) > term
        except Compacted:
            return False

    def entries(self, low: int, max_bytes: int) -> Sequence[Entry]:
        """From ``low``, which is in the log, on: as many as fit, and at least one; or Compacted."""
        if low < self._offset:
            stored = self._storage.entries(low, self._offset - 1, max_bytes)
            self.read_bytes += size_of(stored)
            return stored
        return self._slice(low, self.last_index, max_bytes)

    def _slice(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """From memory, ``high`` included."""
        if low == high:  # as for a client that is alone
            return [self._entries[low - self._offset]]
        positions = range(low - self._offset, high - self._offset + 1)
        return first_that_fit(map(self._entries.__getitem__, positions), max_bytes)

    def snapshot(self) -> SnapshotMetadata:
        """The newest snapshot: for a member whose next entry is compacted."""
        snapshot = self._storage.snapshot()
        assert snapshot is not None  # noqa: S101 - what is compacted is in a snapshot
        return snapshot

    # ----------------------------------------------------------------- growing

    def append(self, entries: Sequence[Entry]) -> None:
        """Add entries at the end."""
        self._entries += entries
        self.last_index += len(entries)
        self._cached_bytes += size_of(entries)

    def first_conflict(self, entries: Sequence[Entry]) -> int | None:
        """The position of the first entry that is missing here or differs; None if all are here.

        Figure 2, AppendEntries rules 3 and 4: only a conflict truncates; what is here already
        stays, since a message may be old and the log longer by now.
        """
        if entries and entries[0].index == self.last_index + 1:
            return 0  # as nearly always
        for position, entry in enumerate(entries):
            if not self.matches(entry.index, entry.term):
                return position
        return None

    def truncate(self, first_dropped: int) -> None:
        """Drop everything from there on: an uncommitted tail that another leader overrules."""
        if first_dropped < self._offset:
            # The tail is stored: the shell drops it there when it appends what comes instead.
            self._before = (first_dropped - 1, self.term(first_dropped - 1))
            self._entries.clear()
            self._offset = first_dropped
        else:
            del self._entries[first_dropped - self._offset :]
        self.last_index = first_dropped - 1
        self._cached_bytes = size_of(self._entries)
        self.persisted_index = min(self.persisted_index, first_dropped - 1)
        # What is being written beyond will be dropped again by a later write, even if some
        # leader should restore the very same entries.
        self._writes = deque(
            (number, min(last_index, first_dropped - 1)) for number, last_index in self._writes
        )
        self._unwritten = min(self._unwritten, first_dropped)

    def restore(self, snapshot: SnapshotMetadata) -> None:
        """Start again after a snapshot, with nothing of what was there."""
        index, term = snapshot.last_included_index, snapshot.last_included_term
        self._entries.clear()
        self._cached_bytes = 0
        self.last_index = index
        self._offset = index + 1
        self._unwritten = index + 1
        self._before = (index, term)
        self._restored_index = index
        # Nothing is durable until the snapshot is, and what is being written will be dropped then.
        self.persisted_index = 0
        self._writes = deque((number, 0) for number, _ in self._writes)
        self.commit_index = index
        self.handed_out_index = index

    # ----------------------------------------------------------------- on its way to the disk

    def take_unwritten(self) -> Sequence[Entry]:
        """Hand out what is to be written, once."""
        if self._unwritten > self.last_index:
            return ()
        taken = self._entries[self._unwritten - self._offset :]
        self._unwritten = self.last_index + 1
        return taken

    def writing(self, number: int) -> None:
        """The Ready of this number takes everything up to now to the disk."""
        self._writes.append((number, self.last_index))

    def persisted(self, number: int) -> None:
        """All Readys up to this number are durable."""
        while self._writes and self._writes[0][0] <= number:
            self.persisted_index = max(self.persisted_index, self._writes.popleft()[1])
        if self._cached_bytes > self._max_cache_bytes:
            self._shrink()

    def limit_acknowledgements(self, *, is_limited: bool) -> None:
        """Start or stop acknowledging no more than is durable now.

        The leader then runs out of window and sends only heartbeats, as it does to a slow disk.
        To acknowledge less than the log holds is always safe.
        """
        if not is_limited:
            self.acknowledgement_limit = None
        elif self.acknowledgement_limit is None:
            self.acknowledgement_limit = self.persisted_index

    # ----------------------------------------------------------------- on its way to be applied

    def commit_to(self, index: int) -> bool:
        """Commit up to there; whether that is news. A commit index never goes back."""
        if index <= self.commit_index:
            return False
        self.commit_index = index
        return True

    @property
    def has_news(self) -> bool:
        """Whether there is something to write, or something to apply."""
        handed_out_index = self.handed_out_index
        return self._unwritten <= self.last_index or (
            handed_out_index < self.commit_index
            and handed_out_index < self.persisted_index
            and not self.is_apply_paused
        )

    def take_committed(self, max_bytes: int) -> Sequence[Entry]:
        """Hand out what is to be applied, in order, once."""
        low = self.handed_out_index + 1
        high = min(self.commit_index, self.persisted_index)
        if low > high or self.is_apply_paused:
            return ()
        if low < self._offset:
            taken = self._storage.entries(low, min(high, self._offset - 1), max_bytes)
        else:
            taken = self._slice(low, high, max_bytes)
        self.handed_out_index = taken[-1].index
        return taken

    def applied(self, index: int) -> None:
        """The state machine has got so far."""
        self.applied_index = index

    def _shrink(self) -> None:
        """Drop the oldest durable entries, a quarter at a time, until the rest fits the cache."""
        most = min(self.persisted_index, self._unwritten - 1)
        while self._cached_bytes > self._max_cache_bytes and self._offset <= most:
            count = min(len(self._entries) // 4 + 1, most - self._offset + 1)
            last = self._entries[count - 1]
            self._cached_bytes -= size_of(self._entries[:count])
            del self._entries[:count]
            self._offset += count
            self._before = (last.index, last.term)
