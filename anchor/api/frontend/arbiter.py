"""The parent of a node's main process and its front-end processes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.frontend.workers import FrontWorker
from anchor.api.server.application import NodeArbiter

if TYPE_CHECKING:
    from anchor.api.ipc.process_table import FrontProcesses
    from anchor.api.server.application import NodeApplication


class FrontsArbiter(NodeArbiter):
    """Starts the main process once, and restarts frontends whenever they exit.

    If the main process exits, all processes do.
    """

    def __init__(self, app: NodeApplication, fronts: FrontProcesses) -> None:
        self._fronts = fronts
        self._owner_pid = 0
        super().__init__(app)

    def manage_workers(self) -> None:
        """Start the processes that are missing."""
        if not self._owner_pid:
            self._owner_pid = self.spawn_worker()
        while (place := self._fronts.vacancy(self.WORKERS)) is not None:
            self.worker_class = type("FrontWorker", (FrontWorker,), {"place": place})
            self._fronts.began(self.spawn_worker(), place)

    def worker_ended(self, pid: int, status: int) -> None:
        """Halt if the main process exited; otherwise free the frontend's slot."""
        if pid == self._owner_pid:
            super().worker_ended(pid, status)
        else:
            self._fronts.ended(pid, status, expected=self.is_stopping)
