"""A simulated disk that distinguishes written state from state that survives a crash.

The disk holds two images of the log. ``durable`` is what a power failure leaves; ``written`` is
``durable`` plus all later writes, in order. ``sync`` makes writes durable, oldest first and each
atomically. The core reads ``written`` on an *eager* disk (like a page cache) and ``durable`` on a
lazy one (like a separate write queue), and must be correct with both.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from anchor.raft import Compacted, Entry, EntryKind, HardState, SnapshotMetadata, Unavailable


@dataclass(frozen=True, slots=True)
class Write:
    """The state that one Ready persists atomically."""

    number: int
    hard_state: HardState | None = None
    entries: Sequence[Entry] = ()
    snapshot: SnapshotMetadata | None = None


@dataclass(slots=True)
class Image:
    """One state of the stored log."""

    hard_state: HardState = field(default_factory=HardState)
    snapshot: SnapshotMetadata | None = None
    first_index: int = 1
    entries: list[Entry] = field(default_factory=list)
    configurations: list[Entry] = field(default_factory=list)  # those among ``entries``

    @property
    def last_index(self) -> int:
        """The index of the last entry; ``first_index - 1`` when there is none."""
        return self.first_index + len(self.entries) - 1

    def copy(self) -> Image:
        """Return a copy that shares no mutable state."""
        return replace(self, entries=list(self.entries), configurations=list(self.configurations))

    def apply(self, write: Write) -> None:
        """Apply a write. A snapshot replaces the whole log."""
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        if write.snapshot is not None:
            self.snapshot = write.snapshot
            self.first_index = write.snapshot.last_included_index + 1
            self.entries, self.configurations = [], []
        entries = write.entries
        if entries and entries[0].index < self.first_index:
            entries = [e for e in entries if e.index >= self.first_index]
        self.append(entries)

    def append(self, entries: Sequence[Entry]) -> None:
        """Truncate the log at ``entries[0].index`` and append the entries."""
        if not entries:
            return
        first = entries[0].index
        assert first <= self.last_index + 1, f"gap: {first} after {self.last_index}"
        numbers = [entry.index for entry in entries]
        assert numbers == list(range(first, first + len(entries))), f"gap inside {numbers}"
        del self.entries[first - self.first_index :]
        self.entries.extend(entries)
        while self.configurations and self.configurations[-1].index >= first:
            self.configurations.pop()
        for entry in entries:
            if entry.kind is EntryKind.CONFIGURATION:
                self.configurations.append(entry)

    def drop_prefix(self, last_index: int) -> None:
        """Drop the entries up to and including ``last_index``."""
        if last_index >= self.first_index:
            del self.entries[: last_index - self.first_index + 1]
            self.first_index = last_index + 1
            self.configurations = [e for e in self.configurations if e.index > last_index]

    def term(self, index: int) -> int:
        """Return the term at ``index``, which may be 0 or the snapshot's last index."""
        if 0 <= index - self.first_index < len(self.entries):
            return self.entries[index - self.first_index].term
        if self.snapshot is not None and index == self.snapshot.last_included_index:
            return self.snapshot.last_included_term
        if index == 0 and self.first_index == 1:
            return 0
        raise Compacted(index) if index < self.first_index else Unavailable(index)

    def contains(self, index: int, term: int) -> bool:
        """Whether the entry (index, term) is in the log or inside the snapshot."""
        if 0 <= index - self.first_index < len(self.entries):
            return self.entries[index - self.first_index].term == term
        return self.snapshot is not None and index <= self.snapshot.last_included_index


class SimulatedDisk:
    """The LogStorage of one simulated member, with the methods that write to it."""

    def __init__(self, *, eager: bool = True) -> None:
        self.eager = eager
        self.durable = Image()
        self.written = Image()
        self.queue: deque[Write] = deque()
        self.applied = (0, 0)  # the state machine's last flush: applied index, digest

    # LogStorage --------------------------------------------------------------------------

    @property
    def _readable(self) -> Image:
        return self.written if self.eager else self.durable

    def hard_state(self) -> HardState:
        """Return the term and the vote."""
        return self._readable.hard_state

    def snapshot(self) -> SnapshotMetadata | None:
        """Return the newest snapshot's metadata."""
        return self._readable.snapshot

    def first_index(self) -> int:
        """Return the index of the first entry, even if the log is empty."""
        return self._readable.first_index

    def last_index(self) -> int:
        """Return the index of the last entry."""
        return self._readable.last_index

    def term(self, index: int) -> int:
        """Return the term at ``index``. Raises Compacted or Unavailable."""
        return self._readable.term(index)

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries ``low`` to ``high``, up to ``max_bytes`` but at least one."""
        image = self._readable
        if low < image.first_index:
            raise Compacted(low)
        if high > image.last_index:
            raise Unavailable(high)
        found = image.entries[low - image.first_index : high - image.first_index + 1]
        size_bytes = 0
        for position, entry in enumerate(found):
            size_bytes += entry.size_bytes
            if position and size_bytes > max_bytes:
                return found[:position]
        return found

    def configuration_entries(self) -> list[Entry]:
        """Return all configuration entries in the log, oldest first."""
        return list(self._readable.configurations)

    # Writing -----------------------------------------------------------------------------

    def write(self, write: Write) -> None:
        """Queue a write. It is not durable yet."""
        self.queue.append(write)
        self.written.apply(write)

    def sync(self, count: int | None = None) -> int | None:
        """Make the oldest ``count`` writes (default: all) durable; return the last's number."""
        number = None
        for _ in range(len(self.queue) if count is None else min(count, len(self.queue))):
            write = self.queue.popleft()
            self.durable.apply(write)
            number = write.number
        return number

    def crash(self, keep: int = 0) -> None:
        """Lose all unsynced writes except the oldest ``keep``."""
        self.sync(keep)
        self.queue.clear()
        self.written = self.durable.copy()

    def compact(self, snapshot: SnapshotMetadata, *, tail: int = 0) -> None:
        """Store a snapshot durably and drop the entries it covers, except the last ``tail``."""
        for image in (self.durable, self.written):
            if image.snapshot is not None:
                old = image.snapshot.last_included_index
                assert old <= snapshot.last_included_index, "a snapshot may not go back"
            image.snapshot = snapshot
            image.drop_prefix(min(snapshot.last_included_index - tail, image.last_index))
