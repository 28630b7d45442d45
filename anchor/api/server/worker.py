"""Gunicorn's gevent worker, which hosts the node.

The worker loads the application, which starts the node, and serves until it is signalled. It then
shuts down in this order: stop accepting connections; close each connection after its next response;
stop the node, which transfers leadership; finish the remaining requests; exit.
"""

from __future__ import annotations

import logging
import signal
import sys
import time
import warnings
from functools import partial
from typing import TYPE_CHECKING

import gevent
from gevent import events
from gevent.monkey import MonkeyPatchWarning
from gunicorn.workers.ggevent import GeventWorker

from anchor.admission.control import AdmissionControl
from anchor.api.net.connections import Connections
from anchor.api.net.listener import ClientListener
from anchor.api.net.streaming import StreamHandoff
from anchor.api.server.dispatch import Dispatcher
from anchor.event_loop import aligned_timers, permanent
from anchor.replica.errors import Stopping
from anchor.system import gc_tuning, supervisor
from anchor.system.process_exit import die_with_parent

if TYPE_CHECKING:
    from anchor.api.server.application import NodeApplication

_log = logging.getLogger("anchor.api")

POLL_SECONDS = 0.2
# The longest wait of a TLS handshake thread for the GIL while the event loop is busy.
GIL_SWITCH_SECONDS = 0.001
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
        return isinstance(respiter, StreamHandoff)

    def load_wsgi(self) -> None:
        """Start the node and create the servers for HTTP and gRPC."""
        # Deferred, because this module is imported before the fork and the monkey-patching.
        from anchor.api.auth.authorizer import authorize_grpc_call  # noqa: PLC0415
        from anchor.etcd.accounting import CallAccounting  # noqa: PLC0415
        from anchor.etcd.grpc import GrpcServer  # noqa: PLC0415
        from anchor.etcd.services.fast_path import FastPathService  # noqa: PLC0415

        application = self.app.wsgi()
        context, limits = self.app.context, self.app.limits
        accounting, authorizer = context.accounting, context.store.authorizer
        connections = accounting.connections = Connections(limits)
        admit = partial(authorize_grpc_call, authorizer)
        fast_path = FastPathService(
            context.store,
            limits.request_timeout,
            limits.max_value_bytes,
            context.store.submit_as,
        )
        self.grpc_server = accounting.grpc_server = GrpcServer(
            self.app.etcd,
            context.store,
            CallAccounting(accounting.meter, accounting.slow),
            admit,
            fast_path,
            accounting.watch_limit,
            AdmissionControl(
                context.store.admin.limits.refusals,
                lambda: context.store.state.leader_id is not None,
            ),
        )
        self.dispatcher = Dispatcher(self, context, connections, self.grpc_server)
        self.grpc_server.admits_call = self.dispatcher.identifier.admits_call
        context.store.admin.limits.register(connections.use, self.grpc_server.stream_use)
        self.wsgi = partial(self.dispatcher.fallback.call_wsgi, application)

    def run(self) -> None:
        """Serve until signalled to stop."""
        # Otherwise each connection's greenlets keep copies of the stacks that spawned them.
        gevent.config.track_greenlet_tree = False
        gc_tuning.freeze_and_enable()
        permanent.spawn(self.dispatcher.connections.sweep_forever)
        permanent.spawn(self.dispatcher.refresh_date)
        permanent.spawn(self.grpc_server.run_sweeper)
        if self.app.security.tls_acceptor is not None:
            permanent.spawn(self.app.security.tls_acceptor.reload_forever)
            sys.setswitchinterval(GIL_SWITCH_SECONDS)
        [listener] = self.sockets
        serve = partial(self.dispatcher.serve, listener)
        server = ClientListener(
            listener,
            serve,
            self.app.limits.max_sockets,
            self.grpc_server.admission,
            self.grpc_server.resources.read_turns.is_behind,
        )
        server.start()
        while self.alive:
            self.notify()
            gevent.sleep(aligned_timers.until(POLL_SECONDS))
        server.close()
        self._stop()

    def _stop(self) -> None:
        _log.info("shutdown requested")
        started_at = time.monotonic()
        self.grpc_server.stop()
        store = self.app.context.store
        store.admin.events.end()  # releases long polls, which would delay the shutdown
        store.watches.cancel_all(Stopping("the node is stopping; continue with another node"))
        self._drain(started_at + DRAIN_SECONDS)
        try:
            store.admin.stop(NODE_STOP_SECONDS)
        except Exception as error:  # noqa: BLE001 - the process exits in any case
            _log.error("the node did not stop cleanly: %r", error, exc_info=error)
        self._drain(started_at + STOP_SECONDS)
        store.authorizer.audit.flush()

    def _drain(self, deadline: float) -> None:
        """Wait until no request is in progress, or until a time on the monotonic clock."""
        while self.dispatcher.connections.any_serving() and time.monotonic() < deadline:
            gevent.sleep(0.01)

    def init_signals(self) -> None:
        """Install the handlers, and then accept the signals that were blocked for the fork."""
        is_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
        super().init_signals()
        signal.signal(signal.SIGABRT, signal.SIG_DFL)  # as in the parent
        supervisor.ignore_signals()
        for number in supervisor.STOP_SIGNALS:
            is_ignored = is_nohup and number == signal.SIGHUP
            signal.signal(number, signal.SIG_IGN if is_ignored else self.handle_quit)
            signal.siginterrupt(number, False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, supervisor.SIGNALS)

    def handle_quit(self, _sig: int, _frame: object) -> None:
        """Shut down gracefully: Ctrl-C reaches this process as well as its parent."""
        self.alive = False

    handle_exit = handle_quit
