"""Authorization on real connections: the fast path, the Falcon path and watches."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator

import pytest

from tests.api.auth.support import status_as
from tests.support.api.serving import Client, Server, serving
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Yield a server with three users and an administrator."""
    with serving({"TEST_USERS": "ann,bob,eve", "TEST_ADMIN": "root"}) as running:
        yield running


@pytest.mark.parametrize("via_falcon", [False, True])
def test_each_request_on_a_connection_is_authorized_by_its_own_token(
    client: Client, *, via_falcon: bool
) -> None:
    """A proxy sends the requests of many users on one connection."""
    for user, other in (("ann", "bob"), ("bob", "ann"), ("ann", "bob")):
        assert status_as(client, user, f"PUT /kv/{user}/k", "x", via_falcon=via_falcon) == 200
        assert status_as(client, user, f"GET /kv/{user}/k", via_falcon=via_falcon) == 200
        assert status_as(client, user, f"GET /kv/{other}/k", via_falcon=via_falcon) == 403
        assert status_as(client, user, f"PUT /kv/{other}/k", "x", via_falcon=via_falcon) == 403
        assert status_as(client, "", f"GET /kv/{user}/k", via_falcon=via_falcon) == 401
        assert status_as(client, user + "x", f"GET /kv/{user}/k", via_falcon=via_falcon) == 401
        assert status_as(client, "", "GET /livez", via_falcon=via_falcon) == 200


@pytest.mark.parametrize("via_falcon", [False, True])
def test_etcd_clients_are_denied_with_etcd_errors_on_both_paths(
    client: Client, *, via_falcon: bool
) -> None:
    """They match the text, and decide on retries by the code."""
    for user, code, text in (("", 3, "user name is empty"), ("x", 16, "invalid auth token")):
        lines = ["POST /v3/kv/range HTTP/1.1", "Host: h", "Content-Length: 2"]
        lines += [f"Authorization: {user}"] if user else []
        lines += ["TE: trailers"] if via_falcon else []
        response = client.exchange("\r\n".join([*lines, "", "{}"]).encode())
        message = f"etcdserver: {text}"
        assert response.problem == {"error": message, "message": message, "code": code}
        assert not [name for name in response.headers if name.startswith("x-")]


def usage_of(server: Server, user: str) -> dict[str, object]:
    request = b"GET /users?usage=true HTTP/1.1\r\nHost: h\r\nAuthorization: root\r\n\r\n"
    users = json.loads(server.exchange(request).body)["users"]
    return next(each for each in users if each["name"] == user)["tokens"][0]["usage"]


@pytest.mark.parametrize(
    ("request_line", "body"),
    [
        ("GET /kv/ann/none", ""),
        ("PUT /kv/ann/used", "x"),
        ("POST /v3/kv/range", '{"key":"YW5u"}'),
        ("GET /kv?prefix=ann", ""),
    ],
)
def test_each_request_on_a_connection_is_a_use(
    server: Server, request_line: str, body: str
) -> None:
    with server.client() as first, server.client() as second:
        second.sock.close()
        second.sock = socket.create_connection(first.sock.getpeername(), 60, ("127.0.0.2", 0))
        for client in (first, second):
            assert status_as(client, "ann", "GET /") == 200
        # After a change of access, the fast parser's own token identifies the cached caller.
        assert status_as(first, "root", "POST /users/ann/tokens") == 201
        for client in (first, second) * 3:
            assert status_as(client, "ann", request_line, body) in {200, 404}
            assert usage_of(server, "ann")["address"] == client.sock.getsockname()[0]


@pytest.mark.parametrize(
    ("request_line", "body"),
    [
        ("GET /watch?prefix=eve", ""),
        ("GET /watch?prefix=eve&since=99999", ""),
        ("POST /v3/watch", '{"create_request":{"key":"ZXZl"}}'),
    ],
)
def test_a_stream_holds_its_token(server: Server, request_line: str, body: str) -> None:
    fields = f"Host: h\r\nAuthorization: eve\r\nContent-Length: {len(body)}"
    with server.client() as client:
        client.send(f"{request_line} HTTP/1.1\r\n{fields}\r\n\r\n{body}".encode())
        eventually("it is counted", lambda: usage_of(server, "eve")["watches"] == 1)
    eventually("it is released", lambda: usage_of(server, "eve")["watches"] == 0)


def test_idempotency_keys_are_scoped_to_their_user(client: Client) -> None:
    for user in ("ann", "bob", "eve"):
        fields = f"Host: h\r\nAuthorization: Bearer {user}\r\nIdempotency-Key: same"
        written = f"PUT /kv/{user}/once HTTP/1.1\r\n{fields}\r\nContent-Length: 1\r\n\r\nx".encode()
        first, again = client.exchange(written), client.exchange(written)
        assert first.status == 200
        assert [each.headers.get("x-replayed") for each in (first, again)] == [None, "true"]


def test_a_revocation_applies_to_the_next_request_on_a_connection() -> None:
    """Even if the connection has been using that token, on either path."""
    with (
        serving({"TEST_USERS": "ann,bob"}) as server,
        server.client() as ann,
        server.client() as bob,
    ):
        for via_falcon in (False, True, False):
            assert status_as(ann, "ann", "PUT /kv/ann", "x", via_falcon=via_falcon) == 200
            assert status_as(ann, "ann", "GET /kv/ann", via_falcon=via_falcon) == 200
            assert status_as(ann, "bob", "GET /kv/ann", via_falcon=via_falcon) == 403
        assert status_as(ann, "ann", "GET /kv/ann") == 200
        assert status_as(bob, "bob", "PUT /kv/expel-ann", "x") == 200
        assert status_as(ann, "ann", "GET /kv/ann") == 401
        assert status_as(ann, "ann", "PUT /kv/ann", "x") == 401


def test_a_revocation_ends_watches_and_long_polls_with_an_error() -> None:
    with (
        serving({"TEST_USERS": "ann,bob"}) as server,
        server.client() as writer,
        server.client() as watcher,
        server.client() as waiter,
    ):
        watcher.send(
            b"GET /watch?prefix=ann HTTP/1.0\r\nHost: h\r\nAuthorization: Bearer ann\r\n\r\n"
        )
        waiter.send(b"GET /kv/ann?wait=9s HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer ann\r\n\r\n")
        received = b""
        number = 0
        while b"seen" not in received:
            number += 1
            assert status_as(writer, "ann", f"PUT /kv/ann{number}", "seen") == 200
            received += watcher.sock.recv(1 << 16)
        assert status_as(writer, "bob", "PUT /kv/expel-ann", "x") == 200
        while chunk := watcher.sock.recv(1 << 16):
            received += chunk
        assert json.loads(received.splitlines()[-1])["error"] == "unauthenticated"
        assert waiter.read().status == 401
