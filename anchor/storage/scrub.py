"""The scrub periodically reads all data, to find bit rot before the data is needed.

RocksDB verifies a table block's checksum only when the block is read. A member that serves only a
few keys would otherwise discover corruption just when the cluster has lost another member.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.storage import rocks

if TYPE_CHECKING:
    from anchor.storage.log.raft_database import RaftDatabase
    from anchor.storage.state.database import RocksState

SLICE_SECONDS = 0.001


class Scrub:
    """Reads all tables of a node, one time slice per ``step``.

    The caller sets the rate and calls from a native thread. A step holds the GIL for about its
    duration, plus at most one disk read, and does not fill the caches. Cached blocks are read from
    disk only in a later pass. Write-ahead logs are not read.
    """

    def __init__(self, database: RaftDatabase, state: RocksState) -> None:
        self._families = [*database.families(), state.family()]
        self._paths = [database.path] * (len(self._families) - 1) + [state.path]
        self._visitors = [None] * (len(self._families) - 1) + [state.large_records.add]
        self._current = 0
        self._next_key = b""

    def step(self, seconds: float = SLICE_SECONDS) -> bool:
        """Continue reading for this long; return True at the end of a pass.

        Raises CorruptionError, after which the node must stop.
        """
        family, path = self._families[self._current], self._paths[self._current]
        next_key = rocks.scan_for(
            family, path, self._next_key, seconds, self._visitors[self._current]
        )
        self._next_key = next_key or b""
        if next_key is not None:
            return False
        self._current = (self._current + 1) % len(self._families)
        return self._current == 0

    def close(self) -> None:
        """Release the databases. Call this before closing them."""
        self._families.clear()
