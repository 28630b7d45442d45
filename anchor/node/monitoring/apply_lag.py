"""Tracks whether this node's applied index keeps up with the leader's commit index."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

KEEPS_UP_SECONDS = 5.0


class Pursuit:
    """Measures catch-up in rounds (thesis §4.2.1).

    A round ends when the node has applied everything that was committed at its start. The node
    keeps up if it has finished a round and the current one is younger than ``MAX_ROUND_SECONDS``,
    whatever the write rate.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._goal = 0
        self._began = clock()
        self._has_arrived = False

    def look(self, commit_index: int, applied_index: int) -> None:
        """Record progress. ``commit_index`` is the leader's, or 0 if unknown."""
        if not self._goal:
            self._begin(commit_index)
        if self._goal and applied_index >= self._goal:
            self._has_arrived = True
            self._begin(commit_index)

    def _begin(self, commit_index: int) -> None:
        self._goal, self._began = commit_index, self._clock()

    @property
    def keeps_up(self) -> bool:
        return self._has_arrived and self._clock() - self._began < KEEPS_UP_SECONDS
