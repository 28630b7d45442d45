"""The parent's record of its frontend processes, and the resources that they inherit."""

from __future__ import annotations

import logging
import os
import signal
import socket
import time
from typing import TYPE_CHECKING

from anchor.api.net.shared_counters import SharedCounters

if TYPE_CHECKING:
    from collections.abc import Collection

_log = logging.getLogger("anchor.api")

ORPHANED_STATUS = 70
"""The exit status of a frontend whose main process has exited. The parent will notice that soon."""
RESTART_DELAY_SECONDS = 5.0
"""A frontend that exits sooner is restarted only after this time, to avoid a crash loop."""


class FrontendTable:
    """A fixed number of slots, each for one frontend."""

    def __init__(self, count: int) -> None:
        self.shared_counters = SharedCounters(count)
        # A new frontend sends its sockets to the main process over this pair.
        self.main_socket, self.frontend_socket = socket.socketpair(
            socket.AF_UNIX, socket.SOCK_SEQPACKET
        )
        self._slots: dict[int, int] = {}  # by process id
        self._started_at: dict[int, float] = {}
        self._next_start_at = 0.0

    @property
    def count(self) -> int:
        return len(self.shared_counters.frontends)

    def free_slot(self, running: Collection[int]) -> int | None:
        """Return a free slot, unless restarts are being delayed."""
        if time.monotonic() < self._next_start_at:
            return None
        taken = {slot for pid, slot in self._slots.items() if pid in running}
        return next((slot for slot in range(self.count) if slot not in taken), None)

    def record_start(self, pid: int, slot: int) -> None:
        """Record that a frontend has started in a slot."""
        self._slots[pid] = slot
        self._started_at[pid] = time.monotonic()

    def record_exit(self, pid: int, status: int, *, expected: bool) -> None:
        """Record that a frontend has exited, and free its slot."""
        slot, started_at = self._slots.pop(pid), self._started_at.pop(pid)
        self.shared_counters.frontends[slot].reset()
        if expected:
            return
        if os.WIFEXITED(status) and os.WEXITSTATUS(status) == ORPHANED_STATUS:
            self._next_start_at = time.monotonic() + RESTART_DELAY_SECONDS
            return
        if time.monotonic() - started_at < RESTART_DELAY_SECONDS:
            self._next_start_at = started_at + RESTART_DELAY_SECONDS
        how = f"with status {os.WEXITSTATUS(status)}"
        if os.WIFSIGNALED(status):
            how = f"by {signal.Signals(os.WTERMSIG(status)).name}"
        _log.warning("frontend process %d was terminated %s; restarting it", pid, how)
