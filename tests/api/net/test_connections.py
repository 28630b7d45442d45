"""Connection deadlines and batched sends, on a clock that the test advances."""

from __future__ import annotations

import socket
from itertools import count
from types import SimpleNamespace
from typing import cast

import gevent
import pytest
from gevent import socket as green

from anchor.api.http.responses import Problem
from anchor.api.limits import Limits
from anchor.api.net.connection import LINGER_SECONDS, ON_GREENLET, Connection, RequestTimeout
from anchor.api.net.connection_context import SWEEP_SECONDS
from anchor.api.net.connections import EXPIRY_BATCH_SIZE, Connections


@pytest.fixture
def connections() -> Connections:
    """Return an empty set of connections with short limits."""
    return Connections(Limits(send_timeout=2, min_bytes_per_second=1000, max_responses_bytes=100))


def connect(connections: Connections) -> tuple[Connection, socket.socket]:
    """Return a registered connection and the client's socket."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        theirs = socket.create_connection(listener.getsockname())
        ours, _ = listener.accept()
    ours.settimeout(5)
    theirs.settimeout(5)
    connection = Connection(ours, None, connections)
    connections.add(connection)
    return connection, theirs


def advance(connections: Connections, seconds: float) -> None:
    """Advance the clock by sweeping."""
    for _ in range(round(seconds / SWEEP_SECONDS)):
        connections.sweep(SWEEP_SECONDS)
    connections.sweep(1e-6)  # makes up for rounding errors


@pytest.mark.parametrize(
    ("peer", "host"),
    [("10.0.0.9", "10.0.0.9"), ("::ffff:10.0.0.9", "10.0.0.9"), ("::ffff:0:0:9", "::ffff:0:0:9")],
)
def test_an_ipv4_client_has_the_same_address_on_an_ipv6_socket(connections, peer, host) -> None:
    with socket.socket() as sock:
        assert Connection(sock, (peer, 4000, 0, 0), connections).host == host


def test_a_read_times_out_at_its_deadline(connections: Connections) -> None:
    """The error names what was awaited, and one last response can be sent."""
    connection, client = connect(connections)
    connection.awaited = "the body"
    connection.set_timeout(1)
    advance(connections, 0.75)
    client.sendall(b"in time")
    assert connection.recv(100) == b"in time"
    advance(connections, 0.25)
    with pytest.raises(RequestTimeout, match="the body did not arrive in time") as raised:
        connection.recv(100)
    assert raised.value.status == 408
    connection.send(b"too late")
    assert client.recv(100) == b"too late"
    client.close()
    connection.sock.close()


def test_input_after_the_deadline_is_ignored(connections: Connections) -> None:
    """Otherwise the result would depend on the timing of the sweep."""
    connection, client = connect(connections)
    connection.set_timeout(1)
    advance(connections, 1)
    client.sendall(b"late")
    with pytest.raises(RequestTimeout):
        connection.recv(100)
    client.close()
    connection.sock.close()


def test_a_connection_without_a_deadline_never_expires(connections: Connections) -> None:
    """That is its state while the store handles the request."""
    connection, client = connect(connections)
    advance(connections, 100)
    client.sendall(b"there")
    assert connection.recv(100) == b"there"
    client.close()
    connection.sock.close()


def test_a_send_timeout_closes_both_directions(connections: Connections) -> None:
    connection, client = connect(connections)
    connection.set_send_deadline(100)
    advance(connections, 2)
    with pytest.raises(BrokenPipeError):
        connection.sock.sendall(b"x")
    assert client.recv(1) == b""
    client.close()
    connection.sock.close()


def test_a_large_response_gets_extra_time_for_its_size(connections: Connections) -> None:
    connection, client = connect(connections)
    connection.set_send_deadline(100_000)
    expired = []
    for seconds in (101, 1):
        advance(connections, seconds)
        expired.append(connection.expired)
    assert expired == [False, True]
    client.close()
    connection.sock.close()


class FloodingSocket:
    """A socket whose client never stops sending."""

    def __init__(self) -> None:
        self.reads = 0

    def shutdown(self, how: int) -> None:
        """Ignore the call."""

    def recv(self, size: int) -> bytes:
        self.reads += 1
        assert self.reads < 1000, "no other greenlet ran"
        return bytes(size)


def test_lingering_on_a_client_that_keeps_sending_yields_and_ends(connections: Connections) -> None:
    connection, client = connect(connections)
    ours, flooding = connection.sock, FloodingSocket()
    connection.sock = cast("socket.socket", flooding)
    clock = gevent.spawn(advance, connections, LINGER_SECONDS)
    connection.linger()
    assert clock.ready()
    client.close()
    ours.close()


def test_responses_are_flushed_after_the_loop_iteration_or_in_a_full_batch(
    connections: Connections,
) -> None:
    pairs = [connect(connections) for _ in range(16)]
    few = pairs[:2]
    for connection, client in few:
        client.setblocking(False)
        connection.send_soon(b"soon")
    for _, client in few:
        with pytest.raises(BlockingIOError):
            client.recv(100)
    gevent.sleep(0)
    assert [client.recv(100) for _, client in few] == [b"soon"] * 2
    for connection, _ in pairs:
        connection.send_soon(b"at once")
    assert [client.recv(100) for _, client in pairs] == [b"at once"] * 16
    for connection, client in pairs:
        client.close()
        connection.close()


def test_close_flushes_the_pending_response(connections: Connections) -> None:
    """It may acknowledge an applied write."""
    connection, client = connect(connections)
    connection.send_soon(b"done")
    connection.close()
    assert client.recv(100) == b"done"
    assert client.recv(100) == b""
    client.close()
    gevent.sleep(0)


def test_a_partly_sent_response_is_finished_before_the_next(connections: Connections) -> None:
    ours, theirs = green.socketpair()
    connection = Connection(ours, None, connections)
    connections.add(connection)
    response = bytes(range(256)) * 40_000

    def serve() -> None:
        connection.send_soon(response)
        assert connection.recv_next() == b"next"
        connection.send(b"end")

    handler = gevent.spawn(serve)
    gevent.sleep(0)
    theirs.sendall(b"next")  # pipelined before the response is read
    received = b""
    with gevent.Timeout(5):
        while len(received) < len(response) + 3:
            received += theirs.recv(1 << 20)
        handler.join()
    assert received == response + b"end"
    theirs.close()
    connection.close()


def test_the_idle_timeout_starts_after_a_background_send(
    connections: Connections,
) -> None:
    ours, theirs = green.socketpair()
    connection = Connection(ours, None, connections)
    connections.add(connection)
    connection.send_soon(bytes(1 << 20))
    received = 0
    with gevent.Timeout(5):
        while received < 1 << 20:
            assert connections.any_serving()  # a stopping worker waits for it
            received += len(theirs.recv(1 << 20))
    gevent.idle()
    assert not connections.any_serving()
    assert connection.deadline == connections.now + connections.limits.idle_timeout
    theirs.close()
    connection.close()


def test_a_background_send_times_out_if_the_client_does_not_read(connections: Connections) -> None:
    ours, theirs = green.socketpair()
    connection = Connection(ours, None, connections)
    connections.add(connection)
    connection.send_soon(bytes(1 << 20))
    gevent.sleep(0)
    gevent.sleep(0)
    advance(connections, 2000)  # a megabyte at the lowest rate
    assert connection.expired
    with pytest.raises(ConnectionAbortedError):
        connection.recv_next()
    theirs.close()
    connection.close()


def test_mass_expiry_yields_and_spares_connections_that_make_progress(
    connections: Connections,
) -> None:
    pairs = [connect(connections) for _ in range(3 * EXPIRY_BATCH_SIZE)]
    for connection, _ in pairs:
        connection.set_timeout(1)
    seen = []

    def make_progress() -> None:
        waiting = [connection for connection, _ in pairs if not connection.expired]
        seen.extend(waiting)
        for connection in waiting:
            connection.set_timeout(1)

    gevent.idle()  # lets the hub finish closing earlier tests' sockets
    gevent.spawn(make_progress)
    advance(connections, 1)
    assert len(seen) == 2 * EXPIRY_BATCH_SIZE
    assert not any(connection.expired for connection in seen)
    for connection, client in pairs:
        client.close()
        connection.sock.close()


def test_the_clock_advances_during_mass_expiry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the remaining deadlines would be extended."""
    clock = count(step=SWEEP_SECONDS / 4)
    monkeypatch.setattr(
        "anchor.api.net.connections.time", SimpleNamespace(monotonic=clock.__next__)
    )
    connections = Connections(Limits())
    pairs = [connect(connections) for _ in range(4 * EXPIRY_BATCH_SIZE)]
    for connection, _ in pairs:
        connection.set_timeout(1)
    advance(connections, 0.8)
    before = connections.now
    connections.sweep(SWEEP_SECONDS + 1e-6)
    assert connections.now >= before + SWEEP_SECONDS + 3 * SWEEP_SECONDS / 4
    for connection, client in pairs:
        client.close()
        connection.sock.close()


def test_a_pause_of_the_process_does_not_count_against_clients(connections: Connections) -> None:
    connection, client = connect(connections)
    connection.set_timeout(1)
    connections.sweep(3600)
    assert not connection.expired
    client.close()
    connection.sock.close()


def test_unread_large_responses_are_limited(connections: Connections) -> None:
    """The next large one is rejected before any byte is sent. Small ones are unaffected."""
    connection, client = connect(connections)
    connections.response_budget.reserve(60)
    with pytest.raises(Problem) as raised:
        connection.send(bytes(70_000))
    assert (raised.value.status, raised.value.code) == (503, "overloaded")
    connection.send(b"small")
    assert client.recv(100) == b"small"
    connections.response_budget.release(60)
    connection.send(bytes(70_000))
    client.close()
    connection.sock.close()


def test_any_serving_reports_requests_in_progress(connections: Connections) -> None:
    connection, client = connect(connections)
    seen = [connections.any_serving()]
    connection.state = ON_GREENLET
    seen.append(connections.any_serving())
    connections.discard(connection)
    seen.append(connections.any_serving())
    assert seen == [False, True, False]
    client.close()
    connection.sock.close()
