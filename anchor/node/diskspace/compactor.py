"""Runs RocksDB compactions of the state to free disk space.

RocksDB frees the space of a deleted value only when it merges the tables that hold the value and
its tombstone. While only deletions are accepted, that may never happen automatically. The state
is therefore compacted periodically, one key range (*slice*) at a time, and each slice needs
temporary space. If not even a slice fits, the whole state is compacted as soon as its live data
fits into the remaining space.
"""

from __future__ import annotations

import time
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING

import gevent

from anchor.node.snapshots.snapshots import MAX_REST_SECONDS
from anchor.node.sync import in_thread
from anchor.storage.state.blobs import GarbagePolicy, files_within, relocate

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.storage import DataDirectory, RocksState
    from anchor.storage.state.blobs import BlobFile


PAUSE_SECONDS = 2.0  # minimum interval between compactions
HISTORY_THRESHOLD_BYTES = 32 << 20
"""The history's key range is compacted after this many bytes were removed from it."""
MAX_RELOCATION_ATTEMPTS = 3
"""A concurrent compaction can move an old reference out of a relocation's reach."""
NO_GARBAGE = GarbagePolicy()
_POLL_SECONDS = 0.02


class StateCompactor:
    """Compacts the state when that may free space, at a limited rate."""

    def __init__(
        self,
        directory: DataDirectory,
        space: DiskSpaceMonitor,
        snapshots: SnapshotManager,
        machine: StateMachine,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._space = space
        self._snapshots = snapshots
        self._machine = machine
        self._clock = clock
        self.is_running = False
        self._due_at = float("-inf")
        self._compacted_index = -1
        self._last_misfit = -1, 0  # applied index and spare bytes when the live data did not fit
        self._history_check_at = float("-inf")
        self._merged_sizes = 0, 0  # of the files and their garbage when no merge was due
        self._reclaimed_bytes = machine.trimmed_history()[0]

    def is_due(self, applied_index: int) -> bool:
        """Return whether a compaction should run because the disk is full or writes wait for it.

        Non-blocking.
        """
        return (
            self._space.needs_compaction
            and not self.is_running
            and self._clock() >= self._due_at
            and self._compacted_index != applied_index
            and (self._can_compact_slices() or self._can_compact_all(applied_index))
        )

    def _can_compact_slices(self) -> bool:
        return (
            self._directory.slice_bytes() > 0 and not self._directory.state.has_stopped_compacting()
        )

    def _can_compact_all(self, applied_index: int) -> bool:
        """Return whether a full compaction might fit now although the last attempt did not.

        The exact check takes up to a second, so it is repeated only after the state has changed or
        the spare space has doubled.
        """
        index, previous_spare_bytes = self._last_misfit
        spare_bytes = self._directory.full_compaction_limit_bytes()
        return spare_bytes > 0 and (
            applied_index != index or spare_bytes > 2 * previous_spare_bytes
        )

    def free_space(self, applied_index: int) -> None:
        """Compact the state to make writes possible again.

        Blocks this greenlet, maybe for minutes.
        """
        self.is_running, started_at = True, self._clock()
        try:
            self._machine.flush()  # otherwise RocksDB may never see the last deletions
            is_purging = bool(self._machine.revocations)  # It deletes more without a new entry.
            is_compacted = self._compact_slices() or self._compact_all(applied_index)
            if is_compacted and self._collect_garbage(NO_GARBAGE) and not is_purging:
                self._compacted_index = applied_index
        finally:
            self.is_running, ended_at = False, self._clock()
            # Compact up to half of the time, not a tenth: clients are waiting to write again.
            self._due_at = ended_at + min(
                max(PAUSE_SECONDS, ended_at - started_at), MAX_REST_SECONDS
            )

    def _uncompacted_bytes(self) -> int:
        """Return how much has left the history since its range was last compacted."""
        return max(0, self._machine.trimmed_history()[0] - self._reclaimed_bytes)

    def dead_bytes(self) -> int:
        """Estimate how much of the removed history is still on the disk."""
        return self._uncompacted_bytes() + self._directory.state.garbage_bytes()

    def dead_blob_bytes(self) -> int:
        """Estimate the dead values in the blob files, which RocksDB does not free by itself."""
        state = self._directory.state
        uncounted_bytes = int(self._uncompacted_bytes() * state.compression_ratio())
        return min(state.garbage_bytes() + uncounted_bytes, state.blob_bytes())

    def is_history_due(self) -> bool:
        """Return whether enough history was removed to compact its range. Checks every 2 s."""
        if self.is_running or self._machine.revocations or self._clock() < self._history_check_at:
            return False
        self._history_check_at = self._clock() + PAUSE_SECONDS
        return self._uncompacted_bytes() >= HISTORY_THRESHOLD_BYTES

    def compact_history_range(self) -> None:
        """Compact the key ranges of the removed history and its bodies. Blocks this greenlet."""
        self._machine.flush()
        self.is_running = True
        removed_bytes, (start, end) = self._machine.trimmed_history()
        try:
            state = self._directory.state
            if self._flush(state) and self._directory.slice_bytes():
                self._snapshots.run_exclusive(partial(state.compact, start, end))
                self._run_unless_replaced(state, state.compact_references)
        finally:
            self.is_running, self._reclaimed_bytes = False, removed_bytes

    def compact_state(self, garbage: GarbagePolicy) -> bool:
        """Compact the whole state in slices; return whether it completed. Blocks this greenlet."""
        if self.is_running or not self._directory.slice_bytes():
            return False
        self.is_running = True
        try:
            self._machine.flush()
            return self._compact_slices() and self._collect_garbage(garbage)
        finally:
            self.is_running = False

    def compact_now(self, *, rewrite: bool = False) -> bool:
        """Compact the whole state after any running compaction; return whether it completed."""
        while self.is_running:
            gevent.sleep(_POLL_SECONDS)
        self.is_running = True
        try:
            self._machine.flush()
            is_compacted = self._compact_slices(rewrite=rewrite) or self._compact_all(
                self._machine.applied_index, rewrite=rewrite
            )
            return is_compacted and self._collect_garbage(NO_GARBAGE)
        finally:
            self.is_running = False

    def merge_small_files(self) -> bool:
        """Merge some small blob files or tables if due; True if it did. Blocks this greenlet."""
        state = self._directory.state
        sizes = state.table_bytes(), state.garbage_bytes()
        if sizes == self._merged_sizes or not self._directory.slice_bytes():
            return False
        files = in_thread(partial(state.merge_policy.choose, state.blob_files()))
        if self.is_running or self._directory.state is not state:
            return False
        self.is_running = True
        try:
            if files:
                return self._relocate(files)
            if key_range := state.small_table_range():
                return bool(self._run_unless_replaced(state, partial(state.rewrite, *key_range)))
            self._merged_sizes = sizes
            return False
        finally:
            self.is_running = False

    def _compact_all(self, applied_index: int, *, rewrite: bool = False) -> bool:
        """Compact the whole state at once if no slice fits but the live data does; True if done."""
        state, spare_bytes = self._directory.state, self._directory.full_compaction_limit_bytes()
        if not spare_bytes or self._can_compact_slices():
            return False

        def fits() -> bool:
            return self._directory.state is state and state.is_within(spare_bytes)

        if not self._snapshots.run_exclusive(fits):
            self._last_misfit = applied_index, spare_bytes
            return False
        if state.has_stopped_compacting() and not self._snapshots.reopen_state():
            return False
        return bool(self._run_unless_replaced(state, state.rewrite if rewrite else state.compact))

    def _compact_slices(self, *, rewrite: bool = False) -> bool:
        """Compact slice by slice, releasing the file lock in between; return True if complete."""
        state = self._directory.state
        compact = state.rewrite if rewrite else state.compact
        removed_bytes, _ = self._machine.trimmed_history()
        is_purging = bool(self._machine.revocations)  # Such records count as removed already.
        if not self._flush(state):
            return False
        start, is_complete = None, True
        while slice_bytes := self._directory.slice_bytes():
            if self._directory.state is not state:
                break
            end = state.end_of_slice(start, slice_bytes)
            if not self._run_unless_replaced(state, partial(compact, start, end)):
                is_complete = False  # Other slices may still fit, and free some space.
            if end is None:
                if is_complete and not is_purging:
                    self._reclaimed_bytes = removed_bytes
                return is_complete
            start = end
        return False

    def _flush(self, state: RocksState) -> bool:
        """Flush the state; return False if that does not fit, or if the state was replaced."""

        def flush_if_it_fits() -> bool:
            if fits := self._directory.can_flush():
                state.flush()
            return fits

        return bool(self._run_unless_replaced(state, flush_if_it_fits))

    def _collect_garbage(self, garbage: GarbagePolicy) -> bool:
        return self._relocate(garbage.choose(self._directory.state.blob_files()))

    def _relocate(self, pending: list[BlobFile]) -> bool:
        """Relocate blob files in steps that fit the free space; return True if all are gone."""
        state = self._directory.state
        attempts = Counter[object]()
        while pending:
            files = files_within(pending, self._directory.relocation_bytes())
            if not files and self._directory.snapshots.has_any():
                self._snapshots.remove_unneeded()  # They keep the files of the earlier steps.
                files = files_within(pending, self._directory.relocation_bytes())
            attempts.update(file.path for file in files)
            if not files or max(attempts.values()) > MAX_RELOCATION_ATTEMPTS:
                return False
            if not self._run_unless_replaced(state, partial(relocate, state, files)):
                return False
            remaining = {file.path: file for file in state.blob_files()}
            pending = [remaining[file.path] for file in pending if file.path in remaining]
        return True

    def _run_unless_replaced[T](self, state: RocksState, call: Callable[[], T]) -> T | None:
        """Return the call's result, or None if a snapshot replaced the state before it ended."""

        def run() -> T | None:
            # The state may be closed during the wait for the lock.
            return call() if self._directory.state is state else None

        result = self._snapshots.run_exclusive(run)
        return result if self._directory.state is state else None
