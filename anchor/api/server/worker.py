"""Gunicorn's gevent worker, which hosts the node.

The worker loads the application, which starts the node, and serves until it is signalled. It then
shuts down in this order: stop accepting connections; close each connection after its next response;
stop the node, which transfers leadership; finish the remaining requests; exit.
"""

from __future__ import annotations

import logging
import sys
import time
import warnings
from functools import partial
from typing import TYPE_CHECKING

import gevent
from gevent import events
from gevent.monkey import MonkeyPatchWarning
from gunicorn.workers.ggevent import GeventWorker

from anchor.api.net.connections import Connections
from anchor.api.net.streaming import TakenOver
from anchor.api.server.dispatch import Conversations
from anchor.replica.errors import Stopping
from anchor.system import aligned_timers, gc_tuning
from anchor.system.acceptor import Acceptor
from anchor.system.process_exit import die_with_parent

if TYPE_CHECKING:
    from anchor.api.server.application import NodeApplication
    from anchor.etcd.services.callback_path import SingleKeys
    from anchor.node.requests.callbacks import AmongOthers

_log = logging.getLogger("anchor.api")

POLL_SECONDS = 0.2
# The longest wait of a TLS handshake thread for the GIL while the event loop is busy.
SWITCH_SECONDS = 0.001
# Limits new TLS connections per loop iteration, so that existing clients are still served.
ACCEPTED_A_TURN = 16
# The 5 s allowed for a shutdown: the time for pending requests before the node stops, the time for
# the node itself, and the total.
DRAIN_SECONDS = 0.5
NODE_STOP_SECONDS = 2.5
STOP_SECONDS = 3.6


class NodeWorker(GeventWorker):  # type: ignore[misc]
    """The process that hosts the node."""

    app: NodeApplication
    alive: bool

    def init_process(self) -> None:
        """Arrange to exit with the parent process, then boot."""
        die_with_parent(self.ppid)
        super().init_process()

    def patch(self) -> None:
        """Monkey-patch the standard library. The suppressed warning concerns only ssl's sockets."""
        # Otherwise each of 25 patch steps scans the metadata of all installed packages for plugins,
        # which takes 10% of a node's start-up time.
        events.notify_and_call_entry_points = events.notify  # type: ignore[attr-defined]
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", MonkeyPatchWarning)
            super().patch()

    def is_already_handled(self, respiter: object) -> bool:
        """Whether a streaming response has taken the connection over from Gunicorn."""
        return isinstance(respiter, TakenOver)

    def load_wsgi(self) -> None:
        """Start the node and create the servers for HTTP and gRPC."""
        from anchor.api.auth.authorizer import admit_to_call  # noqa: PLC0415 - as the next one
        from anchor.etcd.grpc import Door  # noqa: PLC0415 - the parent imports this module too

        application = self.app.wsgi()
        connections = self.app.traffic.connections = self._connections()
        judge = self.app.judge
        admit = None if judge is None else partial(admit_to_call, judge)
        others = self._among_others()
        self.door = self.app.traffic.door = Door(
            self.app.etcd, self.app.store, admit, self._single_keys(others), self.app.traffic.places
        )
        served = self._conversations()
        self.conversations = served(self, connections, self.door, self.app.guards.entrance)
        if others is not None:
            self.conversations.serve_together(others)
        self.wsgi = partial(self.conversations.call, application)

    def _among_others(self) -> AmongOthers | None:
        """Give what serves many clients at a time."""
        from anchor.api.auth.authorized_store import JudgedStore  # noqa: PLC0415 - as the door

        store = self.app.store
        node = store.node if isinstance(store, JudgedStore) else store
        together = getattr(node, "together", None)  # stores of tests have none
        return None if together is None else together.among_others

    def _single_keys(self, others: AmongOthers | None) -> SingleKeys | None:
        """Make what takes such requests from etcd's clients."""
        from anchor.etcd.services.callback_path import SingleKeys  # noqa: PLC0415 - as the door

        if others is None or self.app.judge is not None:  # who judges them may have to wait
            return None
        limits = self.app.limits
        return SingleKeys(self.app.store, others, limits.request_timeout, limits.max_value_bytes)

    def _connections(self) -> Connections:
        """Create the registry of open connections."""
        return Connections(self.app.limits)

    def _conversations(self) -> type[Conversations]:
        """Return the class that serves connections."""
        return Conversations

    def run(self) -> None:
        """Serve until signalled to stop."""
        gc_tuning.look_at_what_comes()
        gevent.spawn(self.conversations.connections.sweep_for_ever)
        gevent.spawn(self.conversations.keep_date)
        gevent.spawn(self.door.sweep_for_ever)
        if self.app.guards.entrance is not None:
            gevent.spawn(self.app.guards.entrance.keep_looking)
            sys.setswitchinterval(SWITCH_SECONDS)
        servers = self.accept()
        while self.alive:
            self.notify()
            gevent.sleep(aligned_timers.until(POLL_SECONDS))
        for server in servers:
            server.close()
        self._stop()

    def accept(self) -> list[Acceptor]:
        """Start accepting connections."""
        hold = self.conversations.hold
        servers = [
            Acceptor(listener, handle=partial(hold, listener), spawn="default")
            for listener in self.sockets
        ]
        for server in servers:
            if self.app.guards.entrance is not None:
                server.max_accept = ACCEPTED_A_TURN
            server.start()
        return servers

    def _stop(self) -> None:
        _log.info("shutdown requested")
        began = time.monotonic()
        self.door.stop()
        self.app.store.events.end()  # releases long polls, which would delay the shutdown
        self.app.store.watches.end(Stopping("the node is stopping; continue with another node"))
        self._drain(began + DRAIN_SECONDS)
        try:
            self.app.store.stop(NODE_STOP_SECONDS)
        except Exception as error:  # noqa: BLE001 - the process exits in any case
            _log.error("the node did not stop cleanly: %r", error, exc_info=error)
        self._drain(began + STOP_SECONDS)

    def _drain(self, until: float) -> None:
        while self.conversations.connections.any_serving() and time.monotonic() < until:
            gevent.sleep(0.01)

    # ----------------------------------------------------------------- signals

    def handle_quit(self, _sig: int, _frame: object) -> None:
        """Shut down gracefully: Ctrl-C reaches this process as well as its parent."""
        self.alive = False

    handle_exit = handle_quit
