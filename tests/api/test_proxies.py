"""Behaviour behind HTTP/1.0 proxies and load balancers, and with many clients."""

from __future__ import annotations

import os
import signal
import socket
from contextlib import ExitStack

import pytest

from tests.api.serving import Client, Server, eventually, serving
from tests.api.test_snapshot import open_backups
from tests.api.test_sockets import get, put, request

EXPORT = b"GET /kv HTTP/1.0\r\nHost: h\r\nAccept: application/x-ndjson\r\n\r\n"


def received(client: Client) -> bytes:
    """Read until the server closes the connection. A reset raises."""
    pieces = []
    while piece := client.sock.recv(1 << 16):
        pieces.append(piece)
    return b"".join(pieces)


def test_lines_that_break_off_cannot_be_taken_for_all(client: Client, server: Server) -> None:
    """A normal close would look like a complete response."""
    client.ask(put("a", b"1"))
    with server.client() as whole:
        whole.send(EXPORT)
        assert b'{"key":"a","value":"1"}\n' in received(whole)
    client.ask(put("break", b"2"))
    with server.client() as broken:
        broken.send(EXPORT)
        with pytest.raises(ConnectionResetError):
            received(broken)
    client.ask(request("DELETE", "/kv/break"))


@pytest.mark.parametrize("how", ["kill", "too slow"])
def test_nor_can_those_of_a_node_that_is_killed_or_gives_up(how: str) -> None:
    with (
        serving(send_timeout=0.4, min_bytes_per_second=1 << 30) as server,
        server.client() as client,
    ):
        client.ask(put("endless-backups", b""))
        client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.send(b"GET /snapshot HTTP/1.0\r\nHost: h\r\n\r\n")
        assert client.sock.recv(100)
        if how == "kill":
            os.kill(server.worker_pid, signal.SIGKILL)
        else:
            with server.client() as other:
                assert eventually(lambda: open_backups(other) == 0)
        with pytest.raises(ConnectionResetError):
            received(client)


@pytest.mark.parametrize(
    "lines", [("Connection: TE, close", "TE: trailers"), ("Connection: te", "Connection: Close")]
)
def test_a_connection_is_closed_if_any_option_says_so(client: Client, lines: list[str]) -> None:
    """RFC 9112 §9.6."""
    answer = client.ask(get("none", *lines))
    assert answer.headers["connection"] == "close"
    assert client.at_end()


def test_a_value_and_its_document_have_one_tag_and_are_told_apart() -> None:
    """RFC 9110 §12.5.5."""
    with serving() as server, server.client() as client:
        client.ask(put("k", b"v"))
        raw, document = client.ask(get()), client.ask(get("k", "Accept: application/json"))
        assert raw.headers["etag"] == document.headers["etag"]
        assert raw.headers["vary"] == document.headers["vary"] == "Accept"
        assert client.ask(get("k", f"If-None-Match: {raw.headers['etag']}")).headers["vary"]


def test_who_asks_nothing_makes_room_where_places_are_scarce() -> None:
    with serving(max_connections=8, crowded_idle_timeout=0.2) as server:
        idle = [server.client() for _ in range(8)]
        assert {client.ask(get("none")).status for client in idle} == {404}
        assert server.ask(get("none")).status == 503
        assert eventually(lambda: server.ask(get("none")).status == 404)
        for client in idle:
            client.sock.close()


def test_more_connections_than_open_files_cost_one_line() -> None:
    """Clients are served again once descriptors are free."""
    with serving({"TEST_OPEN_FILES": "64"}) as server, ExitStack() as crowd:
        # Connect all at once, or the first would be rejected before the last arrive.
        os.kill(server.worker_pid, signal.SIGSTOP)
        first, *_, last = [crowd.enter_context(server.client()) for _ in range(100)]
        os.kill(server.worker_pid, signal.SIGCONT)
        said = "WARNING cannot take more connections for now: Too many open files"
        assert eventually(lambda: any(line.startswith(said) for line in server.log))
        first.sock.close()
        assert last.ask(get("none")).status in {404, 503}
        assert sum("Too many open files" in line for line in server.log) == 1
        assert not any("Traceback" in line for line in server.log)


def test_the_first_page_says_what_is_here(client: Client) -> None:
    answer = client.ask(request("GET", "/"))
    assert answer.status == 200
    assert answer.headers["content-type"].startswith("text/plain")
    assert b"curl -X PUT http://h/kv/greeting -d hello" in answer.body
