"""Handing connections to another process."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent
import pytest
from gevent import socket

from anchor.api.ipc.fd_passing import HandoffSocket
from anchor.api.limits import Limits
from anchor.api.net.connection import Connection
from anchor.api.net.connections import Connections

if TYPE_CHECKING:
    from collections.abc import Iterator

SECONDS = 60.0


@pytest.fixture
def ends() -> Iterator[tuple[HandoffSocket, HandoffSocket]]:
    """Both ends of a hand-off socket."""
    both = [
        HandoffSocket(sock) for sock in socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ]
    yield both[0], both[1]
    for end in both:
        end.close()


@pytest.fixture
def connection() -> Iterator[Connection]:
    """A connection to hand off."""
    sock, other = socket.socketpair()
    with other:
        yield Connection(sock, ("127.0.0.1", 7), Connections(Limits()))
        sock.close()


@pytest.mark.parametrize("received", [b"", b"GET", b"x" * 100_000])
def test_the_received_bytes_travel_with_the_connection(
    ends: tuple[HandoffSocket, HandoffSocket], connection: Connection, received: bytes
) -> None:
    ends[0].send(connection.sock, connection, received, pinned=True)
    handoff = ends[1].receive()
    assert handoff is not None
    assert (handoff.received, handoff.address, handoff.pinned) == (received, ("127.0.0.1", 7), True)
    handoff.sock.close()


def test_senders_wait_while_the_socket_is_full(
    ends: tuple[HandoffSocket, HandoffSocket], connection: Connection
) -> None:
    """No connection is lost, and ``offer`` fails instead of waiting."""
    offered = 0
    while ends[0].offer(connection, None):
        offered += 1
    waiting = [
        gevent.spawn(ends[0].send, connection.sock, connection, b"%d" % number)
        for number in range(20)
    ]
    gevent.sleep(0)
    assert not ends[0].offer(connection, None)
    received = []
    with gevent.Timeout(SECONDS):
        for _ in range(offered + len(waiting)):
            handoff = ends[1].receive()
            assert handoff is not None
            handoff.sock.close()
            received.append(handoff.received)
        gevent.joinall(waiting, raise_error=True)
    assert received == [None] * offered + [b"%d" % number for number in range(20)]
