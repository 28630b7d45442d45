"""The HTTP API of a healthy cluster. Every node accepts every request."""

from __future__ import annotations

import json
from urllib.parse import quote

import pytest

from anchor.settings import MAX_VALUE_BYTES
from tests.support.cluster.processes import Cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

ODD_KEYS = [
    b"plain",
    b"with/slashes/in it",
    b"../../etc/passwd",
    b"nul\x00in the middle",
    b"line\r\nX-Injected: yes",
    b"\xff\xfe not utf-8",
    b"%2F is not decoded twice",
    b"q?and#",
]


@pytest.mark.parametrize("writer", range(3))
def test_write_through_any_node_is_readable_on_every_other(cluster: Cluster, writer: int) -> None:
    for round_ in range(10):
        value = f"{writer}-{round_}".encode()
        assert cluster.nodes[writer].request("PUT", "/kv/everywhere", value)[0] == 200
        for reader in cluster.nodes:
            for consistency in ("linearizable", "lease"):
                code, headers, body = reader.request(
                    "GET", "/kv/everywhere", headers={"X-Consistency": consistency}
                )
                assert (code, body) == (200, value)
                assert headers["X-Consistency"] == consistency


@pytest.mark.parametrize("key", ODD_KEYS)
def test_keys_round_trip_byte_for_byte(cluster: Cluster, key: bytes) -> None:
    path = "/kv/" + quote(key, safe="")
    assert cluster.nodes[0].request("POST", path, key)[0] == 200
    assert cluster.nodes[1].request("GET", path)[2] == key
    assert cluster.nodes[2].request("DELETE", path)[0] == 200
    assert cluster.nodes[0].request("GET", path)[0] == 404


def test_deleting_a_missing_key_succeeds(cluster: Cluster) -> None:
    """This makes a delete safe to retry."""
    assert cluster.nodes[1].request("DELETE", "/kv/never-was")[0] == 200


def test_etag_is_the_index_of_the_last_write(cluster: Cluster) -> None:
    """It increases with every write, and reads return the same value."""
    _, first, _ = cluster.nodes[0].request("PUT", "/kv/etag", b"1")
    _, second, _ = cluster.nodes[1].request("PUT", "/kv/etag", b"2")
    _, read, _ = cluster.nodes[2].request("GET", "/kv/etag")
    assert int(first["ETag"].strip('"')) < int(second["ETag"].strip('"'))
    assert read["ETag"] == second["ETag"]
    assert int(read["X-Applied-Index"]) >= int(read["ETag"].strip('"'))
    assert read["X-Raft-Leader"] == cluster.leader().node_id


def test_largest_value_is_forwarded_by_a_follower(cluster: Cluster) -> None:
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    value = bytes(range(256)) * (MAX_VALUE_BYTES // 256)
    assert follower.request("PUT", "/kv/large", value)[0] == 200
    assert leader.request("GET", "/kv/large")[2] == value
    assert follower.request("PUT", "/kv/large", value + b"x")[0] == 413


def test_status_reports_the_leader_and_replication_progress(cluster: Cluster) -> None:
    cluster.nodes[0].request("PUT", "/kv/status", b"x")
    leader = cluster.leader()

    def is_caught_up() -> bool:
        # The cluster occasionally writes internal entries.
        status = leader.status()
        assert status is not None
        last, peers = status["last_log_index"], status["peers"]
        return (
            status["applied_index"] == last
            and set(status["replication_lag"].values()) == {0}
            and all(peer["match_index"] == last for peer in peers)
        )

    eventually("all nodes have caught up", is_caught_up)
    for node in cluster.nodes:
        status = node.status()
        assert status is not None
        assert status["node_id"] == node.node_id
        assert status["role"] == ("leader" if node is leader else "follower")
        assert status["leader_id"] == leader.node_id
        assert status["commit_index"] >= status["applied_index"] > 0
        assert {peer["id"] for peer in status["peers"]} == {
            other.node_id for other in cluster.nodes if other is not node
        }
        assert all(peer["connected"] for peer in status["peers"])


def test_openapi_describes_every_field_of_the_status(cluster: Cluster) -> None:
    status, described = cluster.leader().status(), cluster.leader().request("GET", "/openapi.json")
    parts = (status, status["peers"][0], status["disk"], status["backup"], status["requests"])
    schemas = json.dumps(json.loads(described[2])["components"]["schemas"])
    assert [name for part in parts for name in part if f'"{name}": {{' not in schemas] == []


def error_of(response: tuple[int, dict[str, str], bytes]) -> tuple[int, str]:
    """Return the status and the error code of a response."""
    return response[0], json.loads(response[2])["code"]


def post(cluster: Cluster, path: str, **body: object) -> tuple[int, dict[str, str], bytes]:
    """POST a JSON object to a follower, which must forward it to the leader."""
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    return follower.request("POST", path, json.dumps(body).encode())


def test_joining_is_idempotent(cluster: Cluster) -> None:
    node = cluster.nodes[2]
    assert post(cluster, "/join", id=node.node_id, addr=node.address)[0] == 200


def test_unreachable_node_cannot_join(cluster: Cluster) -> None:
    """The leader dials it first, so the configuration does not change."""
    leader = cluster.leader()

    def configuration() -> tuple[int, list[str]]:
        document = json.loads(leader.request("GET", "/members")[2])
        return document["configuration_index"], [each["id"] for each in document["members"]]

    before = configuration()
    response = post(cluster, "/join", id="node9", addr="127.0.0.1:1")
    assert error_of(response) == (422, "unreachable")
    assert configuration() == before


def test_id_in_use_cannot_join_from_another_address(cluster: Cluster) -> None:
    """Two nodes with one ID could vote twice."""
    assert post(cluster, "/join", id="node2", addr="127.0.0.1:1")[0] == 409


def test_address_in_use_cannot_join_under_another_id(cluster: Cluster) -> None:
    assert post(cluster, "/join", id="node9", addr=cluster.nodes[1].address)[0] == 409


def test_removing_an_unknown_member_succeeds(cluster: Cluster) -> None:
    """This makes a removal safe to retry."""
    assert post(cluster, "/remove", id="node9")[0] == 200
