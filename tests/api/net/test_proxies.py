"""Behaviour behind HTTP/1.0 proxies and load balancers, and with many clients."""

from __future__ import annotations

import os
import signal
import socket
from contextlib import ExitStack

import pytest

from tests.api.net.clients import get, put, request
from tests.support.api.admin import open_backups
from tests.support.api.serving import Client, Server, serving
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

EXPORT = b"GET /kv HTTP/1.0\r\nHost: h\r\nAccept: application/x-ndjson\r\n\r\n"


def read_all(client: Client) -> bytes:
    """Read until the server closes the connection. A reset raises."""
    chunks = []
    while chunk := client.sock.recv(1 << 16):
        chunks.append(chunk)
    return b"".join(chunks)


def test_a_truncated_http_1_0_export_ends_with_a_reset(client: Client, server: Server) -> None:
    """A normal close would look like a complete response."""
    client.exchange(put("a", b"1"))
    with server.client() as complete:
        complete.send(EXPORT)
        assert b'{"key":"a","value":"1"}\n' in read_all(complete)
    client.exchange(put("break", b"2"))
    with server.client() as broken:
        broken.send(EXPORT)
        with pytest.raises(ConnectionResetError):
            read_all(broken)
    client.exchange(request("DELETE", "/kv/break"))


@pytest.mark.parametrize("how", ["kill", "too slow"])
def test_a_stream_ends_with_a_reset_if_the_node_is_killed_or_times_out(how: str) -> None:
    with (
        serving(send_timeout=0.4, min_bytes_per_second=1 << 30) as server,
        server.client() as client,
    ):
        client.exchange(put("endless-backups", b""))
        client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.send(b"GET /snapshot HTTP/1.0\r\nHost: h\r\n\r\n")
        assert client.sock.recv(100)
        if how == "kill":
            os.kill(server.worker_pid, signal.SIGKILL)
        else:
            with server.client() as other:
                eventually("the backup is closed", lambda: open_backups(other) == 0)
        with pytest.raises(ConnectionResetError):
            read_all(client)


@pytest.mark.parametrize(
    "lines", [("Connection: TE, close", "TE: trailers"), ("Connection: te", "Connection: Close")]
)
def test_close_is_honoured_anywhere_in_the_connection_header(
    client: Client, lines: list[str]
) -> None:
    """RFC 9112 §9.6."""
    response = client.exchange(get("none", *lines))
    assert response.headers["connection"] == "close"
    assert client.at_end()


def test_raw_and_json_responses_share_an_etag_and_vary_by_accept() -> None:
    """RFC 9110 §12.5.5."""
    with serving() as server, server.client() as client:
        client.exchange(put("k", b"v"))
        raw, document = (
            client.exchange(get()),
            client.exchange(get("k", "Accept: application/json")),
        )
        assert raw.headers["etag"] == document.headers["etag"]
        assert raw.headers["vary"] == document.headers["vary"] == "Accept"
        assert client.exchange(get("k", f"If-None-Match: {raw.headers['etag']}")).headers["vary"]


def test_idle_connections_are_closed_early_near_the_connection_limit() -> None:
    # All connections must still be open when the ninth arrives.
    with serving(max_connections=8, crowded_idle_timeout=2) as server:
        idle = [server.client() for _ in range(8)]
        assert {client.exchange(get("none")).status for client in idle} == {404}
        assert server.exchange(get("none")).status == 503
        eventually("a connection is served", lambda: server.exchange(get("none")).status == 404)
        for client in idle:
            client.sock.close()


def test_running_out_of_file_descriptors_logs_one_line() -> None:
    """Clients are served again once descriptors are free."""
    with serving({"TEST_OPEN_FILES": "64"}) as server, ExitStack() as crowd:
        # Connect all at once, or the first would be rejected before the last arrive.
        os.kill(server.worker_pid, signal.SIGSTOP)
        first, *_, last = [crowd.enter_context(server.client()) for _ in range(100)]
        os.kill(server.worker_pid, signal.SIGCONT)
        warning = "WARNING cannot accept connections: Too many open files"
        eventually(
            "the warning is logged", lambda: any(line.startswith(warning) for line in server.log)
        )
        first.sock.close()
        assert last.exchange(get("none")).status in {404, 503}
        assert sum("Too many open files" in line for line in server.log) == 1
        assert not any("Traceback" in line for line in server.log)


def test_the_index_page_has_commands_that_can_be_copied(client: Client) -> None:
    response = client.exchange(request("GET", "/"))
    assert response.status == 200
    assert response.headers["content-type"].startswith("text/plain")
    assert b"curl -X PUT http://h/kv/greeting -d hello" in response.body
