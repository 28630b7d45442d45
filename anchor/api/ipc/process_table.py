"""What the parent keeps of its front processes: their places, and what all of them inherit."""

from __future__ import annotations

import logging
import os
import signal
import socket
import time
from typing import TYPE_CHECKING

from anchor.api.net.shared_counters import Board

if TYPE_CHECKING:
    from collections.abc import Collection

_log = logging.getLogger("anchor.api")

LEFT_ALONE = 70
"""The status of a front process whose owner is gone: that is about to be noticed."""
SHORT_LIFE_SECONDS = 5.0
"""Who ends sooner is not replaced before that: it may never get further."""


class FrontProcesses:
    """So many front processes, each in a place of its own."""

    def __init__(self, count: int) -> None:
        self.board = Board(count)
        # By this each front process introduces itself to the owner.
        self.inside, self.outside = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._places: dict[int, int] = {}  # by process id
        self._began: dict[int, float] = {}
        self._next_at = 0.0

    @property
    def count(self) -> int:
        return len(self.board.fronts)

    def vacancy(self, running: Collection[int]) -> int | None:
        """Give a place that nobody has, if somebody may take one now."""
        if time.monotonic() < self._next_at:
            return None
        taken = {place for pid, place in self._places.items() if pid in running}
        return next((place for place in range(self.count) if place not in taken), None)

    def began(self, pid: int, place: int) -> None:
        """Note who took a place."""
        self._places[pid] = place
        self._began[pid] = time.monotonic()

    def ended(self, pid: int, status: int, *, expected: bool) -> None:
        """Note that one of them is gone."""
        place, began = self._places.pop(pid), self._began.pop(pid)
        self.board.fronts[place].vacate()
        if expected:
            return
        if os.WIFEXITED(status) and os.WEXITSTATUS(status) == LEFT_ALONE:
            self._next_at = time.monotonic() + SHORT_LIFE_SECONDS
            return
        if time.monotonic() - began < SHORT_LIFE_SECONDS:
            self._next_at = began + SHORT_LIFE_SECONDS
        how = f"with status {os.WEXITSTATUS(status)}"
        if os.WIFSIGNALED(status):
            how = f"by {signal.Signals(os.WTERMSIG(status)).name}"
        _log.warning("a front process (%d) was ended %s: another takes its place", pid, how)
