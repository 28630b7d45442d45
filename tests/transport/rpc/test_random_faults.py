"""Stress test of the RPC layer: calls under random faults end exactly once and leak nothing."""

from __future__ import annotations

import random
import socket
from collections.abc import Callable
from contextlib import suppress

import gevent
import pytest

from anchor.http2.grpc_framing import CallFailed
from anchor.transport.outbox import Outbox
from anchor.transport.rpc.client import ClientCall, Connector
from anchor.transport.rpc.outbox_sender import OutboxSender
from anchor.transport.rpc.server import RpcServer
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.transport.grpcio import MANY, ONE
from tests.transport.rpc.support import LIMIT, echo_methods, soon

SIZES = (0, 100, 20_000, 400_000)


class FaultInjector:
    """Makes random calls while the server restarts, connections break and calls are cancelled."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(FIRST_SEED + seed)
        self.ends: list[list[CallFailed | None]] = []
        self.servers: list[RpcServer] = []
        self._serve("127.0.0.1:0")
        self.address = f"127.0.0.1:{self.servers[0].port}"
        self.connections = [Connector(self.address, LIMIT) for _ in range(4)]

    def _serve(self, address: str) -> None:
        server = RpcServer(echo_methods(), LIMIT, max_calls=40)
        server.listen(address)
        server.start()
        self.servers.append(server)

    def call(self) -> None:
        """Start an echo call whose responses must be a prefix of the expected ones."""
        rng = self.rng
        received: list[bytes] = []
        ends: list[CallFailed | None] = []
        self.ends.append(ends)
        body = b"x" * rng.choice(SIZES)
        sent = [b"%d %b" % (number, body) for number in range(rng.randrange(1, 20))]
        path, prefix = rng.choice([(ONE, b"one "), (MANY, b"many ")])

        def on_message(message: bytes) -> None:
            assert not ends
            assert message == prefix + sent[len(received)]
            received.append(message)

        timeout = rng.choice([None, None, 0.02, 5])
        call = ClientCall(rng.choice(self.connections), path, on_message, ends.append, timeout)
        outbox: Outbox[bytes] = Outbox(100, 1 << 30)
        OutboxSender(call, outbox, bytes, call.close_sending)
        for message in sent:
            outbox.put(message)
            if rng.random() < 0.1:
                gevent.sleep(0)
        if rng.random() < 0.8:
            outbox.close()
        else:
            gevent.spawn_later(rng.random() / 50, call.cancel)

    def break_a_connection(self) -> None:
        """Shut down one of the server's sockets."""
        for wire in list(self.servers[-1]._connections)[:1]:
            with suppress(OSError):
                wire._socket.shutdown(socket.SHUT_RDWR)

    def close_a_connection(self) -> None:
        """Close and replace a client connector, possibly while it is dialing."""
        self.connections.pop(0).close()
        self.connections.append(Connector(self.address, LIMIT))

    def restart(self) -> None:
        """Stop the server without a grace period, and start a new one."""
        self.servers[-1].stop(0.0)
        self._serve(self.address)


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_each_call_ends_exactly_once_under_random_faults(
    seed: int, caplog: pytest.LogCaptureFixture
) -> None:
    injector = FaultInjector(seed)
    faults: list[Callable[[], None]] = [
        injector.break_a_connection,
        injector.close_a_connection,
        injector.restart,
    ]
    for number in range(400):
        injector.call()
        if number % 20 == 19:
            gevent.sleep(injector.rng.random() / 50)
            injector.rng.choice(faults)()
    soon(lambda: all(injector.ends))
    assert {len(ends) for ends in injector.ends} == {1}
    assert [None] in injector.ends  # some calls succeeded
    for connection in injector.connections:
        assert connection._connection is None or not connection._connection.http.streams
        connection.close()
    for server in injector.servers:
        soon(
            lambda server=server: (
                not server._connections and not server._handler_greenlets.greenlets
            )
        )
        assert not server._calls
    injector.servers[-1].stop(0.0)
    assert not caplog.records
