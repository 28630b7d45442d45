"""The parent of a node's own process and of its front processes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.frontend.workers import FrontWorker
from anchor.api.server.application import NodeArbiter

if TYPE_CHECKING:
    from anchor.api.ipc.process_table import FrontProcesses
    from anchor.api.server.application import NodeApplication


class FrontsArbiter(NodeArbiter):
    """Starts the owner once, and front processes as often as they end.

    Whatever ends the owner ends all of them, as without front processes.
    """

    def __init__(self, app: NodeApplication, fronts: FrontProcesses) -> None:
        self._fronts = fronts
        self._owner_pid = 0
        super().__init__(app)

    def manage_workers(self) -> None:
        """Start who is missing."""
        if not self._owner_pid:
            self._owner_pid = self.spawn_worker()
        while (place := self._fronts.vacancy(self.WORKERS)) is not None:
            self.worker_class = type("FrontWorker", (FrontWorker,), {"place": place})
            self._fronts.began(self.spawn_worker(), place)

    def worker_ended(self, pid: int, status: int) -> None:
        """End with the owner; of a front process take note."""
        if pid == self._owner_pid:
            super().worker_ended(pid, status)
        else:
            self._fronts.ended(pid, status, expected=self.is_stopping)
