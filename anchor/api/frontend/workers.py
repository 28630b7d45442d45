"""Gunicorn's workers of a node with front processes: the owner, and these.

The parent knows these classes. What they need they import themselves, so it stays small.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connections import SWEEP_SECONDS
from anchor.api.net.shared_counters import SharedConnections
from anchor.api.server.worker import NodeWorker
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from anchor.api.net.connections import Connections
    from anchor.api.server.dispatch import Conversations
    from anchor.system.acceptor import Acceptor


class OwnerWorker(NodeWorker):
    """The node's own process: accepts nobody itself, and serves whom front processes pass on."""

    def _connections(self) -> Connections:
        board = self.app.traffic.board = self.app.board
        return SharedConnections(self.app.limits, board, board.owner)

    def _conversations(self) -> type[Conversations]:
        from anchor.api.frontend.dispatch import OwnerConversations  # noqa: PLC0415 - see above

        return OwnerConversations

    def accept(self) -> list[Acceptor]:
        """Wait for front processes, not for clients."""
        from anchor.api.frontend.backend import Fronts  # noqa: PLC0415 - see above

        assert self.app.fronts is not None  # noqa: S101 - narrows the type
        self._fronts = Fronts(self.app.store, self.conversations, self.sockets[0])
        gevent.spawn(self._fronts.listen, self.app.fronts.inside.detach())
        gevent.spawn(self._fronts.keep_telling)
        if self.app.guards.entrance is not None:
            gevent.spawn(self._count_handshakes, self.app.guards.entrance.failed_handshakes)
        return []

    def _count_handshakes(self, failed: dict[str, int]) -> None:
        """Count those that failed with clients whose hands front processes have shaken too."""
        counted = 0
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            theirs = sum(row.failed_handshakes for row in self.app.board.fronts)
            failed["client"] += theirs - counted
            counted = theirs

    def _drain(self, until: float) -> None:
        """Wait for front processes too: each ends once it has answered its clients."""
        self._fronts.end_relays()
        super()._drain(until)
        while self._fronts.are_there and time.monotonic() < until:
            gevent.sleep(0.01)


class FrontWorker(NodeWorker):
    """A front process. ``place`` is its own among them."""

    place = 0

    def load_wsgi(self) -> None:
        """Introduce this process to the owner."""
        from anchor.api.frontend.process import FrontProcess  # noqa: PLC0415 - see above

        self._front = FrontProcess(self)

    def run(self) -> None:
        """Serve once the node does, until told to stop."""
        self._front.run()

    def accept(self) -> list[Acceptor]:
        """Take connections one by one, so that the others get some."""
        servers = super().accept()
        for server in servers:
            server.max_accept = 1
        return servers

    def stop_serving(self, servers: list[Acceptor], until: float) -> None:
        """Take no more connections in, and finish what is under way."""
        for server in servers:
            server.close()
        self._drain(until)
