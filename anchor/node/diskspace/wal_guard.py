"""Restores the durability of the Raft log after its write-ahead log was deleted.

A job that frees disk space by deleting ``*.log`` also deletes RocksDB's write-ahead log. Writes
to the open file still succeed, but a restart would not find them. They are all still in memory,
so a flush saves them.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.storage import DiskFullError

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.snapshots.snapshots import SnapshotManager


LOG_CHECK_SECONDS = 1.0


class WriteAheadLogGuard:
    """Makes the Raft log durable again after its write-ahead log was deleted."""

    def __init__(self, deps: NodeDependencies, snapshots: SnapshotManager) -> None:
        self._directory = deps.directory
        self._events = deps.events
        self._snapshots = snapshots
        self._check_at = 0.0
        self._is_repairing = self._is_reported = False

    def is_due(self) -> bool:
        """Return whether ``repair`` must be called now."""
        if self._is_repairing or time.monotonic() < self._check_at:
            return False
        self._check_at = time.monotonic() + LOG_CHECK_SECONDS
        self._is_repairing = self._directory.log.lacks_write_ahead_log()
        self._is_reported &= self._is_repairing
        return self._is_repairing

    def repair(self) -> None:
        """Save the writes, and warn once."""
        try:
            with suppress(DiskFullError):  # a later poll tries again
                self._snapshots.run_exclusive(self._directory.log.flush)
                if not self._is_reported:
                    self._is_reported = True
                    self._events.emit(
                        "disk",
                        f"a write-ahead log in {self._directory.path} was deleted, and the Raft "
                        "log was saved from memory; let no job delete *.log files there",
                        logging.WARNING,
                    )
        finally:
            self._is_repairing = False
