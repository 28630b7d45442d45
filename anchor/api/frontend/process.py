"""The life cycle of a frontend process."""

from __future__ import annotations

import logging
import sys
import time
from typing import TYPE_CHECKING, cast

import gevent
from gevent import socket
from gevent.event import Event

from anchor.api.auth.authorized_store import AuthorizedStore
from anchor.api.diagnostics.http_load import HttpLoad
from anchor.api.frontend.authorizer import with_frontend_authorization
from anchor.api.frontend.dispatch import FrontendDispatcher
from anchor.api.frontend.remote_store import RemoteStore
from anchor.api.ipc.channel import Channel
from anchor.api.ipc.errors import NeedsMainProcess
from anchor.api.ipc.fd_passing import HandoffSocket, send_files
from anchor.api.ipc.process_table import ORPHANED_STATUS
from anchor.api.kv.single_key import SingleKeyHandler
from anchor.api.net.connection_context import SWEEP_SECONDS
from anchor.api.net.request_counters import RequestCounters
from anchor.api.net.shared_counters import SharedConnections
from anchor.api.server.context import ServerContext
from anchor.api.server.worker import GIL_SWITCH_SECONDS, POLL_SECONDS, STOP_SECONDS
from anchor.node.diagnostics.slow.recorder import SlowRecorder
from anchor.system import aligned_timers, gc_tuning
from anchor.system.process_exit import exit_immediately

if TYPE_CHECKING:
    from collections.abc import MutableSequence

    from anchor.api.etcd_gateway import UnaryGateway
    from anchor.api.http.responses import Response
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.server.worker import NodeWorker
    from anchor.api.store import Store
    from anchor.etcd.grpc import GrpcServer

_log = logging.getLogger("anchor.api")


class FrontendKeyValues(SingleKeyHandler):
    """Serves single keys, and lets hand-offs to the main process propagate."""

    def error_response(self, error: Exception) -> Response:
        """Convert an exception to a response, but re-raise ``NeedsMainProcess``."""
        if isinstance(error, NeedsMainProcess):
            raise error
        return super().error_response(error)


class FrontendProcess:
    """One frontend process."""

    def __init__(self, worker: NodeWorker, slot: int) -> None:
        self._worker = worker
        frontends = worker.app.frontends
        assert frontends is not None  # noqa: S101 - narrows the type
        self._shared_counters = frontends.shared_counters
        self._row = self._shared_counters.frontends[slot]
        channel, main_channel = socket.socketpair()
        handoff, main_handoff = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with main_channel, main_handoff:
            files = [main_channel.fileno(), main_handoff.fileno()]
            send_files(frontends.frontend_socket, ("frontend",), files)
        self._channel, self._handoff_socket = Channel(channel), HandoffSocket(handoff)
        self._store = RemoteStore(self._channel)

    def run(self) -> None:
        """Wait until the node has started, then serve until signalled to stop."""
        gc_tuning.freeze_and_enable()
        worker, has_state = self._worker, Event()
        self._store.on_state = has_state.set
        gevent.spawn(self._listen)
        while not has_state.wait(POLL_SECONDS):
            worker.notify()
            if not worker.alive:
                return
        self._prepare()
        servers = worker.accept()
        while worker.alive:
            worker.notify()
            self._row.set_cpu_seconds(time.process_time())
            gevent.sleep(aligned_timers.until(POLL_SECONDS))
        for server in servers:
            server.close()
        worker.drain(time.monotonic() + STOP_SECONDS)

    def _listen(self) -> None:
        """Process the main process's messages. If it disconnects outside a shutdown, exit."""
        try:
            self._channel.listen(self._store.on_message)
        except Exception as error:  # noqa: BLE001 - without the channel, clients would wait for ever
            _log.error("invalid message from the main process: %r", error, exc_info=error)
        if self._worker.alive:
            exit_immediately(ORPHANED_STATUS)
        self._store.close()

    def _prepare(self) -> None:
        worker = self._worker
        limits, tls_acceptor = worker.app.limits, worker.app.security.tls_acceptor
        store = cast("Store", self._store)
        if self._store.authorizes:
            store = with_frontend_authorization(self._store, limits.request_timeout)
        authorizer = store.authorizer if isinstance(store, AuthorizedStore) else None
        counters = RequestCounters()
        counters.by_status = cast("MutableSequence[int]", self._row.by_status)
        # etcd's API is served by the main process.
        gateway, grpc_server = cast("UnaryGateway", None), cast("GrpcServer", None)
        key_values = FrontendKeyValues(store, limits)
        store.load_meter.samples_per_second /= len(self._shared_counters.frontends)
        load = HttpLoad(store.load_meter)
        recorder = SlowRecorder(limits.slow_threshold, self._store)
        context = ServerContext(
            store, authorizer, tls_acceptor, key_values, gateway, counters, load, recorder
        )
        limits = limits.shared_by(len(self._shared_counters.frontends))
        connections = SharedConnections(limits, self._shared_counters, self._row)
        dispatcher = FrontendDispatcher(
            worker, context, connections, grpc_server, self._handoff_socket
        )
        worker.dispatcher = dispatcher
        gevent.spawn(connections.sweep_forever)
        gevent.spawn(dispatcher.refresh_date)
        gevent.spawn(self._take_back, dispatcher)
        if tls_acceptor is not None:
            gevent.spawn(tls_acceptor.reload_forever)
            gevent.spawn(self._count_handshakes, tls_acceptor)
            sys.setswitchinterval(GIL_SWITCH_SECONDS)

    def _take_back(self, dispatcher: FrontendDispatcher) -> None:
        while (handoff := self._handoff_socket.receive()) is not None:
            gevent.spawn(dispatcher.take_back, self._worker.sockets[0], handoff)

    def _count_handshakes(self, tls_acceptor: TlsAcceptor) -> None:
        """Publish the number of failed TLS handshakes in the shared counters."""
        failed = tls_acceptor.failed_handshakes
        counted = failed["client"]
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self._row.failed_handshakes += failed["client"] - counted
            counted = failed["client"]
