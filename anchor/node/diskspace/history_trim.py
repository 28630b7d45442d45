"""Compacts the MVCC history when disk space is low, so that history never blocks writes.

Each node checks its own disk, but the compaction goes through the Raft log. All members therefore
keep the same history: as much as fits on the member with the least free space.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.fsm import Compact, encode_command
from anchor.replica.errors import Overloaded

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import Space
    from anchor.replica.writes import WriteQueue

LOOK_SECONDS = 1.0
PATIENCE_SECONDS = 5.0  # timeout of a proposed compaction, which is then retried
SHARE = 2  # the history may use 1/N of the free space above the reserve


class Thrift:
    """Limits the size of the history according to this node's free disk space."""

    def __init__(
        self,
        machine: StateMachine,
        space: Space,
        writes: WriteQueue,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._machine = machine
        self._space = space
        self._writes = writes
        self._clock = clock
        self._looks_at = float("-inf")
        self._is_asked = False
        self.deadline = 0.0  # for the ``replica.writes.Pending`` protocol

    def look(self) -> None:
        """Propose a compaction if the history is too large. Checks once a second, in a few µs."""
        if not self._machine.revision or self._clock() < self._looks_at or self._is_asked:
            return
        self._looks_at = self._clock() + LOOK_SECONDS
        space = self._space
        most_bytes = max(1, (space.free_bytes - space.reserve_bytes) // SHARE)
        limits = Compact(kept_bytes=most_bytes)
        if self._machine.forgets_with(limits):
            self.deadline = self._clock() + PATIENCE_SECONDS
            self._is_asked = True
            try:
                self._writes.add(encode_command(limits), None, self)
            except Overloaded:
                self._is_asked = False

    def resolve(self, _outcome: object) -> None:
        """Handle the proposal's result: check again at once, in case more must be compacted."""
        self._is_asked = False
        self._looks_at = float("-inf")
