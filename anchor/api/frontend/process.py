"""The life cycle of a front-end process."""

from __future__ import annotations

import logging
import sys
import time
from typing import TYPE_CHECKING, cast

import gevent
from gevent import socket
from gevent.event import Event

from anchor.api.auth.authorized_store import JudgedStore
from anchor.api.frontend.authorizer import judged
from anchor.api.frontend.callback_path import FrontAmongOthers
from anchor.api.frontend.dispatch import FrontConversations
from anchor.api.frontend.remote_store import Elsewhere, FrontStore
from anchor.api.ipc.channel import Channel
from anchor.api.ipc.fd_passing import Passage, send_files
from anchor.api.ipc.process_table import LEFT_ALONE
from anchor.api.kv.single_key import KeyValues
from anchor.api.net.connections import SWEEP_SECONDS
from anchor.api.net.request_counters import Traffic
from anchor.api.net.shared_counters import SharedConnections
from anchor.api.server.worker import POLL_SECONDS, STOP_SECONDS, SWITCH_SECONDS
from anchor.system import aligned_timers, gc_tuning
from anchor.system.process_exit import end_process

if TYPE_CHECKING:
    from collections.abc import MutableSequence

    from anchor.api.frontend.workers import FrontWorker
    from anchor.api.http.responses import Answer
    from anchor.api.net.tls_accept import Entrance
    from anchor.api.store import Store
    from anchor.etcd.grpc import Door

_log = logging.getLogger("anchor.api")


class FrontKeyValues(KeyValues):
    """Serves single keys, and lets hand-offs to the main process propagate."""

    def _revision_read(self) -> int:
        return cast("FrontStore", self._node).revision_read

    def refuse(self, error: Exception) -> Answer:
        """Convert an exception to a response, but re-raise ``Elsewhere``."""
        if isinstance(error, Elsewhere):
            raise error
        return super().refuse(error)


class FrontProcess:
    """One front-end process."""

    def __init__(self, worker: FrontWorker) -> None:
        self._worker = worker
        fronts = worker.app.fronts
        assert fronts is not None  # noqa: S101 - narrows the type
        self._board, self._row = fronts.board, fronts.board.fronts[worker.place]
        channel, its_channel = socket.socketpair()
        passage, its_passage = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with its_channel, its_passage:
            send_files(fronts.outside, ("front",), [its_channel.fileno(), its_passage.fileno()])
        self._channel, self._passage = Channel(channel), Passage(passage)
        self._store = FrontStore(self._channel)

    def run(self) -> None:
        """Wait until the node has started, then serve until signalled to stop."""
        gc_tuning.look_at_what_comes()
        worker, is_told = self._worker, Event()
        self._store.when_told = is_told.set
        gevent.spawn(self._listen)
        while not is_told.wait(POLL_SECONDS):
            worker.notify()
            if not worker.alive:
                return
        self._prepare()
        servers = worker.accept()
        while worker.alive:
            worker.notify()
            self._row.spend(time.process_time())
            gevent.sleep(aligned_timers.until(POLL_SECONDS))
        worker.stop_serving(servers, time.monotonic() + STOP_SECONDS)

    def _listen(self) -> None:
        """Process the main process's messages. If it disconnects outside a shutdown, exit."""
        try:
            self._channel.listen(self._store.hear)
        except Exception as error:  # noqa: BLE001 - without the channel, clients would wait for ever
            _log.error("invalid message from the main process: %r", error, exc_info=error)
        if self._worker.alive:
            end_process(LEFT_ALONE)
        self._store.end()

    def _prepare(self) -> None:
        worker = self._worker
        app, limits, entrance = worker.app, worker.app.limits, worker.app.guards.entrance
        store = cast("Store", self._store)
        if self._store.judges:
            store = judged(self._store, limits.request_timeout)
        app.judge = store.judge if isinstance(store, JudgedStore) else None
        app.key_values = FrontKeyValues(store, limits)
        app.traffic = Traffic()
        app.traffic.by_status = cast("MutableSequence[int]", self._row.by_status)
        app.calls = None  # type: ignore[assignment] # the owner has them, and the door
        limits = limits.shared_by(len(self._board.fronts))
        connections = SharedConnections(limits, self._board, self._row)
        conversations = FrontConversations(
            worker, connections, cast("Door", None), entrance, self._passage
        )
        worker.conversations = conversations
        # Who wants a document may have to wait for more than the record.
        conversations.serve_together(FrontAmongOthers(self._store), only_raw=True)
        gevent.spawn(connections.sweep_for_ever)
        gevent.spawn(conversations.keep_date)
        gevent.spawn(self._take_back, conversations)
        if entrance is not None:
            gevent.spawn(entrance.keep_looking)
            gevent.spawn(self._count_handshakes, entrance)
            sys.setswitchinterval(SWITCH_SECONDS)

    def _take_back(self, conversations: FrontConversations) -> None:
        while (passed := self._passage.take()) is not None:
            gevent.spawn(conversations.take_back, self._worker.sockets[0], passed)

    def _count_handshakes(self, entrance: Entrance) -> None:
        """Publish the number of failed TLS handshakes in the shared counters."""
        failed = entrance.failed_handshakes
        counted = failed["client"]
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self._row.failed_handshakes += failed["client"] - counted
            counted = failed["client"]
