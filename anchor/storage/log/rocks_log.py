"""The Raft log on disk."""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.raft import Compacted, Entry, EntryKind, HardState, LogError, Unavailable
from anchor.storage import rocks
from anchor.storage.errors import CorruptionError
from anchor.storage.log import stable
from anchor.storage.log.raft_database import RaftBatch, RaftDatabase, pack_index
from anchor.system.failpoints import point
from anchor.system.file_status import glob

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from anchor.raft import SnapshotMetadata
    from anchor.storage.log.sync_mark import SyncMark

_TERM = struct.Struct(">xQ")  # the second to ninth byte of an encoded entry
_ENTRIES_CHECKED_AT_OPEN = 100_000
_MAX_POINT_DELETES = 1024


class RocksLog:
    """A ``raft.LogStorage`` whose synced writes survive a power cut.

    All methods take microseconds and may run on the event loop, except ``sync`` and ``reclaim``,
    which block with the GIL released and belong in a native thread. One greenlet writes; those two
    may run concurrently with it.
    """

    def __init__(self, database: RaftDatabase, mark: SyncMark) -> None:
        """Load and check the log's metadata. Raises CorruptionError."""
        self._database = database
        self._mark = mark
        self.before_write: Callable[[], None] = lambda: None  # called often, so at most a few µs
        # Called with each configuration entry before it is written; it may append stable records.
        self.before_configuration: Callable[[Entry], None] = lambda _entry: None
        self.sizes = LogSizes()
        self._rocks_sizes = rocks.sizes_on(database.path.parent)
        try:
            record = database.get(stable.HARD_STATE)
            self._hard_state = stable.decode_hard_state(record) if record else HardState()
            record = database.get(stable.COMPACTED)
            self._compacted = stable.decode_position(record) if record else (0, 0)
            record = database.get(stable.SNAPSHOT)
            self._snapshot = stable.decode_snapshot(record) if record else None
            self._last_index = database.last_entry_index() or self._compacted[0]
            self._configuration_indexes = database.indexes_after(
                stable.CONFIGURATION_PREFIX, self.first_index()
            )
            self._check()
        except (ValueError, LogError) as error:
            raise CorruptionError(database.path, str(error)) from None

    def hard_state(self) -> HardState:
        """Return the term and the vote."""
        return self._hard_state

    def snapshot(self) -> SnapshotMetadata | None:
        """Return the metadata of the newest snapshot."""
        return self._snapshot

    def first_index(self) -> int:
        """Return the index of the first entry that is not compacted."""
        return self._compacted[0] + 1

    def last_index(self) -> int:
        """Return the index of the last entry, or ``first_index() - 1`` if there is none."""
        return self._last_index

    def term(self, index: int) -> int:
        """Return the term of an entry, the last compacted entry, or the snapshot's last entry."""
        if index == self._compacted[0]:
            return self._compacted[1]
        if self._snapshot is not None and index == self._snapshot.last_included_index:
            return self._snapshot.last_included_term
        check_read(self.first_index(), self._last_index, index, index)
        encoded = self._database.get_entry(index)
        try:
            (term,) = _TERM.unpack_from(encoded)
        except struct.error:
            raise CorruptionError(
                self._database.path, f"entry {index} has {counted(len(encoded), 'byte')}"
            ) from None
        return int(term)

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries from ``low`` up to ``high`` within ``max_bytes``, but at least one."""
        check_read(self.first_index(), self._last_index, low, high)
        entries: list[Entry] = []
        for index, encoded in self._database.entries(low, high):
            max_bytes -= len(encoded)
            if entries and max_bytes < 0:
                break
            try:
                entries.append(Entry.decode(index, encoded))
            except ValueError as error:
                raise CorruptionError(self._database.path, str(error)) from None
            if max_bytes <= 0:
                break  # without reading the next entry, which may be large too
        return entries

    def configuration_entries(self) -> list[Entry]:
        """Return all configuration entries, oldest first."""
        return [self.entries(index, index, 0)[0] for index in self._configuration_indexes]

    def append(
        self,
        entries: Sequence[Entry],
        hard_state: HardState | None = None,
        records: Mapping[bytes, bytes] | None = None,
    ) -> None:
        """Append ``entries`` in one write, replacing all from ``entries[0].index`` on.

        ``records`` are other stable records to include. The write is durable once a ``sync`` that
        started after it has returned.
        """
        changes = RaftBatch(self._database)
        last_index, configuration_indexes = self._last_index, self._configuration_indexes
        size_bytes = 0
        if entries:
            check_append(self._compacted[0] + 1, last_index, entries)
            if entries[0].index <= last_index:
                configuration_indexes = self._truncate(changes, entries[0].index)
            last_index = entries[-1].index
        for entry in entries:
            encoded = entry.encode()
            size_bytes += len(encoded)
            changes.put_entry(entry.index, encoded)
            if entry.kind is EntryKind.CONFIGURATION:
                self.before_configuration(entry)
                changes.put(_configuration_key(entry.index), b"")
                configuration_indexes = [*configuration_indexes, entry.index]
        if records:
            for key, record in records.items():
                changes.put(key, record)
        if hard_state is not None:
            changes.put(stable.HARD_STATE, stable.encode_hard_state(hard_state))
            point("vote.before")
        self._write(changes)
        if entries:
            self._last_index, self._configuration_indexes = last_index, configuration_indexes
            self.sizes.appended(entries[0].index, last_index, size_bytes)
        if hard_state is not None:
            self._hard_state = hard_state
            point("vote.after")

    def sync(self) -> None:
        """Make all earlier writes durable. An error is fatal. Blocking."""
        counts = self._database.counts
        point("sync.before")
        self._database.sync()
        point("sync.after")
        self._mark.record(counts)

    def begin_sync(self) -> bool:
        """Start a sync in the kernel's background, if possible. Non-blocking.

        If this returns True, call ``end_sync`` once ``synced_event`` is readable; otherwise call
        ``sync``.
        """
        point("background.before")
        return self._database.begin_sync()

    @property
    def synced_event(self) -> int | None:
        """The descriptor that signals a finished background sync; None without kernel support."""
        return self._database.synced_event

    def end_sync(self) -> None:
        """Collect the result of the sync that ``begin_sync`` started.

        Errors are fatal. Non-blocking.
        """
        synced = self._database.end_sync()
        point("background.after")
        self._mark.record(synced)

    def backlog(self) -> float:
        """Return :func:`rocks.log_backlog`. Raises the error of a failed flush. Non-blocking."""
        entries, records = self._database.families()
        backlog = rocks.log_backlog(entries, records, self._rocks_sizes)
        if backlog >= 1:
            self._database.check_writable()
        return backlog

    def record_snapshot(self, snapshot: SnapshotMetadata) -> None:
        """Record the metadata of the newest snapshot."""
        changes = RaftBatch(self._database)
        changes.put(stable.SNAPSHOT, stable.encode_snapshot(snapshot))
        point("record.before")
        self._write(changes)
        point("record.after")
        self._snapshot = snapshot

    def drop_prefix(self, last_index: int) -> None:
        """Drop all entries up to ``last_index``, which a snapshot includes."""
        check_drop(self.first_index(), self._last_index, self._snapshot, last_index)
        changes = RaftBatch(self._database)
        compacted = (last_index, self.term(last_index))
        changes.put(stable.COMPACTED, stable.encode_position(*compacted))
        kept = self._drop(changes, last_index)
        point("drop.before")
        self._write(changes)
        point("drop.after")
        self._compacted, self._configuration_indexes = compacted, kept
        self.sizes.dropped(last_index)

    def reclaim(self) -> bool:
        """Free the disk space of dropped entries; False if the disk is too full. Blocking."""
        point("reclaim.before")
        # The compaction flushes only the entries, and the stable records would keep their WAL.
        rocks.flush(self._database.families()[1], self._database.path)
        is_complete = self._database.compact_entries(self._compacted[0])
        point("reclaim.after")
        return is_complete

    def has_reclaimable_entries(self) -> bool:
        """Return whether the tables may still hold dropped entries. Non-blocking."""
        return self._database.has_tables_up_to(self._compacted[0])

    def can_postpone_reclaim(self, spare_bytes: int) -> bool:
        """Return whether dropped entries still fit, given this space above the reserve.

        A compaction that RocksDB starts itself must not be near either, because it would rewrite
        far more entries than ``reclaim`` does right after a drop. Non-blocking.
        """
        tables = rocks.measure(self._database.families()[0], "num-files-at-level0")
        has_space = self._database.table_bytes() < max_log_bytes(spare_bytes)
        return has_space and tables < self._rocks_sizes.log_postponed_tables

    def lacks_write_ahead_log(self) -> bool:
        """Return whether the write-ahead log was deleted, which RocksDB does not notice.

        Raises OSError if the directory cannot be listed.
        """
        return not glob(self._database.path, "*.log")

    def flush(self) -> None:
        """Move any writes in memory into tables, which starts a new write-ahead log. Blocking."""
        self._database.flush()

    def rewrite(self) -> set[Path]:
        """Replace all files that may have dropped or overwritten entries, and return them.

        Blocking. RocksDB deletes them in the background. Raises StorageError.
        """
        path = self._database.path
        replaced = rocks.live_tables(self._database.families()[0], path)
        for file in glob(path, "*.log"):
            with suppress(FileNotFoundError):
                if file.stat().st_size:  # A flush keeps an empty write-ahead log.
                    replaced.add(file)
        self.flush()
        self._database.rewrite()
        return replaced

    def install(
        self, snapshot: SnapshotMetadata, generation: int, hard_state: HardState | None = None
    ) -> None:
        """Start the log after ``snapshot`` and make ``generation`` the live state, in one write.

        All entries are dropped: if the log matched the snapshot, the core would not install it
        (§7). ``hard_state`` is written too, because the term must not be behind the log.
        """
        compacted = (snapshot.last_included_index, snapshot.last_included_term)
        check_install(self._compacted[0], snapshot)
        changes = RaftBatch(self._database)
        changes.put(stable.COMPACTED, stable.encode_position(*compacted))
        changes.put(stable.SNAPSHOT, stable.encode_snapshot(snapshot))
        changes.put(stable.GENERATION, stable.encode_generation(generation))
        if hard_state is not None:
            changes.put(stable.HARD_STATE, stable.encode_hard_state(hard_state))
        kept = self._drop(changes, max(self._last_index, compacted[0]))
        self._write(changes)
        self._compacted, self._snapshot = compacted, snapshot
        self._last_index, self._configuration_indexes = compacted[0], kept
        self._hard_state = hard_state or self._hard_state
        self.sizes.reset()

    def clear(self, records: Mapping[bytes, bytes]) -> None:
        """Drop all entries, the snapshot, the term and the vote, in one write with ``records``."""
        changes = RaftBatch(self._database)
        for key in (stable.HARD_STATE, stable.COMPACTED, stable.SNAPSHOT):
            changes.delete(key)
        for key, record in records.items():
            changes.put(key, record)
        self._drop(changes, self._last_index)
        self._write(changes)
        self._hard_state, self._compacted, self._snapshot = HardState(), (0, 0), None
        self._last_index, self._configuration_indexes = 0, []
        self.sizes.reset()

    def _check(self) -> None:
        """Raise ValueError or CorruptionError if the stored records are inconsistent."""
        first, last, snapshot = self.first_index(), self._last_index, self._snapshot
        if last < first - 1:
            raise ValueError(f"the log ends at {last}, but starts at {first}")
        if last >= first:
            self.term(first)
            low = max(first, last - _ENTRIES_CHECKED_AT_OPEN)
            for index, encoded in self._database.entries(low, last, bypass_cache=True):
                self.sizes.appended(index, index, len(encoded))
        if self._configuration_indexes and self._configuration_indexes[-1] > last:
            raise ValueError(f"configuration entry {self._configuration_indexes[-1]} is missing")
        if self.term(last) > self._hard_state.term:
            raise ValueError(
                f"the last entry is of term {self.term(last)}, "
                f"the current term is {self._hard_state.term}"
            )
        if first > 1 and (snapshot is None or snapshot.last_included_index < first - 1):
            raise ValueError(f"the log starts at {first}, with no snapshot before it")

    def _write(self, changes: RaftBatch) -> None:
        self.before_write()
        point("append.before")
        self._database.write(changes)
        point("append.after")

    def _truncate(self, changes: RaftBatch, start: int) -> list[int]:
        """Delete all entries from ``start`` on; return the remaining configuration indexes."""
        last = self._last_index
        if last - start < _MAX_POINT_DELETES:
            for index in range(start, last + 1):
                changes.delete_entry(index)
        else:
            changes.delete_entries(start, last)
        kept = bisect_left(self._configuration_indexes, start)
        for index in self._configuration_indexes[kept:]:
            changes.delete(_configuration_key(index))
        return self._configuration_indexes[:kept]

    def _drop(self, changes: RaftBatch, last: int) -> list[int]:
        """Delete all entries up to ``last``; return the remaining configuration indexes."""
        changes.delete_entries(0, last)
        kept = bisect_right(self._configuration_indexes, last)
        for index in self._configuration_indexes[:kept]:
            changes.delete(_configuration_key(index))
        return self._configuration_indexes[kept:]


def _configuration_key(index: int) -> bytes:
    return stable.CONFIGURATION_PREFIX + pack_index(index)


def check_append(first_index: int, last_index: int, entries: Sequence[Entry]) -> None:
    """Raise ValueError unless ``entries`` are consecutive and leave no gap in the log."""
    start = entries[0].index
    if not first_index <= start <= last_index + 1:
        raise ValueError(f"entry {start} does not fit a log from {first_index} to {last_index}")
    previous = entries[0]
    for entry in entries[1:]:
        if entry.index != previous.index + 1 or entry.term < previous.term:
            raise ValueError(
                f"entry {entry.index} of term {entry.term} cannot follow "
                f"entry {previous.index} of term {previous.term}"
            )
        previous = entry


def check_read(first_index: int, last_index: int, low: int, high: int) -> None:
    """Raise Compacted or Unavailable unless the log has all of [low, high]."""
    if low < first_index:
        raise Compacted(f"entry {low} is compacted; the log starts at {first_index}")
    if high > last_index:
        raise Unavailable(f"entry {high} does not exist; the log ends at {last_index}")


def check_drop(
    first_index: int, last_index: int, snapshot: SnapshotMetadata | None, index: int
) -> None:
    """Raise ValueError unless a snapshot covers all entries up to ``index``."""
    if not first_index <= index <= last_index:
        raise ValueError(f"entry {index} is not in a log from {first_index} to {last_index}")
    if snapshot is None or index > snapshot.last_included_index:
        raise ValueError(f"entry {index} cannot be dropped: no snapshot includes it")


def check_install(compacted_index: int, snapshot: SnapshotMetadata) -> None:
    """Raise ValueError unless the snapshot covers all entries that are already compacted."""
    if snapshot.last_included_index < compacted_index:
        raise ValueError(
            f"a snapshot up to {snapshot.last_included_index} cannot replace "
            f"entries compacted up to {compacted_index}"
        )


_MARK_BYTES = 64 << 10

FREE_SPACE_DIVISOR = 8  # the log may use 1/N of the free space above the reserve
MIN_LOG_BYTES = 1 << 20


def max_log_bytes(spare_bytes: int) -> int:
    """Return the size limit of the log for this much free space above the reserve.

    A log that grew into the reserve would cause writes to be rejected needlessly.
    """
    return max(MIN_LOG_BYTES, spare_bytes // FREE_SPACE_DIVISOR)


class LogSizes:
    """Estimates the size of the log after a given entry, to decide when to compact it.

    Records the log's last index every 64 KiB, which takes a few KiB of memory in total.
    """

    def __init__(self) -> None:
        self._marks: deque[tuple[int, int]]  # (index, total bytes up to and including it)
        self._last_index: int
        self._total_bytes: int
        self.reset()

    def appended(self, first_index: int, last_index: int, size_bytes: int) -> None:
        """Count appended entries, which replace any existing ones from ``first_index`` on."""
        if first_index <= self._last_index:
            while len(self._marks) > 1 and self._marks[-1][0] >= first_index:
                self._marks.pop()
            self._total_bytes = self._marks[-1][1]  # too low by less than one mark interval
        self._total_bytes += size_bytes
        self._last_index = last_index
        if self._total_bytes - self._marks[-1][1] >= _MARK_BYTES:
            self._marks.append((last_index, self._total_bytes))

    def dropped(self, last_index: int) -> None:
        """Drop the marks of the entries up to ``last_index``."""
        while len(self._marks) > 1 and self._marks[1][0] <= last_index:
            self._marks.popleft()

    def reset(self) -> None:
        self._marks = deque([(0, 0)])
        self._last_index = self._total_bytes = 0

    def bytes_after(self, index: int) -> int:
        """Return the bytes after this entry, overestimated by up to one mark interval."""
        for marked_index, size_bytes in reversed(self._marks):
            if marked_index <= index:
                return self._total_bytes - size_bytes
        return self._total_bytes - self._marks[0][1]

    def first_after(self, size_bytes: int, last_index: int) -> int:
        """Return the lowest index that is at most ``size_bytes`` before ``last_index``."""
        end_bytes = self._total_bytes - self.bytes_after(last_index)
        for marked_index, marked_bytes in self._marks:
            if marked_bytes >= end_bytes - size_bytes:
                return min(marked_index, last_index)
        return last_index
