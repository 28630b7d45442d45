"""A connection notices that its client has given up, without reading from it."""

from __future__ import annotations

import socket

from anchor.api.limits import Limits
from anchor.api.net.connection import Connection
from anchor.api.net.connections import Connections


def test_a_half_closed_connection_is_cancelled_only_if_others_wait() -> None:
    """A pipelined request neither counts as a cancellation nor hides one."""
    server, client = socket.socketpair()
    with server, client:
        connection = Connection(server, "", Connections(Limits()))
        client.sendall(b"GET")
        assert not connection.has_cancelled(others_wait=True)
        client.shutdown(socket.SHUT_WR)
        assert not connection.has_cancelled(others_wait=False)
        assert connection.has_cancelled(others_wait=True)
        assert server.recv(3) == b"GET"
        client.close()
        assert connection.has_cancelled(others_wait=False)
    assert connection.has_cancelled(others_wait=False)
