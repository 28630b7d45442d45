"""The chunk that a stalled gRPC call holds counts against the budget for responses."""

from __future__ import annotations

import struct

import gevent

from anchor.etcd.grpc.response_memory import CONNECTION_RESPONSE_BYTES
from tests.etcd.grpc.slow_clients import CHUNK, MIB, Server
from tests.support.etcd.grpc.raw_client import SETTINGS, frame
from tests.support.waiting import run_until


def test_calls_beyond_the_budget_of_their_connection_hold_no_chunk() -> None:
    """They run again once the client reads."""
    server = Server()
    budget = server.grpc.resources.responses
    with gevent.Timeout(30):
        with server.client(window=0) as client:
            client.send(b"".join(client.range_call(2 * i + 1, b"chunks-1") for i in range(100)))
            run_until(lambda: server.service.executed == 100)
            assert budget.used == CONNECTION_RESPONSE_BYTES
            assert server.service.closed == 100 - CONNECTION_RESPONSE_BYTES // len(CHUNK)
            client.send(frame(SETTINGS, 0, 0, struct.pack(">HL", 4, MIB)))
            assert client.read_response(199)[0]["grpc-status"] == "0"
        run_until(lambda: budget.used == 0)
