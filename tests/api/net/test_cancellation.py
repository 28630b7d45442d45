"""A connection notices that its client has given up, without reading from it."""

from __future__ import annotations

import select
import socket
import struct

import pytest

from anchor.api.limits import Limits
from anchor.api.net.connection import Connection
from anchor.api.net.connections import Connections
from anchor.api.net.peer_state import HALF_CLOSE_SECONDS, ages_of


@pytest.fixture
def ends():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as server,
    ):
        yield Connection(server, "", Connections(Limits())), client


def wait_in_vain(client):
    assert not select.select([client], [], [], 2 * HALF_CLOSE_SECONDS)[0]


def test_a_client_that_waits_and_then_closes_is_cancelled_only_if_others_wait(ends):
    """A pipelined request neither counts as a cancellation nor hides one."""
    connection, client = ends
    client.sendall(b"GET")
    wait_in_vain(client)
    assert not connection.has_cancelled(others_wait=True)
    client.close()
    assert not connection.has_cancelled(others_wait=False)
    assert connection.has_cancelled(others_wait=True)
    assert ages_of(connection.sock.fileno()).received > HALF_CLOSE_SECONDS
    assert connection.recv(3) == b"GET"


def test_a_half_close_with_the_request_is_no_cancellation_however_late_the_node_checks(ends):
    connection, client = ends
    wait_in_vain(client)
    client.send(b"GET", socket.MSG_MORE)
    client.shutdown(socket.SHUT_WR)
    wait_in_vain(client)
    assert not connection.has_cancelled(others_wait=True)
    connection.send(b"HTTP")
    assert client.recv(4) == b"HTTP"
    assert not connection.has_cancelled(others_wait=True)


def test_the_alert_that_ends_a_tls_stream_does_not_count_as_a_request(ends):
    connection, client = ends
    connection.is_tls = True
    client.sendall(b"GET")
    connection.recv(3)
    wait_in_vain(client)
    client.sendall(b"close_notify")
    client.close()
    assert connection.has_cancelled(others_wait=True)


def test_a_reset_or_a_closed_socket_always_counts(ends):
    connection, client = ends
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()
    assert connection.has_cancelled(others_wait=False)
    connection.close()
    assert connection.has_cancelled(others_wait=False)
