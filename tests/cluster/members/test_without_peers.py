"""Members of an existing cluster that are started without ``--peers``."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from anchor.client import Client
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

WRONG_CLUSTER = (503, "wrong_cluster")


def error_of(node: NodeProcess, method: str, path: str) -> tuple[int, str]:
    """Send a request and return its status and error code."""
    status, headers, body = node.request(method, path, b"v" if method == "PUT" else None)
    document: dict[str, Any] = json.loads(body) if "json" in headers.get("Content-Type", "") else {}
    return status, document.get("code", "")


def rejects_clients(node: NodeProcess) -> bool:
    """Return whether the node rejects reads, writes and ``/readyz``, and reports why."""
    requests = [("PUT", "/kv/lost"), ("GET", "/kv/k"), ("GET", "/readyz")]
    rejects = all(error_of(node, method, path) == WRONG_CLUSTER for method, path in requests)
    return rejects and bool(cluster_warning(node))


def cluster_warning(node: NodeProcess) -> str | None:
    """Return the ``wrong_cluster`` warning in the node's status, or None."""
    status = node.status()
    assert status is not None
    reason: str | None = status["wrong_cluster"]
    return reason


def serves(node: NodeProcess) -> bool:
    """Return whether the node accepts writes and still has the earlier one."""
    return node.request("PUT", "/kv/l", b"w")[0] == 200 and node.request("GET", "/kv/k")[2] == b"v"


def has_bootstrapped(node: NodeProcess) -> bool:
    """Return whether the node leads a single-node cluster."""
    status = node.status()
    return status is not None and status["role"] == "leader" and not status["peers"]


def start_without_peers(node: NodeProcess) -> None:
    """Start the node without peers or flags, like the first node of a cluster."""
    node._peers, node._flags = [], ()
    node.start()


def test_wiped_node_without_peers_does_not_bootstrap_a_second_cluster(tmp_path: Path) -> None:
    """It logs the reason, clients fail over, and the suggested fix works."""
    with running_cluster(tmp_path, 3) as cluster:
        first, *others = cluster.nodes
        assert first.request("PUT", "/kv/k", b"v")[0] == 200
        first.lose_disk()
        start_without_peers(first)
        eventually(
            "the node logs the reason", lambda: "not bootstrapping" in first.log_path.read_text()
        )
        assert rejects_clients(first)
        endpoints = [f"{node.host}:{node.http_port}" for node in (first, others[0])]
        with Client(endpoints) as client:
            assert client.get("k") == b"v"
            client.put("k", b"w")
        with Client(endpoints) as client:
            assert client.leader()["leader_id"] in {"node2", "node3"}
        with Client(endpoints) as client:
            assert {member["id"] for member in client.members()} == {"node1", "node2", "node3"}
        first.kill()
        first._peers, first._flags = [others[0].address], ("--replace",)
        first.start()
        cluster.wait_until_healthy()
        assert first.request("GET", "/kv/k")[2] == b"w"


def test_second_cluster_stops_serving_when_the_first_returns(tmp_path: Path) -> None:
    """The other members were down, so the wiped node bootstrapped. Stale reads still work.

    The new cluster serves again at another address, or once the old one removes the node.
    """
    with running_cluster(tmp_path, 3) as cluster:
        first, *others = cluster.nodes
        for node in others:
            node.kill()
        first.lose_disk()
        start_without_peers(first)
        eventually("the node bootstraps", lambda: has_bootstrapped(first))
        assert first.request("PUT", "/kv/k", b"v")[0] == 200
        for node in others:
            node.start()
        eventually("the node detects the conflict", lambda: rejects_clients(first))
        assert [cluster_warning(node) for node in others] == [None, None]
        assert first.request("GET", "/kv/k", headers={"X-Consistency": "stale"})[2] == b"v"
        port = first.port
        assert first.stop() == 0
        first.port = free_ports(1)[0]  # the old cluster does not know this port
        first.start()
        description = "the old cluster has had time to contact the node"
        eventually(description, lambda: (first.status() or {}).get("uptime_seconds", 0) > 3)
        assert serves(first)
        assert first.stop() == 0
        first.port = port
        first.start()
        eventually(
            "the conflict is detected again", lambda: first.status() and cluster_warning(first)
        )
        removal = json.dumps({"id": first.node_id}).encode()
        assert others[0].request("POST", "/remove", removal)[0] == 200
        eventually("the node serves again", lambda: serves(first))


def test_node_that_bootstrapped_alone_reports_that_its_peers_are_in_another_cluster(
    tmp_path: Path,
) -> None:
    """It rejects requests from the start. With an empty directory, it joins them."""
    with running_cluster(tmp_path, 1) as cluster:
        ports = free_ports(2)
        second = NodeProcess("node2", (ports[0], ports[1]), tmp_path / "node2", [])
        cluster.nodes.append(second)
        second.start()
        eventually("the node bootstraps", lambda: has_bootstrapped(second))
        assert second.stop() == 0
        second._peers = [cluster.nodes[0].address]
        second.start()
        eventually("the node responds", second.status)
        assert rejects_clients(second)
        reason = "listed in --peers, is in cluster"
        eventually("the node logs the reason", lambda: reason in second.log_path.read_text())
        second.lose_disk()
        second.start()
        cluster.wait_until_healthy()
