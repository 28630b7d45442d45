"""Adapts a client connection to the gRPC server, with the same limits as HTTP/1.1 connections."""

from __future__ import annotations

import socket
from contextlib import contextmanager
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connection import IDLE, NEVER, ON_GREENLET, Connection
from anchor.system.listening import enable_keepalive

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.api.net.connections import Connections

HTTP2_PREFIX = b"PRI *"  # RFC 9113 §3.4 and §11.6: no HTTP/1.1 request starts like this

# A watching client may be silent for days. These options detect a dead one within 90 s.
_OPTIONS = {"TCP_NODELAY": 1, "TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}


class GrpcSocket:
    """An :class:`anchor.etcd.grpc.socket_protocol.ClientSocket`.

    ``serve_http1`` serves a connection as HTTP/1.1, given the bytes that it has received so far.
    """

    __slots__ = (
        "_connections",
        "_serve_http1",
        "connection",
        "flush_soon",
        "host",
        "socket",
        "user",
    )

    def __init__(
        self,
        connection: Connection,
        connections: Connections,
        serve_http1: Callable[[Connection, bytes], None],
    ) -> None:
        self.connection = connection
        self._connections = connections
        self._serve_http1 = serve_http1
        self.socket = connection.raw
        self.user, self.host = connection.user, connection.host
        self.flush_soon = self._connections.flush_soon
        enable_keepalive(connection.sock, _OPTIONS)
        self.mark_idle()

    @property
    def name(self) -> str:
        """The client for which this connection and its streams count."""
        return self.connection.client

    def mark_idle(self) -> None:
        """Start the idle timeout, which is shorter when connections are scarce."""
        connection = self.connection
        connection.state = IDLE
        connection.deadline = self._connections.now + self._connections.limits.idle_timeout

    def mark_busy(self) -> None:
        """Clear the idle timeout; each call has its own deadline."""
        connection = self.connection
        connection.state = ON_GREENLET
        if not connection.sending:
            connection.deadline = NEVER

    def send(self, payload: bytes, *, may_stall: bool) -> None:
        """Send the whole payload within the usual deadline or that of a watch; raises OSError."""
        connection = self.connection
        connection.set_send_deadline(len(payload))
        if may_stall:
            connection.set_timeout(self._connections.limits.stall_timeout)
        try:
            connection.sock.sendall(payload)
        except OSError:
            connection.set_reset_on_close(True)  # or the kernel would keep the data and retry
            raise
        connection.sending = False
        if connection.state is not IDLE:
            connection.deadline = NEVER
        else:
            self.mark_idle()

    @contextmanager
    def open_http1(self, head: bytes) -> Iterator[socket.socket]:
        """Yield the client's end of an in-process connection; raises OSError.

        Both ends count as connections, because each takes a file descriptor.
        """
        outer, connections = self.connection, self._connections
        client, server = (
            Connection(end, outer.address, connections) for end in socket.socketpair()
        )
        server.user, server.is_tls = outer.user, outer.is_tls
        client.client = server.client = outer.client
        connections.add(client)
        gevent.spawn(self._serve_http1, server, head)
        try:
            yield client.sock
        finally:
            connections.discard(client)
            client.close()

    def reserve_memory(self, size_bytes: int) -> bool:
        """Wait for the request body budget that is shared with HTTP; False on timeout."""
        connections = self._connections
        return connections.request_budget.reserve(size_bytes, connections.limits.request_timeout)

    def release_memory(self, size_bytes: int) -> None:
        self._connections.request_budget.release(size_bytes)

    def is_memory_contended(self) -> bool:
        return self._connections.request_budget.waiting > 0
