"""Connections are read first and handled together afterwards."""

from __future__ import annotations

from contextlib import closing
from types import SimpleNamespace

import gevent
import pytest
from gevent import socket

from anchor.api.limits import Limits
from anchor.api.net.connection import Connection
from anchor.api.net.connection_context import _MAX_INPUT_BATCH, ConnectionContext


def test_input_is_handled_once_in_order_and_little_of_it_waits():
    context, handled = ConnectionContext(Limits()), []
    inputs = [b"%d" % number for number in range(3 * _MAX_INPUT_BATCH + 1)]
    for count, received in enumerate(inputs, 1):
        context.handle_soon(SimpleNamespace(handle=handled.append), received)
        assert count - len(handled) < _MAX_INPUT_BATCH
    gevent.sleep(0)
    assert handled == inputs


@pytest.mark.parametrize("count", [3, 2 * _MAX_INPUT_BATCH + 3])
def test_a_declined_or_failed_request_goes_to_its_greenlet_and_affects_no_other(count):
    def handler(connection, received):
        if received == b"fail":
            raise ValueError(received)
        if received == b"accept":
            gevent.get_hub().loop.run_callback(connection.resume, b"accepted")
        return received == b"accept"

    context = ConnectionContext(Limits())
    pairs = [socket.socketpair() for _ in range(count)]
    connections = [Connection(server, "", context) for _, server in pairs]
    readers = [gevent.spawn(connection.recv_next, handler) for connection in connections]
    requests = [(b"fail", b"accept", b"decline")[number % 3] for number in range(count)]
    try:
        for (client, _), request in zip(pairs, requests, strict=True):
            client.sendall(request)
        for reader, request in zip(readers, requests, strict=True):
            assert reader.get(timeout=30) == (b"accepted" if request == b"accept" else request)
    finally:
        gevent.killall(readers)
        for (client, _), connection in zip(pairs, connections, strict=True):
            client.close()
            connection.close()


def test_input_during_a_stream_is_recorded_as_discarded():
    """The connection must then close after the stream, because a request is missing or partial."""
    client, server = socket.socketpair()
    connection = Connection(server, "", ConnectionContext(Limits()))
    with client, closing(connection):
        connection.wake()
        assert connection.sleep()
        assert not connection.sleeper.discarded_input
        client.sendall(b"POST /v3/kv/put")
        client.shutdown(socket.SHUT_WR)
        assert not connection.sleep()
        assert connection.sleeper.discarded_input
