"""Large responses that Falcon produces share the budget for unread HTTP responses."""

from __future__ import annotations

import socket
from contextlib import suppress

import pytest

from tests.support.api.serving import START_SECONDS, serving

pytestmark = pytest.mark.system

VALUE = bytes(range(256)) * 4096
PIPELINED = 32  # responses, which is more than the socket buffers take


@pytest.mark.parametrize("query", ["revision={revision}", "wait=0.05"])
def test_a_stalled_client_loses_its_response_to_one_that_waits(query: str) -> None:
    """The budget covers one response."""
    with serving(max_responses_bytes=1) as server, server.client(START_SECONDS) as healthy:
        head = f"PUT /kv/k HTTP/1.1\r\nHost: h\r\nContent-Length: {len(VALUE)}\r\n\r\n"
        assert healthy.exchange(head.encode() + VALUE).status == 200
        healthy.exchange(b"GET /kv/k?wait=0 HTTP/1.1\r\nHost: h\r\n\r\n")  # This enables revisions.
        revision = healthy.exchange(head.encode() + VALUE).headers["x-revision"]
        get = f"GET /kv/k?{query.format(revision=revision)} HTTP/1.1\r\nHost: h\r\n\r\n".encode()
        with server.client(START_SECONDS) as stalled:
            stalled.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            stalled.send(get * PIPELINED)
            for _ in range(PIPELINED):
                assert healthy.exchange(get).body == VALUE
            received = 0
            with suppress(EOFError, ConnectionResetError):
                while received < PIPELINED:
                    assert stalled.read().body == VALUE
                    received += 1
            assert received < PIPELINED
