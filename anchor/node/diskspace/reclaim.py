"""Returns the disk space of deleted and overwritten data, also when no further writes arrive.

Three things keep such data on disk, and each would otherwise wait for more writes: the state's
tables until RocksDB compacts them, the Raft log until the next snapshot, and old snapshots, whose
hard links keep the tables that compactions have replaced.

Every deleted, overwritten or expired value passes through the MVCC history. The number of bytes
removed from the history therefore measures the dead data. When enough has accumulated, one pass
compacts the state and shortens the log. A pass needs new dead data, so an idle node never repeats
it. The count at the last pass is kept in a file, so that a restart neither repeats nor skips one.

A pass also relocates the blob files that are partly dead (:mod:`anchor.storage.state.blobs`). While
values are being replaced, most files die by themselves, so it takes only those that are mostly
dead. The others follow in another pass once the node has settled. Small blob files and tables are
merged independently of passes, because they accumulate even if no data is dead.

Snapshots that keep much space for themselves are removed and not replaced. The node needs a
snapshot only to send it to a member, and takes one at that time.
"""

from __future__ import annotations

import time
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeVar

import gevent

from anchor.fsm import Compact
from anchor.node.snapshots.snapshots import MAX_REST_SECONDS, pause_seconds
from anchor.node.sync import in_thread
from anchor.storage import DiskFullError
from anchor.storage.state.blobs import GarbagePolicy, files_within, relocate

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.storage import DataDirectory, RocksState
    from anchor.storage.state.blobs import BlobFile

_T = TypeVar("_T")

CHECK_SECONDS = 2.0
MAX_WAIT_SECONDS = 20.0
"""How long a pass waits for a history compaction to end, and a snapshot for its replacement."""
MIN_GAIN_BYTES = 16 << 20
MIN_DEAD_SHARE = 0.1
"""The share of the state that must be dead, because a pass may rewrite all live data."""
NO_GARBAGE = GarbagePolicy()
WHEN_SETTLED = GarbagePolicy(start_share=MIN_DEAD_SHARE, kept_share=MIN_DEAD_SHARE / 2)
WHILE_BUSY = WHEN_SETTLED._replace(min_file_share=0.75)
RECLAIMED_FILE = "reclaimed"
_POLL_SECONDS = 0.02


class SpaceReclaimer:
    """Call ``check`` in a greenlet of its own whenever ``is_due`` returns True."""

    def __init__(
        self,
        directory: DataDirectory,
        snapshots: SnapshotManager,
        compactor: StateCompactor,
        machine: StateMachine,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._snapshots = snapshots
        self._compactor = compactor
        self._machine = machine
        self._clock = clock
        self._check_at = self._paused_until = self._merge_at = clock()
        self._removed_bytes = 0  # from the history, as of the last check
        self._dead_since: float | None = None
        self._has_settled = True
        self._pinned_since: tuple[object, float] | None = None  # with the newest snapshot then

    def is_due(self) -> bool:
        """Return True once for each check. Non-blocking."""
        if self._clock() < self._check_at:
            return False
        self._check_at = float("inf")
        return True

    def check(self) -> None:
        """Reclaim the space that is worth it now. Blocks this greenlet, possibly for minutes."""
        try:
            with suppress(DiskFullError):  # A later check tries again.
                if self._needs_pass():
                    self._run_pass()
                if self._clock() >= self._merge_at:
                    self._run_merge()
                if self._snapshots_pin_space():
                    self._snapshots.remove_unneeded()
        finally:
            self._check_at = self._clock() + CHECK_SECONDS

    def reclaim_now(self, *, rewrite: bool = False) -> bool:
        """Run a pass however little it gains; return False if the disk is too full for it.

        With ``rewrite``, no table of the state remains. Blocks this greenlet, possibly for minutes.
        """
        self._await_trimming()
        removed_bytes, _ = self._machine.trimmed_history()
        if not self._compactor.compact_now(rewrite=rewrite):
            return False
        state = self._directory.state
        while self._compactor.merge_small_files():
            pass
        self._finish_pass(state.path, removed_bytes)
        # Shortening the log tolerates a compaction that does not fit, and does not repeat it.
        return self._snapshots.run_exclusive(self._directory.log.reclaim)

    def _await_trimming(self) -> None:
        """Wait while the records of a history compaction or a large session are being removed."""
        machine, progress, deadline = self._machine, (-1, 0), 0.0
        give_up_at = self._clock() + MAX_WAIT_SECONDS
        while machine.revocations or machine.would_compact(Compact()):
            if (removed := (machine.trimmed_history()[0], machine.purge_steps)) != progress:
                progress, deadline = removed, min(give_up_at, self._clock() + CHECK_SECONDS)
            if self._clock() >= deadline:  # it takes too long, or there is no leader
                return
            gevent.sleep(_POLL_SECONDS)

    def _needs_pass(self) -> bool:
        state = self._directory.state
        before, (self._removed_bytes, _) = self._removed_bytes, self._machine.trimmed_history()
        # The records of a large session count as removed before they are purged.
        is_purging = bool(self._machine.revocations)
        self._has_settled = self._removed_bytes - before < MIN_GAIN_BYTES // 16 and not is_purging
        if self._has_settled and self._has_much_garbage():
            return self._clock() >= self._paused_until
        if self._removed_bytes == before and self._dead_since is None:
            return False
        min_bytes = max(
            MIN_GAIN_BYTES, MIN_DEAD_SHARE * state.table_bytes() / state.compression_ratio()
        )
        if self._removed_bytes - in_thread(partial(_read_count, state.path)) < min_bytes:
            self._dead_since = None
            return False
        now = self._clock()
        if self._dead_since is None:
            self._dead_since = now
        return now >= self._paused_until and (
            self._has_settled or now >= self._dead_since + MAX_WAIT_SECONDS
        )

    def _has_much_garbage(self) -> bool:
        state = self._directory.state
        return state.garbage_bytes() > max(MIN_GAIN_BYTES, MIN_DEAD_SHARE * state.table_bytes())

    def _run_pass(self) -> None:
        started_at, state = self._clock(), self._directory.state
        try:
            if self._compactor.compact_state(WHEN_SETTLED if self._has_settled else WHILE_BUSY):
                self._finish_pass(state.path, self._removed_bytes)
        finally:
            self._paused_until = self._clock() + pause_seconds(self._clock() - started_at)

    def _run_merge(self) -> None:
        started_at = self._clock()
        if self._compactor.merge_small_files():
            self._snapshots.remove_unneeded()  # They link all the small files.
        self._merge_at = self._clock() + pause_seconds(self._clock() - started_at)

    def _finish_pass(self, state: Path, removed_bytes: int) -> None:
        self._snapshots.shorten_log()
        self._snapshots.remove_unneeded()
        self._snapshots.run_exclusive(partial(_write_count, state, removed_bytes))
        self._dead_since = None

    def _snapshots_pin_space(self) -> bool:
        """Return whether snapshots have long kept replaced tables, and no new one was taken."""
        directory, newest = self._directory, self._snapshots.newest
        own_bytes = partial(directory.snapshots.pinned_bytes, directory.state.path)
        if newest is None or in_thread(own_bytes) < MIN_GAIN_BYTES:
            self._pinned_since = None
            return False
        if self._pinned_since is None or self._pinned_since[0] != newest:
            self._pinned_since = newest, self._clock()
        return self._clock() >= self._pinned_since[1] + MAX_WAIT_SECONDS


def _read_count(state: Path) -> int:
    """Return the count at the last pass. The file is a hint: losing it costs one more pass."""
    try:
        return int((state / RECLAIMED_FILE).read_bytes())
    except (OSError, ValueError):
        return 0


def _write_count(state: Path, count: int) -> None:
    with suppress(OSError):
        (state / RECLAIMED_FILE).write_bytes(b"%d\n" % count)


# Runs RocksDB compactions of the state to free disk space.
#
# RocksDB frees the space of a deleted value only when it merges the tables that hold the value and
# its tombstone. While only deletions are accepted, that may never happen automatically. The state
# is therefore compacted periodically, one key range (*slice*) at a time, and each slice needs
# temporary space. If not even a slice fits, the whole state is compacted as soon as its live data
# fits into the remaining space.

PAUSE_SECONDS = 2.0  # minimum interval between compactions
HISTORY_THRESHOLD_BYTES = 32 << 20
"""The history's key range is compacted after this many bytes were removed from it."""
MAX_RELOCATION_ATTEMPTS = 3
"""A concurrent compaction can move an old reference out of a relocation's reach."""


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

    def _run_unless_replaced(self, state: RocksState, call: Callable[[], _T]) -> _T | None:
        """Return the call's result, or None if a snapshot replaced the state before it ended."""

        def run() -> _T | None:
            # The state may be closed during the wait for the lock.
            return call() if self._directory.state is state else None

        result = self._snapshots.run_exclusive(run)
        return result if self._directory.state is state else None
