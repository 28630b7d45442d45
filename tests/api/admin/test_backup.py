"""``GET /snapshot``: a chunked response with a deadline for each chunk."""

from __future__ import annotations

import time
from contextlib import suppress

import pytest

from tests.support.api.admin import open_backups
from tests.support.api.served_store import CHUNK_BYTES
from tests.support.api.serving import Client, Server, serving
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

HEAD = b"%s /snapshot%s HTTP/1.1\r\nHost: h\r\n%s\r\n"


def snapshot_request(method: bytes = b"GET", query: bytes = b"", fields: bytes = b"") -> bytes:
    """Return the bytes of a request."""
    return HEAD % (method, query, fields)


def read_chunks(client: Client) -> tuple[str, list[bytes]]:
    """Read a chunked response and return its head and chunks."""
    reader = client.sock.makefile("rb")
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        line = reader.readline()
        assert line
        head += line
    chunks = []
    while size := int(reader.readline(), 16):
        chunks.append(reader.read(size))
        assert reader.readline() == b"\r\n"
    assert reader.readline() == b"\r\n"
    return head.decode(), chunks


def test_a_backup_is_chunked_and_names_its_index_and_consistency(client: Client) -> None:
    """The connection can be reused afterwards."""
    client.send(snapshot_request())
    head, chunks = read_chunks(client)
    assert head.startswith("HTTP/1.1 200 OK\r\n")
    for line in (
        "Content-Type: application/octet-stream",
        "Transfer-Encoding: chunked",
        "X-Applied-Index: 7",
        "X-Consistency: linearizable",
        "X-Raft-Leader: node1",
        'Content-Disposition: attachment; filename="anchor-c1u57e4-7.backup"',
    ):
        assert line in head.splitlines()
    assert "Content-Length" not in head
    assert chunks == [b"1" * CHUNK_BYTES, b"2" * CHUNK_BYTES, b"3" * CHUNK_BYTES]
    assert client.exchange(b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n").status == 200


def test_head_sends_no_body_and_no_length(client: Client) -> None:
    response = client.exchange(snapshot_request(b"HEAD"), head=True)
    assert response.status == 200
    assert response.headers["x-applied-index"] == "7"
    assert "content-length" not in response.headers
    assert client.exchange(b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n").status == 200


def test_a_backup_honours_the_consistency_header_and_rejects_other_methods(client: Client) -> None:
    client.send(snapshot_request(fields=b"X-Consistency: stale\r\n"))
    assert "X-Consistency: stale" in read_chunks(client)[0]
    rejected = client.exchange(snapshot_request(fields=b"X-Consistency: fresh\r\n"))
    assert (rejected.status, rejected.problem["code"]) == (400, "bad_request")
    rejected = client.exchange(snapshot_request(b"POST", fields=b"Content-Length: 0\r\n"))
    assert (rejected.status, rejected.headers["allow"]) == (405, "GET, HEAD")


def test_a_backup_that_cannot_start_returns_a_problem(client: Client) -> None:
    client.exchange(b"PUT /kv/refuse-backups HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
    rejected = client.exchange(snapshot_request())
    assert (rejected.status, rejected.problem["code"]) == (503, "overloaded")
    client.exchange(b"DELETE /kv/refuse-backups HTTP/1.1\r\nHost: h\r\n\r\n")


def test_an_error_truncates_the_response_and_logs_one_line(server: Server) -> None:
    with server.client() as client:
        client.exchange(b"PUT /kv/break-backups HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
        client.send(snapshot_request())
        received = b""
        with suppress(ConnectionResetError):  # a reset also counts as the end
            while chunk := client.sock.recv(1 << 16):
                received += chunk
        assert received.count(b"1") >= CHUNK_BYTES
        assert not received.endswith(b"0\r\n\r\n")
    with server.client() as client:
        client.exchange(b"DELETE /kv/break-backups HTTP/1.1\r\nHost: h\r\n\r\n")
    eventually(
        "the error is logged",
        lambda: any("StorageError: the disk failed" in line for line in server.log),
    )


def test_a_stalled_client_is_disconnected() -> None:
    """It would keep the backup's state alive. Other clients are served meanwhile."""
    with (
        serving(send_timeout=1.0, min_bytes_per_second=10_000_000) as server,
        server.client() as slow,
        server.client() as other,
    ):
        other.exchange(b"PUT /kv/endless-backups HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
        started_at = time.monotonic()
        slow.send(snapshot_request())
        slow.sock.recv(1000)
        eventually("the backup is closed", lambda: not open_backups(other), 20)
        assert time.monotonic() - started_at > 0.5


def test_a_disconnect_releases_the_backup(server: Server) -> None:
    with server.client() as other:
        other.exchange(b"PUT /kv/endless-backups HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
        with server.client() as client:
            client.send(snapshot_request())
            client.sock.recv(1000)
            assert open_backups(other) == 1
        eventually("the backup is closed", lambda: open_backups(other) == 0)
        other.exchange(b"DELETE /kv/endless-backups HTTP/1.1\r\nHost: h\r\n\r\n")
