"""Gives the past up before the disk runs short: whoever writes meets no limit earlier for it.

Each node looks at its own disk. What is forgotten is decided in the log all the same, so that all
members have the same past: that of the one with the least room.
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
PATIENCE_SECONDS = 5.0  # for a command of ours: then there is another
SHARE = 2  # the past may take one in so many of the bytes that are free beside the reserve


class Thrift:
    """The bounds that one disk sets to the past."""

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
        self.deadline = 0.0  # as a replica.writes.Pending

    def look(self) -> None:
        """Have the past forgotten that there is no room for. Some µs, once a second."""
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
        """The command is done, or was not; if there is more to forget, say so again at once."""
        self._is_asked = False
        self._looks_at = float("-inf")
