"""Nodes that are started without ``--peers`` although there is a cluster that they belong to."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from anchor.client import Client
from tests.cluster.processes import NodeProcess, eventually, running_cluster
from tests.ports import free_ports

if TYPE_CHECKING:
    from pathlib import Path

WRONG_CLUSTER = (503, "wrong_cluster")


def error_of(node: NodeProcess, method: str, path: str) -> tuple[int, str]:
    """Ask for something that is refused; gives status and code."""
    status, headers, body = node.request(method, path, b"v" if method == "PUT" else None)
    document: dict[str, Any] = json.loads(body) if "json" in headers.get("Content-Type", "") else {}
    return status, document.get("code", "")


def rejects_clients(node: NodeProcess) -> bool:
    """Whether it neither reads nor writes, nor calls itself ready, and says why."""
    requests = [("PUT", "/kv/lost"), ("GET", "/kv/k"), ("GET", "/readyz")]
    rejects = all(error_of(node, method, path) == WRONG_CLUSTER for method, path in requests)
    return rejects and bool(cluster_warning(node))


def cluster_warning(node: NodeProcess) -> str | None:
    """What it says in its status of the cluster that it is in; None where all is well."""
    status = node.status()
    assert status is not None
    reason: str | None = status["wrong_cluster"]
    return reason


def serves(node: NodeProcess) -> bool:
    """Whether it takes writes, and has what was written to it before."""
    return node.request("PUT", "/kv/l", b"w")[0] == 200 and node.request("GET", "/kv/k")[2] == b"v"


def has_bootstrapped(node: NodeProcess) -> bool:
    """Whether it leads a cluster of its own."""
    status = node.status()
    return status is not None and status["role"] == "leader" and not status["peers"]


def start_without_peers(node: NodeProcess) -> None:
    """Start it as the first node of a cluster is started every day, if nobody thinks of more."""
    node._peers, node._flags = [], ()
    node.start()


def test_wiped_node_without_peers_does_not_bootstrap_a_second_cluster(tmp_path: Path) -> None:
    """It says who misses it, clients find the others, and what it says to do helps."""
    with running_cluster(tmp_path, 3) as cluster:
        first, *others = cluster.nodes
        assert first.request("PUT", "/kv/k", b"v")[0] == 200
        first.lose_disk()
        start_without_peers(first)
        eventually("it says why", lambda: "founds no cluster" in first.log_path.read_text())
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
    """Nobody was there to miss its founder. What was written to it can still be read.

    And if it is the one to stay, it does, at another address or once the others have removed it.
    """
    with running_cluster(tmp_path, 3) as cluster:
        first, *others = cluster.nodes
        for node in others:
            node.kill()
        first.lose_disk()
        start_without_peers(first)
        eventually("it founds one", lambda: has_bootstrapped(first))
        assert first.request("PUT", "/kv/k", b"v")[0] == 200
        for node in others:
            node.start()
        eventually("it is missed", lambda: rejects_clients(first))
        assert [cluster_warning(node) for node in others] == [None, None]
        assert first.request("GET", "/kv/k", headers={"X-Consistency": "stale"})[2] == b"v"
        port = first.port
        assert first.stop() == 0
        first.port = free_ports(1)[0]  # nobody speaks to it there
        first.start()
        description = "whoever missed it would have spoken to it"
        eventually(description, lambda: (first.status() or {}).get("uptime_seconds", 0) > 3)
        assert serves(first)
        assert first.stop() == 0
        first.port = port
        first.start()
        eventually("it is missed again", lambda: first.status() and cluster_warning(first))
        removal = json.dumps({"id": first.node_id}).encode()
        assert others[0].request("POST", "/remove", removal)[0] == 200
        eventually("it is missed no more", lambda: serves(first))


def test_node_that_bootstrapped_alone_reports_that_its_peers_are_in_another_cluster(
    tmp_path: Path,
) -> None:
    """From its first moment on; with an empty directory it joins them."""
    with running_cluster(tmp_path, 1) as cluster:
        ports = free_ports(2)
        second = NodeProcess("node2", (ports[0], ports[1]), tmp_path / "node2", [])
        cluster.nodes.append(second)
        second.start()
        eventually("it founds one", lambda: has_bootstrapped(second))
        assert second.stop() == 0
        second._peers = [cluster.nodes[0].address]
        second.start()
        eventually("it answers", second.status)
        assert rejects_clients(second)
        reason = "one of its --peers, is in cluster"
        eventually("it says so", lambda: reason in second.log_path.read_text())
        second.lose_disk()
        second.start()
        cluster.wait_until_healthy()
