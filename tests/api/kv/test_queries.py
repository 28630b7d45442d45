"""``GET /kv/{key}?revision=`` and ``?wait=``."""

from __future__ import annotations

from functools import partial

import gevent
import pytest
from falcon.testing import Result as Response
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.api.http.request_headers import ConditionHeaders
from anchor.api.kv.preconditions import parse_read_conditions
from anchor.api.kv.queries import LongPoll
from anchor.fsm import encode_delete, encode_put
from anchor.node.consistency import Consistency
from anchor.replica.errors import Stopping
from tests.support.api.both_parsers import fast_request
from tests.support.api.serving import Server
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


@pytest.fixture
def client(store: NodeStore) -> TestClient:
    return TestClient(create_app(as_plain_node(store)))


def request(client: TestClient, method: str, target: str) -> Response:
    """Send a request with this raw target."""
    return client.simulate_request(method, target, extras={"RAW_URI": target})


def test_a_key_is_read_at_an_earlier_revision(client: TestClient) -> None:
    """X-Revision names that revision, also on errors."""
    for value in (b"1", b"2"):
        client.simulate_put("/kv/k", body=value)
    client.simulate_delete("/kv/k")
    client.simulate_put("/kv/k", body=b"5")
    result = [request(client, "GET", f"/kv/k?revision={n}") for n in range(1, 6)]
    assert [each.content if each.status_code == 200 else None for each in result] == [
        None, b"1", b"2", None, b"5",
    ]  # fmt: skip
    assert [each.headers["x-revision"] for each in result] == ["1", "2", "3", "4", "5"]
    assert result[3].json["deleted_revision"] == 4
    assert "deleted_revision" not in result[0].json
    unmet = client.simulate_get(
        "/kv/k", headers={"If-Match": '"9"'}, extras={"RAW_URI": "/kv/k?revision=2"}
    )
    assert (unmet.status_code, unmet.headers["x-revision"]) == (412, "2")
    keys = client.simulate_get("/kv", query_string="revision=3").json["entries"]
    assert [(each["key"], each["mod_revision"]) for each in keys] == [("k", 3)]
    lines = client.simulate_get(
        "/kv", query_string="revision=2", headers={"Accept": "application/x-ndjson"}
    )
    assert lines.text == '{"key":"k","value":"1"}\n'
    assert lines.headers["x-revision"] == "2"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("query", "status", "code"),
    [
        ("revision=9", 400, "future_revision"),
        ("revision=2", 410, "compacted"),
        ("revision=0", 400, "bad_request"),
        ("revision=-1", 400, "bad_request"),
        ("revision=3&wait=1", 400, "bad_request"),
        ("revision=3&since=3", 400, "bad_request"),
        ("since=3", 400, "bad_request"),
        ("wait=1&since=0", 400, "bad_request"),
        ("wait=1&since=2", 410, "compacted"),
        ("wait=1&since=9", 400, "future_revision"),
        ("wait=5%20moments", 400, "bad_request"),
        ("wait=-1", 400, "bad_request"),
        ("ttl=5", 400, "bad_request"),
        ("revision=3&revision=3", 400, "bad_request"),
        ("", 400, "bad_request"),
    ],
)
def test_an_invalid_query_is_rejected(
    client: TestClient, query: str, status: int, code: str
) -> None:
    """A query is never treated as part of the key."""
    for _ in range(3):
        client.simulate_put("/kv/k", body=b"v")
    client.simulate_post("/compact", body='{"revision": 3}')
    response = request(client, "GET", f"/kv/k?{query}")
    assert (response.status_code, response.json["code"]) == (status, code)
    assert response.json.get("oldest_revision") == (3 if code == "compacted" else None)


def test_a_write_with_an_unescaped_question_mark_is_rejected(client: TestClient) -> None:
    assert request(client, "PUT", "/kv/what?").status_code == 400
    assert request(client, "PUT", "/kv/what?wait=5").status_code == 400
    assert request(client, "DELETE", "/kv/what?wait=5").status_code == 400
    assert client.simulate_get("/kv").json["entries"] == []


@pytest.mark.system
@pytest.mark.parametrize(
    ("seen", "status"), [("{etag}", 304), ('"1"', 200), (None, 200)], ids=["same", "other", "none"]
)
def test_a_long_poll_returns_the_current_state_on_timeout(
    server: Server, seen: str | None, status: int
) -> None:
    """That is 304 if the client has the current ETag."""
    with server.client() as client:
        etag = client.exchange(fast_request("PUT", "wait", b"v")).headers["etag"]
        known = () if seen is None else (f"If-None-Match: {seen.format(etag=etag)}",)
        response = client.exchange(fast_request("GET", "wait?wait=100ms", None, *known))
        assert response.status == status
        assert client.exchange(fast_request("GET", "not-there?wait=100ms")).status == 404


def test_since_reports_changes_made_before_the_request(client: TestClient) -> None:
    client.simulate_put("/kv/other", body=b"v")  # makes revision 2
    client.simulate_put("/kv/k", body=b"v")
    client.simulate_put("/kv/k", body=b"w")
    client.simulate_delete("/kv/k")
    client.simulate_put("/kv/other", body=b"w")
    result = [request(client, "GET", f"/kv/k?wait=30s&since={since}") for since in (3, 4)]
    assert [(each.status_code, each.headers["x-revision"]) for each in result] == [(404, "6")] * 2
    assert request(client, "GET", "/kv/k?wait=0&since=5").status_code == 404
    client.simulate_put("/kv/k", body=b"x")
    assert request(client, "GET", "/kv/k?wait=30s&since=6").content == b"x"


@pytest.mark.costly
@pytest.mark.parametrize("known", [True, False])
@pytest.mark.parametrize("happens", ["made", "changed", "deleted", "others change", "the end"])
def test_a_long_poll_returns_when_its_key_is_created_changed_or_deleted(
    store: NodeStore, *, known: bool, happens: str
) -> None:
    """Changes to other keys do not end it."""
    write = partial(store.write, key=b"k", timeout_seconds=1.0)
    if happens != "made":
        write(encode_put(b"k", b"1"))
    mod_index = store.state.applied_index
    conditions = (
        parse_read_conditions(ConditionHeaders(None, b'"%d"' % mod_index)) if known else None
    )
    long_poll = LongPoll(store, b"k", conditions, None, None)
    response = gevent.spawn(long_poll.wait, Consistency.LINEARIZABLE, 1.0, 10.0)
    gevent.idle()
    assert store.watches.has_subscribers
    if happens == "the end":
        store.watches.cancel_all(Stopping("it stops"))
        with pytest.raises(Stopping):
            response.get(timeout=60)
        return
    write(encode_put(b"other", b"1"))
    gevent.idle()
    assert not response.ready()
    write(encode_delete(b"k") if happens == "deleted" else encode_put(b"k", b"2"))
    result, revision = response.get(timeout=60)
    assert revision == store.state.revision
    assert (result and result.value) == (None if happens == "deleted" else b"2")
    assert not store.watches.has_subscribers


def test_a_long_poll_reports_the_revision_of_its_value(
    client: TestClient, store: NodeStore
) -> None:
    """Otherwise a client that passes it as ``since`` would miss the changes in between."""

    def write_during_every_read(_key: bytes) -> None:
        store.before = lambda _: None
        store.write(encode_put(b"k", b"%d" % (store.state.revision + 1)), b"k", 1)
        store.before = write_during_every_read

    store.write(encode_put(b"k", b"first"), b"k", 1)
    store.before = write_during_every_read
    response = request(client, "GET", f"/kv/k?wait=1s&since={store.state.revision}")
    assert response.text == response.headers["x-revision"]


@pytest.mark.parametrize(
    ("method", "target", "status", "suggested"),
    [
        ("GET", "/kv/a%26b/", 404, "/kv?prefix=a%26b/"),
        ("GET", "/kv/a%26b/?recurse", 400, "/kv?prefix=a%26b/"),
        ("GET", "/kv/a%26b?dc=one&keys=true", 400, "/kv?prefix=a%26b"),
        ("DELETE", "/kv/a%26b/?recurse", 400, "/kv?prefix=a%26b/"),
    ],
)
def test_a_request_for_a_directory_gets_a_hint_that_works(
    client: TestClient, method: str, target: str, status: int, suggested: str
) -> None:
    request(client, "PUT", "/kv/a%26b/k")
    response = request(client, method, target)
    assert response.status_code == status
    assert response.json["hint"].endswith(f"use {method} {suggested}")
    followed = request(client, method, suggested)
    if method == "GET":
        assert "a&b/k" in followed.text
    else:
        assert request(client, "GET", "/kv/a%26b/k").status_code == 404


@pytest.mark.parametrize(
    ("method", "target"), [("GET", "/kv/a"), ("DELETE", "/kv/a/?cas=3"), ("PUT", "/kv/a/?recurse")]
)
def test_other_errors_have_no_hint(client: TestClient, method: str, target: str) -> None:
    assert "hint" not in request(client, method, target).json
