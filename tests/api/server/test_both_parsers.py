"""The fast parser and Gunicorn's must give the same responses, apart from hop-by-hop headers."""

from __future__ import annotations

import json
import re
from urllib.parse import quote_from_bytes

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.support.api.both_parsers import (
    REWRITES,
    SAME_ON_BOTH,
    Rewrite,
    comparable,
    fast_request,
    is_fast_path,
    request,
    with_absolute_target,
    with_te,
)
from tests.support.api.serving import Client, Response, Server
from tests.support.scale import scaled

pytestmark = pytest.mark.system


def unchanged(payload: bytes) -> bytes:
    """Leave the request to the fast parser."""
    return payload


def open_session(client: Client) -> str:
    """Open a session and return its id."""
    response = client.exchange(request("POST", "/sessions"))
    assert response.status == 201
    return str(json.loads(response.body)["session"])


@pytest.mark.parametrize("rewrite", REWRITES)
@pytest.mark.parametrize("payload", SAME_ON_BOTH)
def test_both_parsers_give_the_same_response(
    client: Client, payload: bytes, rewrite: Rewrite
) -> None:
    head = payload.startswith(b"HEAD")
    client.exchange(fast_request("PUT", "k", b"value"))
    fast = client.exchange(payload, head=head)
    other = client.exchange(rewrite(payload), head=head)
    assert is_fast_path(fast)
    assert not is_fast_path(other)
    assert comparable(fast) == comparable(other)


WITHOUT_CONDITIONS: tuple[str, ...] = ()


@pytest.mark.parametrize("rewrite", REWRITES)
@pytest.mark.parametrize("conditions", [WITHOUT_CONDITIONS, ("If-Match: *",)])
@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE"])
def test_both_parsers_give_the_same_write_response(
    client: Client, method: str, conditions: tuple[str, ...], rewrite: Rewrite
) -> None:
    """Only the index and the revision differ."""
    payload = fast_request(method, "w", None if method == "DELETE" else b"some value", *conditions)
    client.exchange(fast_request("PUT", "w", b"before"))
    fast = client.exchange(payload)
    client.exchange(fast_request("PUT", "w", b"before"))
    other = client.exchange(rewrite(payload))
    assert (fast.status, is_fast_path(fast), is_fast_path(other)) == (200, True, False)
    index = int(fast.headers["x-applied-index"])
    other_index = int(other.headers["x-applied-index"])
    lines, body = comparable(other)
    index_pattern = re.compile(rf'(X-Applied-Index: |ETag: "){other_index}\b')
    renumbered = [index_pattern.sub(rf"\g<1>{index}", line) for line in lines]
    revision_pattern = re.compile(rf"(X-Revision: ){other.headers['x-revision']}")
    renumbered = [
        revision_pattern.sub(rf"\g<1>{fast.headers['x-revision']}", line) for line in renumbered
    ]
    assert (renumbered, body) == comparable(fast)
    assert lines != renumbered


def without_index(response: Response) -> tuple[list[str], bytes]:
    """Like ``comparable``, without the index and the revision."""
    lines, body = comparable(response)
    varying = ("X-Applied-Index: ", "X-Revision: ")
    return [line for line in lines if not line.startswith(varying)], body


STATE_MACHINE_ERRORS = [
    (("X-Session: {session}", "X-Sequence: 9"), 409),
    (("X-Session: {session}", "X-Sequence: 1"), 409),
    (("X-Session: {closed}", "X-Sequence: 1"), 410),
    (("X-Session: {unknown}", "X-Sequence: 1"), 404),
    (("X-Session: {foreign}", "X-Sequence: 1"), 404),
    (("X-Session: {session}", "X-Sequence: 2", "X-Acked: 1", 'If-Match: "1"'), 422),
    (("Idempotency-Key: {session}", "If-Match: *"), 422),
    (('If-Match: "1"',), 412),
    (("If-None-Match: *",), 412),
]


@pytest.mark.parametrize("rewrite", REWRITES)
@pytest.mark.parametrize(("conditions", "status"), STATE_MACHINE_ERRORS)
@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_both_parsers_report_state_machine_errors_alike(
    client: Client, method: str, conditions: tuple[str, ...], status: int, rewrite: Rewrite
) -> None:
    session, closed = open_session(client), open_session(client)
    client.exchange(request("DELETE", f"/sessions/{closed}"))
    ids = {
        "session": session,
        "closed": closed,
        "unknown": "3" + session[1:],  # neither random nor reached by the log
        "foreign": session[:16] + "00000000" + session[24:],
    }
    client.exchange(fast_request("PUT", "k", b"1", f"X-Session: {session}", "X-Sequence: 1"))
    client.exchange(
        fast_request("PUT", "k", b"2", f"X-Session: {session}", "X-Sequence: 2", "X-Acked: 1")
    )
    client.exchange(fast_request("PUT", "k", b"3", f"Idempotency-Key: {session}"))
    lines = [line.format_map(ids) for line in conditions]
    payload = fast_request(method, "k", None if method == "DELETE" else b"v", *lines)
    fast, other = client.exchange(payload), client.exchange(rewrite(payload))
    assert (fast.status, is_fast_path(fast), is_fast_path(other)) == (status, True, False)
    assert without_index(fast) == without_index(other)
    assert client.exchange(fast_request("GET", "k")).body == b"3"


@pytest.mark.parametrize("first", [unchanged, with_te])
@pytest.mark.parametrize("rewrite", REWRITES)
@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE"])
@pytest.mark.parametrize("condition", [(), ("If-Match: *",), ("If-None-Match: *",)])
@pytest.mark.parametrize("with_session", [True, False])
def test_a_write_may_be_retried_through_the_other_parser(
    client: Client,
    first: Rewrite,
    rewrite: Rewrite,
    method: str,
    condition: tuple[str, ...],
    with_session: bool,  # noqa: FBT001
) -> None:
    """The retry gets the first response, marked as replayed, whether that was a success or not."""
    session = open_session(client)
    conditions = (
        (f"X-Session: {session}", "X-Sequence: 1")
        if with_session
        else (f"Idempotency-Key: {session}",)
    )
    client.exchange(fast_request("PUT", "k", b"before"))
    payload = fast_request(
        method, "k", None if method == "DELETE" else b"v", *conditions, *condition
    )
    response = client.exchange(first(payload))
    assert response.status == (412 if condition == ("If-None-Match: *",) else 200)
    assert "x-replayed" not in response.headers
    client.exchange(fast_request("PUT", "k", b"by another client"))
    fast, other = client.exchange(payload), client.exchange(rewrite(payload))
    assert (is_fast_path(fast), is_fast_path(other)) == (True, False)
    assert without_index(fast) == without_index(other)
    lines, body = without_index(response)
    assert without_index(fast) == ([lines[0], *sorted([*lines[1:], "X-Replayed: true"])], body)
    assert client.exchange(fast_request("GET", "k")).body == b"by another client"


@pytest.mark.parametrize("rewrite", [unchanged, *REWRITES])
@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_a_304_has_no_body(client: Client, method: str, rewrite: Rewrite) -> None:
    """It has no length either, and the connection serves the next request."""
    etag = client.exchange(fast_request("PUT", "k", b"value")).headers["etag"]
    payload = rewrite(fast_request(method, "k", None, f"If-None-Match: {etag}"))
    client.send(payload + payload + fast_request("GET", "k"))
    for _ in range(2):
        response = client.read()
        assert (response.status, response.headers["etag"]) == (304, etag)
        assert not {"content-length", "content-type", "transfer-encoding"} & set(response.headers)
    assert client.read().body == b"value"


@pytest.mark.parametrize(
    "line",
    [
        "Expect: 100-continue",
        "Upgrade: h2c",
        "Connection: upgrade",
        "Connection: close, keep-alive",
        "TE: trailers",
        "Trailer: x",
        "If-None-Match: *\r\nIf-None-Match: *",
        "Content-Length: 1",
        "X-Consistency: stale\r\nX-Consistency: lease",
    ],
)
def test_unusual_headers_go_to_gunicorn(server: Server, line: str) -> None:
    """These could change the meaning or the framing of the message."""
    assert not is_fast_path(server.exchange(fast_request("GET", "none", None, line) + b"x"))


keys = st.binary(min_size=1, max_size=40) | st.sampled_from(
    [b"/", b"..", b"../../etc/passwd", b"\0", b"\r\nX: y", b"a/../b", b"\xff\xfe", b"%2F", b"a?b#c"]
)


def escaped(key: bytes, keep: str) -> str:
    """Percent-encode a key, keeping some characters as they are."""
    return quote_from_bytes(key, safe=keep)


@given(key=keys, value=st.binary(max_size=200), keep=st.sampled_from(["", "/", "/:@!$&'()*+,;=~"]))
@settings(
    max_examples=scaled(50),
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
def test_any_key_comes_back_byte_for_byte(
    server: Server, key: bytes, value: bytes, keep: str
) -> None:
    with server.client() as client:
        for number, rewrite in enumerate([unchanged, *REWRITES]):
            written = value + bytes([number])
            assert (
                client.exchange(rewrite(fast_request("PUT", escaped(key, keep), written))).status
                == 200
            )
            for back in (unchanged, with_te, with_absolute_target):
                response = client.exchange(back(fast_request("GET", escaped(key, ""))))
                assert (response.status, response.body) == (200, written)
        assert (
            client.exchange(fast_request("DELETE", "".join(f"%{byte:02x}" for byte in key))).status
            == 200
        )
        assert client.exchange(fast_request("GET", escaped(key, ""))).status == 404
