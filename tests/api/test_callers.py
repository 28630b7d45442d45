"""Authorization on real connections: the fast path, the Falcon path and watches."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from tests.api.serving import Client, Server, serving

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Yield a server with three users."""
    with serving({"TEST_USERS": "ann,bob,eve"}) as running:
        yield running


def ask(client: Client, user: str, request: str, body: str = "", *, odd: bool = False) -> int:
    """Send a request as a user and return the status. ``via_falcon`` avoids the fast path."""
    lines = [f"{request} HTTP/1.1", "Host: h", f"Content-Length: {len(body)}"]
    lines += [f"Authorization: Bearer {user}"] if user else []
    lines += ["TE: trailers"] if odd else []
    return client.ask("\r\n".join([*lines, "", body]).encode()).status


@pytest.mark.parametrize("via_falcon", [False, True])
def test_each_request_of_a_connection_is_judged_by_its_own_token(
    client: Client, *, odd: bool
) -> None:
    """A proxy sends the requests of many users on one connection."""
    for user, other in (("ann", "bob"), ("bob", "ann"), ("ann", "bob")):
        assert ask(client, user, f"PUT /kv/{user}/k", "x", odd=odd) == 200
        assert ask(client, user, f"GET /kv/{user}/k", odd=odd) == 200
        assert ask(client, user, f"GET /kv/{other}/k", odd=odd) == 403
        assert ask(client, user, f"PUT /kv/{other}/k", "x", odd=odd) == 403
        assert ask(client, "", f"GET /kv/{user}/k", odd=odd) == 401
        assert ask(client, user + "x", f"GET /kv/{user}/k", odd=odd) == 401
        assert ask(client, "", "GET /livez", odd=odd) == 200


@pytest.mark.parametrize("via_falcon", [False, True])
def test_etcds_clients_are_refused_in_its_words_on_either_path(
    client: Client, *, odd: bool
) -> None:
    """They match the text, and decide on retries by the code."""
    for user, code, text in (("", 3, "user name is empty"), ("x", 16, "invalid auth token")):
        lines = ["POST /v3/kv/range HTTP/1.1", "Host: h", "Content-Length: 2"]
        lines += [f"Authorization: {user}"] if user else []
        lines += ["TE: trailers"] if odd else []
        answer = client.ask("\r\n".join([*lines, "", "{}"]).encode())
        what = f"etcdserver: {text}"
        assert answer.problem == {"error": what, "message": what, "code": code}
        assert not [name for name in answer.headers if name.startswith("x-")]


def test_each_user_has_idempotency_keys_of_his_own(client: Client) -> None:
    for user in ("ann", "bob", "eve"):
        fields = f"Host: h\r\nAuthorization: Bearer {user}\r\nIdempotency-Key: same"
        written = f"PUT /kv/{user}/once HTTP/1.1\r\n{fields}\r\nContent-Length: 1\r\n\r\nx".encode()
        done, again = client.ask(written), client.ask(written)
        assert done.status == 200
        assert [each.headers.get("x-replayed") for each in (done, again)] == [None, "true"]


def test_what_was_taken_back_binds_with_the_next_request_of_a_connection() -> None:
    """Even if the connection has been using that token, on either path."""
    with (
        serving({"TEST_USERS": "ann,bob"}) as server,
        server.client() as ann,
        server.client() as bob,
    ):
        for odd in (False, True, False):
            assert ask(ann, "ann", "PUT /kv/ann", "x", odd=odd) == 200
            assert ask(ann, "ann", "GET /kv/ann", odd=odd) == 200
            assert ask(ann, "bob", "GET /kv/ann", odd=odd) == 403
        assert ask(ann, "ann", "GET /kv/ann") == 200
        assert ask(bob, "bob", "PUT /kv/expel-ann", "x") == 200
        assert ask(ann, "ann", "GET /kv/ann") == 401
        assert ask(ann, "ann", "PUT /kv/ann", "x") == 401


def test_who_loses_a_right_is_told_of_no_later_change() -> None:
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
        told = b""
        number = 0
        while b"seen" not in told:
            number += 1
            assert ask(writer, "ann", f"PUT /kv/ann{number}", "seen") == 200
            told += watcher.sock.recv(1 << 16)
        assert ask(writer, "bob", "PUT /kv/expel-ann", "x") == 200
        while piece := watcher.sock.recv(1 << 16):
            told += piece
        assert json.loads(told.splitlines()[-1])["error"] == "unauthenticated"
        assert waiter.read().status == 401
