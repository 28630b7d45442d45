"""A request gets the same response whether the event loop or a greenlet submits it."""

from __future__ import annotations

import pytest

from tests.api.auth.support import status_as
from tests.api.net.clients import get, put, request
from tests.support.api.serving import SLEEPS, Client, serving

pytestmark = pytest.mark.system


@pytest.mark.parametrize("size", [1, 20_000, 70_000, 500_000])
def test_single_and_pipelined_reads_get_the_same_response(client: Client, size: int) -> None:
    """The first of two pipelined requests is served by the greenlet, as is a large response."""
    value = b"x" * size
    assert client.exchange(put("sized", value)).status == 200
    single = client.exchange(get("sized"))
    first, second = client.exchange(get("sized") * 2), client.read()
    assert single.body == first.body == second.body == value
    assert single.headers | {"date": ""} == first.headers | {"date": ""}
    assert client.exchange(get("absent")).status == 404


def test_conditional_writes_are_applied_once_or_rejected(client: Client) -> None:
    session = client.exchange(request("POST", "/sessions")).problem["session"]

    def in_session(key: str, sequence: int) -> bytes:
        lines = f"X-Session: {session}", f"X-Sequence: {sequence}", f"X-Acked: {sequence - 1}"
        return put(key, b"v", *lines)

    assert client.exchange(in_session("first", 1)).status == 200
    for write in (in_session("second", 2), put("by-key", b"v", "Idempotency-Key: once")):
        applied, replayed = client.exchange(write), client.exchange(write)
        assert (applied.status, applied.headers.get("x-replayed")) == (200, None)
        assert replayed.headers["etag"] == applied.headers["etag"]
        assert replayed.headers["x-replayed"] == "true"
    rejected = {
        "reused": (in_session("reused", 2), "sequence_reused"),
        "gap": (in_session("gap", 9), "sequence_gap"),
        "absent": (put("absent", b"v", "If-Match: *"), "precondition_failed"),
    }
    for key, (write, code) in rejected.items():
        assert client.exchange(write).problem["code"] == code
        assert client.exchange(get(key)).status == 404


def test_a_permission_revoked_while_a_read_waits_is_enforced() -> None:
    """The watch refreshes the cached caller first, which must not hide the change from the read."""
    user = "sleep-1"  # may read that key, which takes a second
    with (
        serving({"TEST_USERS": f"{user},bob"}) as server,
        server.client() as watcher,
        server.client() as reader,
        server.client() as writer,
    ):
        fields = f"HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {user}\r\n\r\n"
        watcher.send(f"GET /watch?prefix={user} {fields}".encode())
        assert watcher.sock.recv(1 << 16).startswith(b"HTTP/1.1 200")
        reader.send(f"GET /kv/{user} {fields}".encode())
        assert server.wait_for_log(SLEEPS)
        assert status_as(writer, "bob", f"PUT /kv/expel-{user}", "x") == 200
        assert reader.read().status == 401
