"""Gunicorn's worker classes for a node with frontends.

The parent process imports this module. The heavy imports are deferred, so that it stays small.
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
    """The main process.

    It accepts no connections itself and serves those that frontends hand off.
    """

    def _connections(self) -> Connections:
        board = self.app.traffic.board = self.app.board
        return SharedConnections(self.app.limits, board, board.owner)

    def _conversations(self) -> type[Conversations]:
        from anchor.api.frontend.dispatch import OwnerConversations  # noqa: PLC0415 - see above

        return OwnerConversations

    def accept(self) -> list[Acceptor]:
        """Start listening for frontends instead of clients."""
        from anchor.api.frontend.backend import Fronts  # noqa: PLC0415 - see above

        assert self.app.fronts is not None  # noqa: S101 - narrows the type
        self._fronts = Fronts(self.app.store, self.conversations, self.sockets[0])
        gevent.spawn(self._fronts.listen, self.app.fronts.inside.detach())
        gevent.spawn(self._fronts.keep_telling)
        if self.app.guards.entrance is not None:
            gevent.spawn(self._count_handshakes, self.app.guards.entrance.failed_handshakes)
        return []

    def _count_handshakes(self, failed: dict[str, int]) -> None:
        """Add the frontends' failed TLS handshakes to this process's count."""
        counted = 0
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            theirs = sum(row.failed_handshakes for row in self.app.board.fronts)
            failed["client"] += theirs - counted
            counted = theirs

    def _drain(self, until: float) -> None:
        """Also wait for the frontends, which exit once they have responded to their clients."""
        self._fronts.end_relays()
        super()._drain(until)
        while self._fronts.are_there and time.monotonic() < until:
            gevent.sleep(0.01)


class FrontWorker(NodeWorker):
    """A front-end process. ``slot`` is its index among the frontends."""

    place = 0

    def load_wsgi(self) -> None:
        """Connect to the main process."""
        from anchor.api.frontend.process import FrontProcess  # noqa: PLC0415 - see above

        self._front = FrontProcess(self)

    def run(self) -> None:
        """Wait until the node has started, then serve until signalled to stop."""
        self._front.run()

    def accept(self) -> list[Acceptor]:
        """Accept one connection per loop iteration, so that the frontends share them evenly."""
        servers = super().accept()
        for server in servers:
            server.max_accept = 1
        return servers

    def stop_serving(self, servers: list[Acceptor], until: float) -> None:
        """Stop accepting connections and finish the pending requests."""
        for server in servers:
            server.close()
        self._drain(until)
