"""The Falcon application on a single node: keys, routes and membership."""

from __future__ import annotations

import json
import logging
from unittest.mock import Mock

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.api.limits import Limits
from anchor.node.consistency import Consistency
from anchor.replica import errors
from anchor.transport import TargetMember
from tests.api.problems import problem
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


@pytest.fixture
def client(store: NodeStore) -> TestClient:
    """Return a client of an application on that store."""
    return TestClient(
        create_app(as_plain_node(store), Limits(request_timeout=1.5, membership_timeout=2.5))
    )


# --------------------------------------------------------------------------- keys


@pytest.mark.parametrize("method", ["PUT", "POST"])
def test_a_write_returns_ok_and_its_etag(client: TestClient, store: NodeStore, method: str) -> None:
    response = client.simulate_request(method, "/kv/k", body=b"\0value")
    assert (response.status_code, response.content) == (200, b"OK")
    assert response.headers["etag"] == '"3"'
    assert store.values[b"k"].value == b"\0value"
    assert store.calls == [("write", b"k", 1.5)]


def test_a_read_returns_the_value_and_the_node_state(client: TestClient, store: NodeStore) -> None:
    """The response must not be cached, because a cache would serve stale values."""
    client.simulate_put("/kv/k", body=b"value")
    store.advance_to(9)
    response = client.simulate_get("/kv/k")
    assert (response.status_code, response.content) == (200, b"value")
    assert response.headers == {
        "content-type": "application/octet-stream",
        "cache-control": "no-store",
        "content-length": "5",
        "etag": '"3"',
        "vary": "Accept",
        "x-content-type-options": "nosniff",
        "x-revision": "2",
        "x-applied-index": "9",
        "x-consistency": "linearizable",
        "x-raft-leader": "node1",
        "x-raft-term": "2",
    }


def test_an_empty_value_differs_from_a_missing_key(client: TestClient) -> None:
    client.simulate_put("/kv/k", body=b"")
    assert client.simulate_get("/kv/k").status_code == 200
    assert client.simulate_get("/kv/other").status_code == 404


def test_deleting_a_missing_key_succeeds(client: TestClient) -> None:
    """That makes a retry safe."""
    client.simulate_put("/kv/k", body=b"value")
    for _ in range(2):
        response = client.simulate_delete("/kv/k")
        assert (response.status_code, response.content) == (200, b"OK")
        assert "etag" not in response.headers
    assert problem(client.simulate_get("/kv/k")) == (404, "not_found")


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize("consistency", list(Consistency))
def test_the_consistency_header_is_used_and_echoed(
    client: TestClient, store: NodeStore, consistency: Consistency
) -> None:
    response = client.simulate_get("/kv/k", headers={"X-Consistency": consistency.value})
    assert response.headers["x-consistency"] == consistency.value
    assert store.calls == [("read", b"k", consistency, 1.5, None)]


def test_an_unknown_consistency_is_rejected(client: TestClient, store: NodeStore) -> None:
    response = client.simulate_get("/kv/k", headers={"X-Consistency": "eventual"})
    assert problem(response) == (400, "bad_request")
    assert "linearizable, lease, stale" in response.json["detail"]
    assert not store.calls


@pytest.mark.costly
@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE", "PATCH"])
@pytest.mark.parametrize("leader", ["node1", None])
def test_error_responses_include_the_node_state(
    client: TestClient, store: NodeStore, method: str, leader: str | None
) -> None:
    store.state.leader_id = leader
    store.error = errors.NoLeader("no leader was found in time")
    response = client.simulate_request(method, "/kv/k")
    assert response.headers["x-applied-index"] == "2"
    assert response.headers["x-raft-leader"] == (leader or "")
    assert response.headers["x-raft-term"] == "2"
    assert response.json["leader"] == leader
    assert ("x-consistency" in response.headers) == (method == "GET")


def test_the_cached_leader_headers_follow_a_change(client: TestClient, store: NodeStore) -> None:
    client.simulate_get("/kv/k")
    store.state.leader_id, store.state.term = "node2", 4
    response = client.simulate_get("/kv/k")
    assert (response.headers["x-raft-leader"], response.headers["x-raft-term"]) == ("node2", "4")


def test_a_leader_id_cannot_inject_headers(client: TestClient, store: NodeStore) -> None:
    store.state.leader_id = "a\r\nX-Evil: 1 é"
    response = client.simulate_get("/kv/k")
    assert response.headers["x-raft-leader"] == "a??X-Evil:?1??"
    assert "x-evil" not in response.headers


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize(
    ("error", "status", "code", "retryable"),
    [
        (errors.NoLeader("x"), 503, "no_leader", True),
        (errors.RequestTimeout("x"), 504, "timeout", True),
        (errors.CommitUnknown("x"), 504, "commit_unknown", False),
        (errors.Overloaded("x"), 503, "overloaded", True),
        (errors.DiskFull("x"), 507, "disk_full", True),
        (errors.Stopping("x"), 503, "stopping", True),
        (errors.Removed("x"), 410, "removed", False),
        (errors.WrongCluster("x"), 503, "wrong_cluster", True),
        (errors.MembershipError("x", "unreachable"), 422, "unreachable", False),
        (errors.NodeError("x"), 500, "internal", False),
    ],
)
@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
def test_node_errors_keep_their_status_code_and_retryability(
    client: TestClient,
    store: NodeStore,
    error: errors.NodeError,
    status: int,
    code: str,
    retryable: bool,  # noqa: FBT001
    method: str,
) -> None:
    store.error = error
    response = client.simulate_request(method, "/kv/k")
    assert problem(response) == (status, code)
    assert response.json["retryable"] is retryable
    assert response.json["reason"] == "x"
    effect = "unknown" if code in {"commit_unknown", "internal"} and method != "GET" else "none"
    assert response.json["effect"] == effect
    assert ("nothing was done" in response.json["detail"]) <= (effect == "none")
    assert ("retry-after" in response.headers) == (status == 503)


def test_an_unexpected_error_is_logged_but_not_revealed(
    client: TestClient, store: NodeStore, caplog: pytest.LogCaptureFixture
) -> None:
    store.error = ZeroDivisionError("a secret")
    with caplog.at_level(logging.ERROR):
        assert problem(client.simulate_get("/kv/k")) == (500, "internal")
        assert problem(client.simulate_post("/remove", body='{"id": "n"}')) == (500, "internal")
    assert "secret" not in client.simulate_get("/kv/k").text
    assert caplog.text.count("ZeroDivisionError('a secret')") >= 2


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE"])
@pytest.mark.parametrize("name", ["If-Modified-Since", "If-Unmodified-Since"])
def test_conditions_on_time_are_ignored(client: TestClient, method: str, name: str) -> None:
    """RFC 9110 §13.1.3 and §13.1.4 require this for a resource without a date."""
    headers = {name: "Thu, 01 Jan 2026 00:00:00 GMT"}
    assert client.simulate_request(method, "/kv/k", headers=headers, body=b"v").status_code == 200


def test_a_partial_put_is_rejected(client: TestClient, store: NodeStore) -> None:
    """RFC 9110 §14.5: otherwise the part would replace the whole value."""
    response = client.simulate_put("/kv/k", headers={"Content-Range": "bytes 0-1/9"}, body=b"v")
    assert problem(response) == (400, "bad_request")
    assert not store.calls


# --------------------------------------------------------------------------- routes


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize(
    ("method", "path", "allow"),
    [
        ("PATCH", "/kv/k", "GET, HEAD, PUT, POST, DELETE"),
        ("TRACE", "/kv/k", "GET, HEAD, PUT, POST, DELETE"),
        ("OPTIONS", "/kv/k", "GET, HEAD, PUT, POST, DELETE"),
        ("POST", "/status", "GET, HEAD"),
        ("DELETE", "/status", "GET, HEAD"),
        ("GET", "/join", "POST"),
        ("PUT", "/remove", "POST"),
        ("DELETE", "/members", "GET, POST, HEAD"),
        ("GET", "/members/n1/promote", "POST"),
        ("PUT", "/leader", "GET, POST, HEAD"),
        ("POST", "/livez", "GET, HEAD"),
    ],
)
def test_a_wrong_method_gets_405_with_allow(
    client: TestClient, method: str, path: str, allow: str
) -> None:
    response = client.simulate_request(method, path)
    assert problem(response) == (405, "method_not_allowed")
    assert response.headers["allow"] == allow


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize(
    "path",
    [
        "//", "/k", "/kvx/k", "/status/", "/favicon.ico", "/../kv/k", "/members/", "/members/n1",
        "/members//promote", "/members/n1/promote/", "/members/a/b/promote", "/xmembers/n1/promote",
    ],
)  # fmt: skip
def test_an_unknown_route_is_not_found(client: TestClient, path: str) -> None:
    assert problem(client.simulate_get(path)) == (404, "not_found")


def test_status_returns_the_nodes_status_for_any_query(
    client: TestClient, store: NodeStore
) -> None:
    status = store.admin.status()
    store.admin.status = lambda: status  # its uptime would advance
    for query in ("", "pretty=1"):
        response = client.simulate_get("/status", query_string=query)
        assert response.json == status
        assert response.headers["content-type"] == "application/json"


def test_readiness_needs_a_leader_and_liveness_does_not(
    client: TestClient, store: NodeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert client.simulate_get("/readyz").status_code == 200
    monkeypatch.setattr(type(store.node.raft), "leader_id", property(lambda _: None), raising=False)
    assert problem(client.simulate_get("/readyz")) == (503, "no_leader")
    assert client.simulate_get("/livez").status_code == 200


# --------------------------------------------------------------------------- membership


def test_join_passes_its_fields_and_defaults_to_the_store(
    client: TestClient, store: NodeStore
) -> None:
    response = client.simulate_post("/join", body='{"id": "n2", "addr": "h:9002"}')
    assert (response.status_code, response.text) == (200, "OK")
    body = {"id": "n3", "addr": "[::1]:9003", "http_addr": "h.example:8003", "voter": False}
    assert client.simulate_post("/join", body=json.dumps(body)).status_code == 200
    assert store.calls == [
        ("add_member", "n2", "h:9002", "", True, 2.5),
        ("add_member", "n3", "[::1]:9003", "h.example:8003", False, 2.5),
    ]


def test_remove_passes_the_id_to_the_store(client: TestClient, store: NodeStore) -> None:
    assert client.simulate_post("/remove", body='{"id": "n2"}').status_code == 200
    assert store.calls == [("remove_member", "n2", 2.5)]


def test_members_and_leader_come_from_the_store(client: TestClient, store: NodeStore) -> None:
    assert client.simulate_get("/members").json == store.node.membership.members()
    response = client.simulate_get("/leader")
    assert response.json == {"leader_id": "node1", "http_address": "127.0.0.1:8001", "term": 2}
    store.admin.membership.leader = Mock(side_effect=errors.NoLeader("no leader is known here"))
    assert problem(client.simulate_get("/leader")) == (503, "no_leader")


def test_a_node_in_the_wrong_cluster_reports_no_leader(
    client: TestClient, store: NodeStore
) -> None:
    """A client that has several endpoints then tries the next one."""
    store.admin.status = lambda: {"wrong_cluster": "it is missed"}
    response = client.simulate_get("/leader")
    assert problem(response) == (503, "wrong_cluster")
    assert response.json["detail"] == "it is missed"


def test_a_member_list_is_an_array_or_an_object(client: TestClient, store: NodeStore) -> None:
    """Members are voters by default, and ``force`` is off."""
    listed = [{"id": "n1", "addr": "h:1"}, {"id": "n2", "addr": "h:2", "voter": False}]
    targets = [TargetMember("n1", "h:1"), TargetMember("n2", "h:2", voter=False)]
    for body in (listed, {"members": listed}, {"members": listed, "force": True}):
        response = client.simulate_post("/members", body=json.dumps(body))
        assert (response.status_code, response.text) == (200, "OK")
    assert store.calls == [
        ("replace_members", targets, False, 2.5),
        ("replace_members", targets, False, 2.5),
        ("replace_members", targets, True, 2.5),
    ]


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("3", "not a JSON object"),
        ("[3]", "a member is not a JSON object"),
        ("[]", "names no voter"),
        ("{}", "names no voter"),
        ('{"members": 3}', '"members" is not a list'),
        ('{"members": [], "forced": true}', 'no field "forced"'),
        ('[{"id": "n1", "addr": "h:1", "voter": false}]', "names no voter"),
        ('[{"id": "n1"}]', '"addr" is missing'),
        ('[{"id": "n1", "addr": "h:1"}, {"id": "n1", "addr": "h:2"}]', 'the same "id"'),
        ('[{"id": "n1", "addr": "h:1"}, {"id": "n2", "addr": "h:1"}]', 'the same "addr"'),
    ],
)
def test_an_invalid_member_list_is_rejected(
    client: TestClient, store: NodeStore, body: str, expected: str
) -> None:
    response = client.simulate_post("/members", body=body)
    assert problem(response) == (400, "bad_request")
    assert expected in response.json["detail"]
    assert not store.calls


def test_a_member_is_promoted_by_its_id_in_the_path(client: TestClient, store: NodeStore) -> None:
    for body in ("", "{}"):
        assert client.simulate_post("/members/n-1.x/promote", body=body).status_code == 200
    assert store.calls == [("promote", "n-1.x", 2.5)] * 2
    assert problem(client.simulate_post("/members/a%20b/promote")) == (400, "bad_request")
    assert problem(client.simulate_post("/members/n1/promote", body="[]")) == (400, "bad_request")


def test_a_leadership_transfer_takes_an_optional_target(
    client: TestClient, store: NodeStore
) -> None:
    for body in ('{"id": "n2"}', "{}", ""):
        response = client.simulate_post("/leader", body=body)
        assert (response.status_code, response.json["leader_id"]) == (200, "node1")
    assert [asked for asked in store.calls if asked[0] == "transfer_leadership"] == [
        ("transfer_leadership", "n2", 2.5),
        ("transfer_leadership", "", 2.5),
        ("transfer_leadership", "", 2.5),
    ]
    assert problem(client.simulate_post("/leader", body='{"to": "n2"}')) == (400, "bad_request")


def test_a_rejected_membership_change_reports_the_stores_reason(
    client: TestClient, store: NodeStore
) -> None:
    store.error = errors.MembershipError("n2 has another address", "id_in_use")
    response = client.simulate_post("/join", body='{"id": "n2", "addr": "h:1"}')
    assert problem(response) == (409, "id_in_use")
    assert response.json["detail"] == "n2 has another address; nothing was done"


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"", "not JSON"),
        (b"id=n2", "not JSON"),
        (b'{"id": "n2"', "not JSON"),
        (b'{"id": "n2"} x', "not JSON"),
        (b"\xff\xfe{}", "not JSON"),
        ('{"id": "n2"}'.encode("utf-16"), "not JSON"),
        (b'{"id": NaN}', "not JSON"),
        (b"[]", "not a JSON object"),
        (b'"id"', "not a JSON object"),
        (b"null", "not a JSON object"),
        (b"[" * 100_000, "nested too deep"),
        (b'{"id":' * 100_000, "nested too deep"),
        (b"[" * 60, "not JSON"),
        (b"{}", '"id" is missing'),
        (b'{"addr": "h:1"}', '"id" is missing'),
        (b'{"id": "n2"}', '"addr" is missing'),
        (b'{"id": 2, "addr": "h:1"}', '"id" is not a string'),
        (b'{"id": null, "addr": "h:1"}', '"id" is missing'),
        (b'{"id": {"a": 1}, "addr": "h:1"}', '"id" is not a string'),
        (b'{"id": "n2", "addr": ["h:1"]}', '"addr" is not a string'),
        (b'{"id": "n2", "addr": "h:1", "voter": 1}', '"voter" is not a boolean'),
        (b'{"id": "n2", "addr": "h:1", "voter": "true"}', '"voter" is not a boolean'),
        (b'{"id": "n2", "addr": "h:1", "address": "x"}', 'no field "address"'),
        (b'{"id": "n2", "id": "n3", "addr": "h:1"}', 'field "id" appears twice'),
        (b'{"id": "", "addr": "h:1"}', '"id" is not'),
        (b'{"id": "a b", "addr": "h:1"}', '"id" is not'),
        (b'{"id": "a\\nb", "addr": "h:1"}', '"id" is not'),
        (b'{"id": "n\\ud800", "addr": "h:1"}', '"id" is not'),
        (b'{"id": "%s", "addr": "h:1"}' % (b"n" * 65), '"id" is not'),
        (b'{"id": "n2", "addr": "h"}', '"addr" is not host:port'),
        (b'{"id": "n2", "addr": "h:0"}', '"addr" is not host:port'),
        (b'{"id": "n2", "addr": "h:65536"}', '"addr" is not host:port'),
        (b'{"id": "n2", "addr": "h:\xd9\xa1"}', '"addr" is not host:port'),
        (b'{"id": "n2", "addr": "http://h:1"}', '"addr" is not host:port'),
        (b'{"id": "n2", "addr": ":1"}', '"addr" is not host:port'),
        (b'{"id": "n2", "addr": "h:1", "http_addr": ""}', '"http_addr" is not host:port'),
    ],
)
def test_an_invalid_join_is_rejected_with_the_field_name(
    client: TestClient, store: NodeStore, body: bytes, expected: str
) -> None:
    response = client.simulate_post("/join", body=body)
    assert problem(response) == (400, "bad_request")
    assert expected in response.json["detail"]
    assert not store.calls


def test_an_oversized_body_is_rejected_before_parsing(client: TestClient, store: NodeStore) -> None:
    response = client.simulate_post("/join", body=b" " * ((1 << 20) + 1))
    assert problem(response) == (413, "body_too_large")
    response = client.simulate_put("/kv/k", body=b" " * ((3 << 19) + 1))
    assert problem(response) == (413, "value_too_large")
    assert not store.calls
