"""The health and version endpoints."""

from __future__ import annotations

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.node.monitoring.health import Check
from anchor.settings import VERSION
from tests.api.fakes import FakeStore


@pytest.fixture
def store() -> FakeStore:
    """Return the store of a leader."""
    return FakeStore()


@pytest.fixture
def client(store: FakeStore) -> TestClient:
    return TestClient(create_app(store), headers={"Host": "h"})


def test_a_node_that_is_fit_says_ok(client: TestClient) -> None:
    for path in ("/livez", "/readyz"):
        answer = client.simulate_get(path)
        assert (answer.status_code, answer.text) == (200, "OK")
    answer = client.simulate_get("/readyz?verbose")
    assert (answer.status_code, answer.text) == (200, "[+] leader: node1 leads term 3\n")


def test_a_node_that_is_not_says_why(client: TestClient, store: FakeStore) -> None:
    store.checks = [
        Check("membership", True, "this node is a voter"),
        Check("leader", False, "no leader is known here", "no_leader"),
        Check("disk", False, "the disk is full"),
    ]
    answer = client.simulate_get("/readyz")
    assert answer.status_code == 503
    assert answer.json["code"] == "no_leader"
    assert answer.json["detail"] == "no leader is known here; the disk is full"
    assert answer.json["retryable"]
    answer = client.simulate_get("/readyz?verbose")
    assert answer.status_code == 503
    assert answer.text.splitlines() == [
        "[+] membership: this node is a voter",
        "[-] leader: no leader is known here",
        "[-] disk: the disk is full",
    ]
    assert client.simulate_get("/livez").status_code == 200


@pytest.mark.parametrize("code", ["removed", "wrong_cluster"])
def test_who_is_out_of_the_cluster_need_not_be_asked_again(
    client: TestClient, store: FakeStore, code: str
) -> None:
    """It needs an operator."""
    store.checks = [Check("membership", False, "why", code)]
    answer = client.simulate_get("/readyz")
    assert (answer.status_code, answer.json["code"], answer.json["retryable"]) == (503, code, False)
    assert "retry-after" not in answer.headers


def test_the_version_is_told(client: TestClient) -> None:
    found = client.simulate_get("/version").json
    assert found["version"] == VERSION
    assert found["oldest_protocol"] <= found["newest_protocol"]


def test_etcds_clients_find_a_version_they_know(client: TestClient) -> None:
    """Clients of etcd choose the API path by it."""
    found = client.simulate_get("/version").json
    for name in ("etcdserver", "etcdcluster"):
        major, minor, _ = map(int, found[name].split("."))
        assert (major, minor) == (3, 5)


def test_health_is_told_as_etcd_tells_it(client: TestClient, store: FakeStore) -> None:
    """Some probes search for a substring."""
    answer = client.simulate_get("/health")
    assert (answer.status_code, answer.text) == (200, '{"health":"true","reason":""}')
    store.leader_id = None
    answer = client.simulate_get("/health?serializable=true")
    assert answer.status_code == 503
    assert answer.text == '{"health":"false","reason":"no leader is known here"}'
