"""Keeps the data from growing far beyond the quota.

A write counts against the quota only once it is applied, because until then nobody knows whether it
adds data, replaces some or fails. The overshoot is therefore what the members have in flight when
the quota is reached. Each member limits that to its share of the remaining room, down to a single
batch, and rejects the writes that are still queued when no room is left.
"""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING

from anchor.fsm.write_buffer import MAX_BYTES as MAX_BUFFERED_BYTES
from anchor.replica.writes import MAX_ROUND_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.raft import Raft
    from anchor.replica.writes import WriteQueue
    from anchor.storage import DataDirectory

MIN_ROUND_BYTES = 32 << 10  # small writes keep their pipelining right up to the quota
_ROOM_DIVISOR = 4  # a member has two lanes, and learns late what the others have written


class QuotaThrottle:
    """The ``round_bytes`` function of the write queue of a node that has a quota."""

    def __init__(
        self, space: DiskSpaceMonitor, directory: DataDirectory, raft: Raft, writes: WriteQueue
    ) -> None:
        self._space = space
        self._directory = directory
        self._raft = raft
        self._writes = writes
        self._measured_at_bytes = 0  # the state's ``written_bytes`` at the last measurement

    def __call__(self) -> int:
        """Reject the queued writes that exceed the quota, and return how much may be in flight."""
        space, written_bytes = self._space, self._directory.state.written_bytes
        # The count restarts when a snapshot replaces the state, and omits buffered changes.
        max_growth_bytes = abs(written_bytes - self._measured_at_bytes) + MAX_BUFFERED_BYTES
        if not space.is_over_quota and max_growth_bytes > self._share():
            self._measured_at_bytes = written_bytes
            space.measure_data()
        if space.is_over_quota:  # also catches batches that a leader has sent back
            self._writes.reject_queued(space.rejection_for)
        return min(MAX_ROUND_BYTES, self._share())

    def _share(self) -> int:
        room_bytes = self._space.quota_bytes - self._space.used_bytes
        members = len(self._raft.configuration.members) or 1
        return max(MIN_ROUND_BYTES, room_bytes // (_ROOM_DIVISOR * members))


class GrowthTracker:
    """Corrects RocksDB's estimate of the live data, which can miss most of the recent writes.

    That estimate omits each table that overlaps an older one, as if it only replaced values. This
    class adds up the net growth instead. The sum is rough and ignores compression, so it never
    counts for more than the database holds.

    The estimate also includes the values that have left the history until they are compacted, so
    ``uncompacted_bytes`` are subtracted from it.
    """

    def __init__(
        self, directory: DataDirectory, machine: StateMachine, uncompacted_bytes: Callable[[], int]
    ) -> None:
        self._uncompacted_bytes = uncompacted_bytes
        self._directory = directory
        self._machine = machine
        self._state: weakref.ref[object] | None = None
        self._net_bytes = self._data_bytes = 0

    def __call__(self, estimated_bytes: int, history_bytes: int) -> int:
        """Return the size of the data. Both arguments are sizes on disk."""
        state, machine = self._directory.state, self._machine
        buffered_bytes = machine.buffered_bytes()
        # What is added to the history is no data, and about as much data has been replaced.
        replaced_bytes = machine.trimmed_history()[0] + machine.history_bytes()
        added_bytes = state.written_bytes + buffered_bytes + machine.referenced_bytes
        net_bytes = added_bytes - 2 * replaced_bytes
        if self._state is None or self._state() is not state:  # a snapshot can replace it
            self._state, self._data_bytes = weakref.ref(state), estimated_bytes
        else:
            # In this order, a concurrent flush cannot hide its data from both terms.
            stored_bytes = state.memtable_bytes() + state.table_bytes() + buffered_bytes
            stored_bytes -= state.garbage_bytes()
            grown_bytes = self._data_bytes + net_bytes - self._net_bytes
            self._data_bytes = max(0, min(grown_bytes, stored_bytes - history_bytes))
        self._net_bytes = net_bytes
        dead_bytes = int(self._uncompacted_bytes() * state.compression_ratio())
        return max(estimated_bytes - dead_bytes, self._data_bytes)
