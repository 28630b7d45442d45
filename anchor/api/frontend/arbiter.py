"""The parent of a node's main process and its frontend processes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.api.frontend.workers import FrontendWorker
from anchor.api.ipc.process_table import FrontendTable
from anchor.api.server.arbiter import NodeArbiter

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.server.application import NodeApplication


def arbiter_for(frontend_count: int) -> Callable[[NodeApplication], NodeArbiter]:
    """Return the ``arbiter`` argument of ``serve`` for a node with this many frontends."""
    return partial(FrontendArbiter, count=frontend_count) if frontend_count else NodeArbiter


class FrontendArbiter(NodeArbiter):
    """Starts the main process once, and restarts frontends whenever they exit.

    If the main process exits, all processes do.
    """

    def __init__(self, app: NodeApplication, count: int) -> None:
        self._frontends = FrontendTable(count)
        app.add_frontends(self._frontends)
        self._main_pid = 0
        super().__init__(app)

    def manage_workers(self) -> None:
        """Start the processes that are missing."""
        if not self._main_pid:
            self._main_pid = self.spawn_worker()
        while (slot := self._frontends.free_slot(self.WORKERS)) is not None:
            self.worker_class = type("FrontendWorker", (FrontendWorker,), {"slot": slot})
            self._frontends.record_start(self.spawn_worker(), slot)

    def on_worker_exit(self, pid: int, status: int) -> None:
        """Halt if the main process exited; otherwise free the frontend's slot."""
        if pid == self._main_pid:
            super().on_worker_exit(pid, status)
        else:
            self._frontends.record_exit(pid, status, expected=self.is_stopping)
