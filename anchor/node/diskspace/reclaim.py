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
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import gevent

from anchor.fsm import Compact
from anchor.node.snapshots.snapshots import pause_seconds
from anchor.node.sync import in_thread
from anchor.storage import DiskFullError
from anchor.storage.state.blobs import GarbagePolicy

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.compactor import StateCompactor
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.storage import DataDirectory


CHECK_SECONDS = 2.0
MAX_WAIT_SECONDS = 20.0
"""How long a pass waits for a history compaction to end, and a snapshot for its replacement."""
MIN_GAIN_BYTES = 16 << 20
MIN_DEAD_SHARE = 0.1
"""The share of the state that must be dead, because a pass may rewrite all live data."""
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
        self._dead_since: float | None = None  # since when the dead data is worth a pass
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
                self._run_pass_if_needed()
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

    def _run_pass_if_needed(self) -> None:
        removed_bytes, _ = self._machine.trimmed_history()
        new_bytes, self._removed_bytes = removed_bytes - self._removed_bytes, removed_bytes
        # The records of a large session count as removed before they are purged.
        is_purging = bool(self._machine.revocations)
        has_settled = new_bytes < MIN_GAIN_BYTES // 16 and not is_purging
        if has_settled and self._has_much_garbage():
            self._run_pass(WHEN_SETTLED)
            return
        if not new_bytes and self._dead_since is None:
            return  # An idle node need not read the count from its disk.
        if not self._has_much_dead_data():
            self._dead_since = None
            return
        if self._dead_since is None:
            self._dead_since = self._clock()
        if has_settled:
            self._run_pass(WHEN_SETTLED)
        elif self._clock() >= self._dead_since + MAX_WAIT_SECONDS:
            self._run_pass(WHILE_BUSY)

    def _has_much_dead_data(self) -> bool:
        """Return whether enough has been removed from the history since the last pass."""
        state = self._directory.state
        min_bytes = max(
            MIN_GAIN_BYTES, MIN_DEAD_SHARE * state.table_bytes() / state.compression_ratio()
        )
        return self._removed_bytes - in_thread(partial(_read_count, state.path)) >= min_bytes

    def _has_much_garbage(self) -> bool:
        """Return whether the dead parts of the blob files are worth a pass."""
        state = self._directory.state
        return state.garbage_bytes() > max(MIN_GAIN_BYTES, MIN_DEAD_SHARE * state.table_bytes())

    def _run_pass(self, policy: GarbagePolicy) -> None:
        """Run a pass, unless the pause after the previous one still lasts."""
        started_at, state = self._clock(), self._directory.state
        if started_at < self._paused_until:
            return
        try:
            if self._compactor.compact_state(policy):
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
    except OSError, ValueError:
        return 0


def _write_count(state: Path, count: int) -> None:
    with suppress(OSError):
        (state / RECLAIMED_FILE).write_bytes(b"%d\n" % count)
