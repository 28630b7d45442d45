"""The parent's record of its front-end processes, and the resources that they inherit."""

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
"""The exit status of a frontend whose main process has exited. The parent will notice that soon."""
SHORT_LIFE_SECONDS = 5.0
"""A frontend that exits sooner is restarted only after this time, to avoid a crash loop."""


class FrontProcesses:
    """A fixed number of slots, each for one frontend."""

    def __init__(self, count: int) -> None:
        self.board = Board(count)
        # A new frontend sends its sockets to the main process over this pair.
        self.inside, self.outside = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._places: dict[int, int] = {}  # by process id
        self._began: dict[int, float] = {}
        self._next_at = 0.0

    @property
    def count(self) -> int:
        return len(self.board.fronts)

    def vacancy(self, running: Collection[int]) -> int | None:
        """Return a free slot, unless restarts are being delayed."""
        if time.monotonic() < self._next_at:
            return None
        taken = {place for pid, place in self._places.items() if pid in running}
        return next((place for place in range(self.count) if place not in taken), None)

    def began(self, pid: int, place: int) -> None:
        """Record that a frontend has started in a slot."""
        self._places[pid] = place
        self._began[pid] = time.monotonic()

    def ended(self, pid: int, status: int, *, expected: bool) -> None:
        """Record that a frontend has exited, and free its slot."""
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
        _log.warning("front-end process %d was terminated %s; restarting it", pid, how)
