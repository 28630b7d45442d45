"""A connection of one of etcd's clients: accepted, bounded and ended as all others are."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem
from anchor.api.net.connections import NEVER

if TYPE_CHECKING:
    from anchor.api.net.connections import Connection

HTTP2_BEGINS = b"PRI *"  # RFC 9113 §3.4 and §11.6: no request of HTTP/1.1 does

# Who follows changes may say nothing for days. One that is gone without a word is noticed in 90 s.
_OPTIONS = {"TCP_NODELAY": 1, "TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}


def notice_its_end(sock: socket.socket) -> None:
    """Have the system ask now and then whether the other side is still there."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _OPTIONS.items():
        if hasattr(socket, name):  # not every system has them all
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class GrpcLine:
    """An :class:`anchor.etcd.grpc.Line`."""

    __slots__ = ("_connection", "_connections", "flush_soon", "host", "socket", "user")

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._connections = connection.connections
        self.socket = connection.raw
        self.user, self.host = connection.user, connection.host
        self.flush_soon = self._connections.flush_soon
        if connection.sock.family != socket.AF_UNIX:  # else a front process talks to the client
            notice_its_end(connection.sock)
        self.is_idle()

    def is_idle(self) -> None:
        """Let it be closed when it is unused for long, or places are rare."""
        connection = self._connection
        connection.serving = False
        connection.deadline = self._connections.now + self._connections.limits.idle_timeout

    def is_busy(self) -> None:
        """Let it take its time: who does the call bounds it."""
        connection = self._connection
        connection.served += 1
        connection.serving = True
        if not connection.sending:
            connection.deadline = NEVER

    def send(self, payload: bytes) -> None:
        """Send all of it; the client has as long as for any answer. Raises OSError."""
        connection = self._connection
        connection.allow_to_send(len(payload))
        try:
            connection.sock.sendall(payload)
        except OSError:
            connection.end_by_reset(True)  # or the system would go on trying, and keep it all
            raise
        connection.sending = False
        if connection.serving:
            connection.deadline = NEVER
        else:
            self.is_idle()

    def take_in(self, size_bytes: int) -> bool:
        """Wait in the line in which all large bodies wait."""
        try:
            self._connections.bodies.take(size_bytes, self._connections.limits.request_timeout)
        except Problem:
            return False
        return True

    def took_in(self, size_bytes: int) -> None:
        self._connections.bodies.give_back(size_bytes)

    def is_memory_contended(self) -> bool:
        return self._connections.bodies.is_contended
