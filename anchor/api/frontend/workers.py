"""Gunicorn's worker classes for a node with frontends.

The parent process imports this module. The heavy imports are deferred, so that it stays small.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connection_context import SWEEP_SECONDS
from anchor.api.net.shared_counters import SharedConnections
from anchor.api.server.worker import NodeWorker
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from anchor.api.net.connections import Connections
    from anchor.api.server.dispatch import Dispatcher
    from anchor.system.acceptor import Acceptor


class MainWorker(NodeWorker):
    """The main process.

    It accepts no connections itself and serves those that frontends hand off.
    """

    def _create_connections(self) -> Connections:
        counters = self.app.context.counters.shared = self.app.shared_counters
        return SharedConnections(self.app.limits, counters, counters.main)

    def _dispatcher_class(self) -> type[Dispatcher]:
        from anchor.api.frontend.dispatch import MainDispatcher  # noqa: PLC0415 - see above

        return MainDispatcher

    def accept(self) -> list[Acceptor]:
        """Start listening for frontends instead of clients."""
        from anchor.api.frontend.backend import Backend  # noqa: PLC0415 - see above

        assert self.app.frontends is not None  # noqa: S101 - narrows the type
        self._backend = Backend(
            self.app.context.store, self.dispatcher, self.sockets[0], self.app.slow_log
        )
        gevent.spawn(self._backend.listen, self.app.frontends.main_socket.detach())
        gevent.spawn(self._backend.send_state_periodically)
        if self.app.security.tls_acceptor is not None:
            gevent.spawn(self._count_handshakes, self.app.security.tls_acceptor.failed_handshakes)
        return []

    def _count_handshakes(self, failed: dict[str, int]) -> None:
        """Add the frontends' failed TLS handshakes to this process's count."""
        counted = 0
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            total = sum(row.failed_handshakes for row in self.app.shared_counters.frontends)
            failed["client"] += total - counted
            counted = total

    def drain(self, deadline: float) -> None:
        """Also wait for the frontends, which exit once they have responded to their clients."""
        self._backend.close_idle_relays()
        super().drain(deadline)
        while self._backend.has_frontends and time.monotonic() < deadline:
            gevent.sleep(0.01)


class FrontendWorker(NodeWorker):
    """A frontend process. ``slot`` is its index among the frontends."""

    slot = 0

    def load_wsgi(self) -> None:
        """Connect to the main process."""
        from anchor.api.frontend.process import FrontendProcess  # noqa: PLC0415 - see above

        self._process = FrontendProcess(self, self.slot)

    def run(self) -> None:
        """Wait until the node has started, then serve until signalled to stop."""
        self._process.run()

    def accept(self) -> list[Acceptor]:
        """Accept one connection per loop iteration, so that the frontends share them evenly."""
        servers = super().accept()
        for server in servers:
            server.max_accept = 1
        return servers
