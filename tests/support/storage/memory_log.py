"""An in-memory log for tests and simulation, which can simulate a power cut."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from anchor.raft import Entry, EntryKind, HardState, SnapshotMetadata
from anchor.storage.log.rocks_log import check_append, check_drop, check_install, check_read


@dataclass(slots=True)
class _Contents:
    """The contents of a simulated disk. ``entries[0]`` follows the ``compacted`` index."""

    hard_state: HardState = field(default_factory=HardState)
    compacted: tuple[int, int] = (0, 0)
    snapshot: SnapshotMetadata | None = None
    entries: list[Entry] = field(default_factory=list)


class MemoryLog:
    """A ``raft.LogStorage`` with the same write methods as RocksLog.

    Writes are durable only after ``sync``; ``crash`` discards the rest.
    """

    def __init__(self) -> None:
        self._current = _Contents()
        self._durable = _Contents()

    def hard_state(self) -> HardState:
        """Return the term and the vote."""
        return self._current.hard_state

    def snapshot(self) -> SnapshotMetadata | None:
        """Return the metadata of the newest snapshot."""
        return self._current.snapshot

    def first_index(self) -> int:
        """Return the index of the first entry that is not compacted."""
        return self._current.compacted[0] + 1

    def last_index(self) -> int:
        """Return the index of the last entry, or ``first_index() - 1`` if there is none."""
        return self._current.compacted[0] + len(self._current.entries)

    def term(self, index: int) -> int:
        """Return the term of an entry, the last compacted entry, or the snapshot's last entry."""
        snapshot = self._current.snapshot
        if index == self._current.compacted[0]:
            return self._current.compacted[1]
        if snapshot is not None and index == snapshot.last_included_index:
            return snapshot.last_included_term
        check_read(self.first_index(), self.last_index(), index, index)
        return self._current.entries[index - self.first_index()].term

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries from ``low`` up to ``high`` within ``max_bytes``, but at least one."""
        first = self.first_index()
        check_read(first, self.last_index(), low, high)
        entries: list[Entry] = []
        for entry in self._current.entries[low - first : high - first + 1]:
            max_bytes -= entry.size_bytes
            if entries and max_bytes < 0:
                break
            entries.append(entry)
        return entries

    def configuration_entries(self) -> list[Entry]:
        """Return all configuration entries, oldest first."""
        return [entry for entry in self._current.entries if entry.kind is EntryKind.CONFIGURATION]

    def append(self, entries: Sequence[Entry], hard_state: HardState | None = None) -> None:
        """Append ``entries``, replacing all existing ones from ``entries[0].index`` on."""
        if entries:
            first = self.first_index()
            check_append(first, self.last_index(), entries)
            self._current.entries[entries[0].index - first :] = entries
        if hard_state is not None:
            self._current.hard_state = hard_state

    def sync(self) -> None:
        """Make all writes durable."""
        self._durable = replace(self._current, entries=self._current.entries.copy())

    def crash(self) -> None:
        """Simulate a power cut, which discards all unsynced writes."""
        self._current = replace(self._durable, entries=self._durable.entries.copy())

    def record_snapshot(self, snapshot: SnapshotMetadata) -> None:
        """Record the metadata of the newest snapshot."""
        self._current.snapshot = snapshot

    def drop_prefix(self, last_index: int) -> None:
        """Drop all entries up to ``last_index``, which a snapshot includes."""
        first = self.first_index()
        check_drop(first, self.last_index(), self._current.snapshot, last_index)
        term = self.term(last_index)
        del self._current.entries[: last_index - first + 1]
        self._current.compacted = (last_index, term)

    def install(
        self,
        snapshot: SnapshotMetadata,
        generation: int = 0,  # noqa: ARG002 - there are no generations in memory
        hard_state: HardState | None = None,
    ) -> None:
        """Discard all entries and start the log after ``snapshot``."""
        check_install(self._current.compacted[0], snapshot)
        self._current.entries = []
        self._current.compacted = (snapshot.last_included_index, snapshot.last_included_term)
        self._current.snapshot = snapshot
        self._current.hard_state = hard_state or self._current.hard_state
