"""Finished requests and closed connections are freed by reference counting.

Cyclic garbage waits for a collection, which stalls the event loop.
"""

from __future__ import annotations

import json

import pytest

from tests.api.net.clients import get, put, request
from tests.support.api.serving import Server, serving
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

REQUESTS = {
    "fast path": get(),
    "falcon": request("GET", "/livez"),
    "falcon with a body": put("k", b"v", "TE: trailers"),
    "error": request("GET", "/nothing"),
    "long poll": get("k?wait=10ms"),
    "watch": request("GET", "/watch"),
    "export": request("GET", "/kv", "Accept: application/x-ndjson"),
}


class GarbageServer(Server):
    """Runs ``garbage_server.py``."""

    program = "tests.api.net.garbage_server"


@pytest.fixture(scope="module")
def server():
    with serving(kind=GarbageServer) as running:
        yield running


@pytest.mark.parametrize("name", REQUESTS)
def test_a_request_and_its_connection_leave_no_cyclic_garbage(server, client, name):
    def garbage_after_request():
        with server.client() as other:
            other.send(REQUESTS[name])
            assert other.sock.recv(1 << 16)
        metrics = request("GET", "/metrics")
        eventually(
            "one connection is left",
            lambda: b"\nanchor_http_connections 1.0" in client.exchange(metrics).body,
        )
        return json.loads(client.exchange(request("GET", "/status")).body)

    garbage_after_request()  # the first request imports modules and fills caches
    assert garbage_after_request() == {}
