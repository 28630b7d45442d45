"""Whether this node keeps up with what its leader commits."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

KEEPS_UP_SECONDS = 5.0


class Pursuit:
    """Whether a node keeps up with what its leader commits, in rounds (thesis §4.2.1).

    Each round is to apply what was committed when it began. Who has done the first one, and needs
    less than some seconds for the next, is caught up, however much is written.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._goal = 0
        self._began = clock()
        self._has_arrived = False

    def look(self, commit_index: int, applied_index: int) -> None:
        """See how far it is; ``commit_index`` is the leader's, 0 if that is not known."""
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
