"""The health and version endpoints."""

from __future__ import annotations

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.node.monitoring.health import Check
from anchor.replica.errors import RequestTimeout
from anchor.settings import VERSION
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


@pytest.fixture
def client(store: NodeStore) -> TestClient:
    """Return a client whose node reports ``store.checks``, once a test has set them."""
    store.admin.health = lambda: getattr(store, "checks", None) or store.node.health()
    return TestClient(create_app(as_plain_node(store)), headers={"Host": "h"})


def test_a_healthy_node_returns_ok_and_lists_checks_only_if_verbose(client: TestClient) -> None:
    for path in ("/livez", "/readyz"):
        response = client.simulate_get(path)
        assert (response.status_code, response.text) == (200, "OK")
    response = client.simulate_get("/readyz?verbose")
    assert response.status_code == 200
    assert response.text.splitlines() == [
        "[+] membership: this node is a voter",
        "[+] protocol: the cluster's protocol is not too old for this node",
        "[+] leader: node1 leads term 2",
        "[+] caught_up: 2 of 2 committed entries are applied",
        "[+] disk: the disk accepts writes",
        "[+] commit: this node is not a stalled leader",
        "[+] voters: this node waits for no other voter",
    ]


def test_an_unready_node_lists_all_failures_with_the_code_of_the_first(
    client: TestClient, store: NodeStore
) -> None:
    store.checks = [
        Check("membership", True, "this node is a voter"),
        Check("leader", False, "no leader is known here", "no_leader"),
        Check("disk", False, "the disk is full"),
    ]
    response = client.simulate_get("/readyz")
    assert response.status_code == 503
    assert response.json["code"] == "no_leader"
    assert response.json["detail"] == "no leader is known here; the disk is full"
    assert response.json["retryable"]
    response = client.simulate_get("/readyz?verbose")
    assert response.status_code == 503
    assert response.text.splitlines() == [
        "[+] membership: this node is a voter",
        "[-] leader: no leader is known here",
        "[-] disk: the disk is full",
    ]
    assert client.simulate_get("/livez").status_code == 200


@pytest.mark.parametrize("code", ["removed", "wrong_cluster"])
def test_a_node_outside_the_cluster_is_not_retryable(
    client: TestClient, store: NodeStore, code: str
) -> None:
    """It needs an operator."""
    store.checks = [Check("membership", False, "why", code)]
    response = client.simulate_get("/readyz")
    assert (response.status_code, response.json["code"], response.json["retryable"]) == (
        503,
        code,
        False,
    )
    assert "retry-after" not in response.headers


def test_version_reports_the_supported_protocols(client: TestClient) -> None:
    document = client.simulate_get("/version").json
    assert document["version"] == VERSION
    assert document["oldest_protocol"] <= document["newest_protocol"]


def test_version_reports_a_numeric_etcd_version(client: TestClient) -> None:
    """Clients of etcd choose the API path by it."""
    document = client.simulate_get("/version").json
    for name in ("etcdserver", "etcdcluster"):
        major, minor, _ = map(int, document[name].split("."))
        assert (major, minor) == (3, 6)


def test_health_matches_etcd_byte_for_byte(client: TestClient, store: NodeStore) -> None:
    """Some probes search for a substring."""
    response = client.simulate_get("/health")
    assert (response.status_code, response.text) == (200, '{"health":"true","reason":""}')
    store.state.leader_id = None
    response = client.simulate_get("/health")
    assert response.status_code == 503
    assert response.text == '{"health":"false","reason":"RAFT NO LEADER"}'


def test_health_fails_if_a_read_fails_and_names_no_member(client, store):
    store.error = RequestTimeout("node7 did not respond")
    response = client.simulate_get("/health")
    assert response.status_code == 503
    assert response.json["reason"] == "RANGE ERROR:etcdserver: request timed out"


def test_health_also_fails_if_the_node_is_not_ready(client, store):
    """A read can succeed on a leader whose disk hangs."""
    store.checks = [Check("disk", False, "the disk does not respond")]
    response = client.simulate_get("/health?exclude=NOSPACE")
    assert (response.status_code, response.json["reason"]) == (503, "the disk does not respond")
    assert client.simulate_get("/health?serializable=true").status_code == 200
    store.checks = [Check("disk", False, "the disk is full", etcd_name="NOSPACE")]
    assert client.simulate_get("/health?exclude=NOSPACE").status_code == 200
    store.checks = [Check("caught_up", False, "the periodic measurement lags behind the read")]
    assert client.simulate_get("/health").status_code == 200


def test_checks_are_selected_and_excluded_by_either_name(client, store):
    store.checks = [
        Check("membership", False, "joining"),
        Check("leader", False, "none", etcd_name="linearizable_read"),
        Check("disk", True, "fine"),
    ]
    for target, status in {
        "/readyz/disk": 200,
        "/readyz/leader": 503,
        "/readyz/linearizable_read": 503,
        "/readyz/nothing": 404,
        "/readyz?exclude=leader&exclude=": 503,
        "/readyz?exclude=leader&exclude=non_learner": 503,
        "/readyz?exclude=linearizable_read&exclude=membership": 200,
    }.items():
        assert (target, client.simulate_get(target).status_code) == (target, status)
