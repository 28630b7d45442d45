"""Tracks whether this node's applied index keeps up with the leader's commit index."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_ROUND_SECONDS = 5.0


class ApplyLag:
    """Measures catch-up in rounds (thesis §4.2.1).

    A round ends when the node has applied everything that was committed at its start. The node
    keeps up if it has finished a round and the current one is younger than ``MAX_ROUND_SECONDS``,
    whatever the write rate.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._target_index = 0
        self._round_started_at = clock()
        self._finished_a_round = False

    def update(self, commit_index: int, applied_index: int) -> None:
        """Record progress. ``commit_index`` is the leader's, or 0 if unknown."""
        if not self._target_index:
            self._start_round(commit_index)
        if self._target_index and applied_index >= self._target_index:
            self._finished_a_round = True
            self._start_round(commit_index)

    def _start_round(self, commit_index: int) -> None:
        self._target_index, self._round_started_at = commit_index, self._clock()

    @property
    def keeps_up(self) -> bool:
        return self._finished_a_round and self._clock() - self._round_started_at < MAX_ROUND_SECONDS
