"""Accepts client connections so that a storm of new ones cannot starve the established ones.

Setting a connection up costs more than most requests, so each iteration of the event loop sets up
only a few. The others must not wait in the kernel, whose queue is served in order: once that is
longer than the clients' timeout, every accepted connection is already closed. They wait here as
bare file descriptors instead. Addresses take turns, an address with a backlog gets its newest
connection served first, and a connection whose client has given up is never set up.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import gevent
from gevent.monkey import get_original
from gevent.socket import socket

from anchor.api.net.peer_state import has_given_up
from anchor.event_loop.acceptor import Acceptor
from anchor.event_loop.yielding import MIN_SLEEP_SECONDS
from anchor.security.tls_handshake import has_handshake_backlog

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.admission.control import AdmissionControl

SETUPS_PER_ITERATION = 8
BACKLOG_SECONDS = 0.5  # until then, connections are set up in order and unchecked
_HANDSHAKE_POLL_SECONDS = 0.005
STARVING_SECONDS = 1.5  # a client that is still there by then is no longer overtaken
_MAX_DROPS_PER_TURN = 32
_close: Callable[[int], None] = get_original("os", "close")


class _Accepted(NamedTuple):
    descriptor: int
    address: Any
    accepted_at: float


class ClientListener(Acceptor):
    """Calls ``serve`` on a new greenlet for each connection, and closes that afterwards.

    Beyond ``max_sockets``, connections wait in the kernel, so that file descriptors remain.
    While ``is_behind`` says that established connections wait, each iteration sets up only one.
    Otherwise, if thousands of hosts started together, the handshakes of the later ones could delay
    the renewals of the earlier ones until their leases expired.
    """

    def __init__(
        self,
        listener: socket,
        serve: Callable[[socket, Any], None],
        max_sockets: int,
        admission: AdmissionControl,
        is_behind: Callable[[], bool],
    ) -> None:
        super().__init__(listener, serve)
        self._serve = serve
        self._admission = admission
        self._is_behind = is_behind
        self._kind = listener.family, listener.type, listener.proto
        self._free_sockets = max_sockets
        self._waiting: OrderedDict[object, deque[_Accepted]] = OrderedDict()  # by host
        self._next_iteration = self.loop.timer(MIN_SLEEP_SECONDS)
        self._is_scheduled = False

    def full(self) -> bool:
        """Return whether no further connection may be accepted."""
        return self._free_sockets <= 0

    def accept(self) -> Any:  # noqa: ANN401 - the arguments of ``do_handle``, or None
        """Accept a connection without creating a socket object."""
        try:
            return self.socket._accept()  # type: ignore[attr-defined]  # noqa: SLF001 - as gevent does
        except BlockingIOError:
            return None

    def do_handle(self, descriptor: Any, address: Any) -> None:  # noqa: ANN401 - gevent expects a socket
        """Queue an accepted connection."""
        self._free_sockets -= 1
        accepted = _Accepted(descriptor, address, monotonic())
        self._waiting.setdefault(address[:1], deque()).append(accepted)
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.run_callback(self._set_up)

    def _set_up(self) -> None:
        for _ in range(1 if self._is_behind() else SETUPS_PER_ITERATION):
            if not self._waiting:
                break
            host, queue = self._waiting.popitem(last=False)
            if accepted := self._take(queue):
                gevent.spawn(self._run, accepted)
            if queue:
                self._waiting[host] = queue
        # Callbacks run in order, so new greenlets cannot pile up ahead of Raft's callbacks.
        self.loop.run_callback(self._continue)

    def _continue(self) -> None:
        if has_handshake_backlog():  # More would only use up their time limit in its queue.
            gevent.spawn_later(_HANDSHAKE_POLL_SECONDS, self._continue)
            return
        self._is_scheduled = bool(self._waiting)
        if self._is_scheduled:
            self._admission.note_unread()
            self._next_iteration.start(self._set_up)

    def _take(self, queue: deque[_Accepted]) -> _Accepted | None:
        """Drop the oldest connections if they are closed, and return the one to set up."""
        old = monotonic() - BACKLOG_SECONDS
        has_backlog = queue[0].accepted_at < old
        for _ in range(min(len(queue), _MAX_DROPS_PER_TURN)):
            if not self._drop_if_abandoned(queue[0], old):
                break
            queue.popleft()
        if not queue:
            return None
        is_starving = queue[0].accepted_at < monotonic() - STARVING_SECONDS
        accepted = queue.pop() if has_backlog and not is_starving else queue.popleft()
        return None if self._drop_if_abandoned(accepted, old) else accepted

    def _drop_if_abandoned(self, accepted: _Accepted, old: float) -> bool:
        if accepted.accepted_at >= old or not has_given_up(accepted.descriptor):
            return False
        _close(accepted.descriptor)
        self._on_closed()
        now = monotonic()
        self._admission.note_timeout(now - accepted.accepted_at, now)
        return True

    def _run(self, accepted: _Accepted) -> None:
        try:
            with socket(*self._kind, fileno=accepted.descriptor) as client:
                self._serve(client, accepted.address)
        finally:
            self._on_closed()

    def _on_closed(self) -> None:
        self._free_sockets += 1
        if self._free_sockets == 1 and self.started:
            self.start_accepting()
