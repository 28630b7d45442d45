"""Gunicorn's gevent worker, with a node inside and a short path for the plain request.

The life of the worker: it boots, loads the application (which starts the node), serves until it is
told to stop, then in this order: no new connections; every answer closes its connection; the node
stops, handing its leadership over; what is still under way finishes; the process ends.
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
# How long a thread that has done its part of a handshake waits for Python, if much else is asked.
SWITCH_SECONDS = 0.001
# Whoever is there already is heard in between, if thousands want to shake hands at once.
ACCEPTED_A_TURN = 16
# Of the five seconds that a stop may take: what is under way has this long before the node stops,
# the node this long, and all of it this long.
DRAIN_SECONDS = 0.5
NODE_STOP_SECONDS = 2.5
STOP_SECONDS = 3.6


class NodeWorker(GeventWorker):  # type: ignore[misc]
    """The process that is the node."""

    app: NodeApplication
    alive: bool

    def init_process(self) -> None:
        """Tie this process's life to its parent's, then boot as Gunicorn does."""
        die_with_parent(self.ppid)
        super().init_process()

    def patch(self) -> None:
        """Make the standard library cooperative; what it warns of is for sockets of ssl alone."""
        # Else each of 25 steps reads what all packages here say of themselves, for those that would
        # have a part in it: a tenth of a node's start.
        events.notify_and_call_entry_points = events.notify  # type: ignore[attr-defined]
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", MonkeyPatchWarning)
            super().patch()

    def is_already_handled(self, respiter: object) -> bool:
        """Whether the connection is taken over from Gunicorn."""
        return isinstance(respiter, TakenOver)

    def load_wsgi(self) -> None:
        """Start the node, and put what Gunicorn's path needs around the application."""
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
        """Make what holds them."""
        return Connections(self.app.limits)

    def _conversations(self) -> type[Conversations]:
        """Give what serves them."""
        return Conversations

    def run(self) -> None:
        """Serve until told to stop."""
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
        """Begin to take connections in."""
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
        _log.info("stops, as it was told to")
        began = time.monotonic()
        self.door.stop()
        self.app.store.events.end()  # or whoever waits for one would be waited for
        self.app.store.watches.end(Stopping("the node is stopping; go on with another"))
        self._drain(began + DRAIN_SECONDS)
        try:
            self.app.store.stop(NODE_STOP_SECONDS)
        except Exception as error:  # noqa: BLE001 - it is over, one way or the other
            _log.error("the node did not stop in order: %r", error, exc_info=error)
        self._drain(began + STOP_SECONDS)

    def _drain(self, until: float) -> None:
        while self.conversations.connections.any_serving() and time.monotonic() < until:
            gevent.sleep(0.01)

    # ----------------------------------------------------------------- signals

    def handle_quit(self, _sig: int, _frame: object) -> None:
        """Stop in order here too: Ctrl-C reaches this process as well as its parent."""
        self.alive = False

    handle_exit = handle_quit
