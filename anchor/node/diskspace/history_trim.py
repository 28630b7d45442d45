"""Compacts the MVCC history when disk space is low, so that history never blocks writes.

Each node checks its own disk, but the compaction goes through the Raft log. All members therefore
keep the same history: as much as fits on the member with the least free space.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.fsm import Compact, encode_command
from anchor.replica.errors import NodeError, Overloaded

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.replica.writes import WriteQueue


POLL_SECONDS = 1.0
PROPOSAL_TIMEOUT_SECONDS = 5.0  # timeout of a proposed compaction, which is then retried
FREE_SPACE_DIVISOR = 2  # the history may use 1/N of the free space above the reserve
URGENT_EXCESS_BYTES = 4 << 20  # with more to remove, compactions follow each other without a pause


def history_room_bytes(space: DiskSpaceMonitor) -> int:
    """Return the size of the largest history that this node's disk allows."""
    return max(1, (space.free_bytes - space.reserve_bytes) // FREE_SPACE_DIVISOR)


class HistoryTrimmer:
    """Limits the size of the history according to this node's free disk space."""

    def __init__(
        self,
        machine: StateMachine,
        space: DiskSpaceMonitor,
        writes: WriteQueue,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._machine = machine
        self._space = space
        self._writes = writes
        self._clock = clock
        self._next_poll_at = float("-inf")
        self._is_proposing = False
        self.deadline = 0.0  # for the ``replica.writes.Pending`` protocol

    def poll(self) -> None:
        """Propose a compaction if the history is too large. Checks once a second, in a few µs."""
        if not self._machine.revision or self._clock() < self._next_poll_at or self._is_proposing:
            return
        self._next_poll_at = self._clock() + POLL_SECONDS
        limits = Compact(kept_bytes=self._max_bytes())
        if self._machine.would_compact(limits):
            self.deadline = self._clock() + PROPOSAL_TIMEOUT_SECONDS
            self._is_proposing = True
            try:
                self._writes.add(encode_command(self._machine.resolve_limits(limits)), None, self)
            except Overloaded:
                self._is_proposing = False

    def _max_bytes(self) -> int:
        return history_room_bytes(self._space)

    def resolve(self, outcome: object) -> None:
        """Handle the proposal's result: check again soon, in case more must be compacted.

        A compaction removes at most 1,000 records, and the history may have millions.
        """
        self._is_proposing = False
        self._next_poll_at = float("-inf")
        if isinstance(outcome, NodeError):
            return
        if self._machine.history_bytes() > self._max_bytes() + URGENT_EXCESS_BYTES:
            self.poll()
