"""``POST /join`` for a node that sends no join request of its own."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPException
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.members.support import post
from tests.support.cluster.backups import await_archived, run_cli
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster, NodeProcess, running_cluster
from tests.support.cluster.secure import make_secure, running_secure_cluster
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

ALONE = "--bootstrap-expect=1"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """One node with one key."""
    with running_cluster(tmp_path, 1) as running:
        assert running.nodes[0].request("PUT", "/kv/k", b"v")[0] == 200
        yield running


def new_node(cluster: Cluster, *flags: str) -> NodeProcess:
    """Prepare a node that is killed with the cluster."""
    name, (port, http_port) = f"node{len(cluster.nodes) + 1}", free_ports(2)
    directory = cluster.nodes[0].directory.with_name(name)
    cluster.nodes.append(NodeProcess(name, (port, http_port), directory, [], *flags))
    return cluster.nodes[-1]


def start_alone(node: NodeProcess, **environment: str) -> NodeProcess:
    """Start the node, and wait until it leads its own cluster."""
    node.start(**environment)
    eventually("the node bootstraps", lambda: (node.status() or {}).get("role") == "leader")
    return node


def join(member: NodeProcess, node: NodeProcess) -> tuple[int, dict[str, Any]]:
    return post(member, "/join", {"id": node.node_id, "addr": node.address})


def value_at(node: NodeProcess, key: str = "k") -> bytes:
    eventually("the node serves", lambda: node.status() and node.request("GET", "/kv")[0] == 200)
    return node.request("GET", f"/kv/{key}")[2]


@pytest.mark.parametrize("flags", [(), ("--bootstrap-expect=3",)])
def test_node_with_a_client_port_in_its_peers_says_so_and_can_be_added(cluster, flags):
    leader = cluster.nodes[0]
    client_address = f"{leader.host}:{leader.http_port}"
    node = new_node(cluster, f"--peers={client_address},127.0.0.1:{free_ports(1)[0]}", *flags)
    node.start()
    eventually("the node responds", node.status)
    eventually("it names the port", lambda: b"client port" in node.request("GET", "/readyz")[2])
    status, problem = post(leader, "/join", {"id": node.node_id, "addr": client_address})
    assert (status, "client port" in str(problem)) == (422, True)
    assert join(leader, node)[0] == 200
    assert value_at(node) == b"v"


def test_unused_nodes_join_and_a_wiped_voter_does_not(cluster):
    leader = cluster.nodes[0]
    second, third = (start_alone(new_node(cluster, ALONE)) for _ in range(2))
    members = [{"id": node.node_id, "addr": node.address} for node in (leader, second)]
    assert post(leader, "/members", members)[0] == 200
    with closing(third.connection(RESPONSE_SECONDS)) as connection:
        connection.request("GET", "/watch?prefix=")
        watch = connection.getresponse()
        assert join(second, third)[0] == 200
        assert b"restarts to join" in watch.read()
    assert value_at(third) == b"v"
    assert third.stop() == 0
    third.start()
    assert value_at(third) == b"v"
    cluster.wait_until_caught_up()

    third.lose_disk()
    third.start()
    eventually("the node responds", third.status)
    eventually(
        "it is rejected", lambda: join(leader, third)[1].get("code") == "incarnation_conflict"
    )
    assert post(leader, "/remove", {"id": third.node_id})[0] == 200
    assert join(leader, third)[0] == 200
    assert value_at(third) == b"v"


def test_node_with_data_keeps_it_and_does_not_become_a_member(cluster):
    leader, node = cluster.nodes[0], start_alone(new_node(cluster, ALONE))
    for path, body, obstacle in [
        ("/users/bob/tokens", {"state": True}, "users"),
        ("/v3/lease/grant", {"TTL": 600}, "leases"),
        ("/v3/kv/put", {"key": "aw==", "value": "dw=="}, "has keys"),
    ]:
        assert post(node, path, body)[0] in {200, 201}
        status, problem = join(leader, node)
        assert status == 409
        assert obstacle in str(problem)
        assert "other direction" in str(problem)
        assert "keep its directory" in str(problem)
    assert value_at(node) == b"w"
    assert node.request("DELETE", "/kv/k")[0] == 200
    assert "history" in str(join(leader, node))
    assert leader.status()["peers"] == []


def test_join_in_the_advised_direction_leaves_an_archive_that_restores(tmp_path):
    (location := tmp_path / "archive").mkdir()
    flags = f"--backup-to={location}", "--backup-continuous"
    with running_cluster(tmp_path, 1, *flags) as cluster:
        leader, node = cluster.nodes[0], start_alone(new_node(cluster, ALONE, *flags))
        assert leader.request("PUT", "/kv/k", b"v")[0] == 200
        cluster_id = leader.status()["cluster_id"]
        await_archived(node)
        advice = str(join(node, leader))
        assert f"send /join to node1, with the id node2 and the addr {node.address}" in advice
        assert "--dir" not in advice
        assert join(leader, node)[0] == 200
        await_archived(leader)
    done = run_cli("snapshot", "restore", location, "--id=new", f"--dir={tmp_path}/new")
    assert (done.returncode, cluster_id[:8] in done.stdout) == (0, True), done


def test_node_that_has_or_had_another_member_declines(cluster):
    first, second = (start_alone(new_node(cluster, ALONE)) for _ in range(2))
    assert join(first, second)[0] == 200
    assert "has other members" in str(join(cluster.nodes[0], first))
    assert post(first, "/remove", {"id": second.node_id})[0] == 200
    assert "has had other members" in str(join(cluster.nodes[0], first))


def test_acknowledged_write_that_races_with_the_join_is_kept(cluster):
    node = start_alone(new_node(cluster, ALONE))
    with ThreadPoolExecutor() as pool:
        joining = pool.submit(join, cluster.nodes[0], node)
        try:
            is_written = node.request("PUT", "/kv/racing", b"w")[0] == 200
        except OSError, HTTPException:
            is_written = False
    assert value_at(node, "racing") == b"w" if is_written else joining.result()[0] == 200


@pytest.mark.parametrize("point", ["reset.before", "reset.after"])
def test_join_continues_after_a_crash_during_the_reset(cluster, point):
    node = start_alone(new_node(cluster, ALONE), ANCHOR_CRASH_AT=point)
    with ThreadPoolExecutor() as pool:
        joining = pool.submit(join, cluster.nodes[0], node)
        eventually("the node crashes", lambda: node.has_exited)
        node.start()
        assert joining.result()[0] == 200
    assert value_at(node) == b"v"
    cluster.wait_until_caught_up()


def test_records_that_a_secure_node_creates_itself_are_not_data(tmp_path):
    certificates = create_pki(tmp_path / "secure", "node1", "node2")
    with running_secure_cluster(certificates, 1) as secure:
        leader, node = secure.nodes[0], new_node(secure, ALONE)
        assert leader.request("PUT", "/kv/k", b"v")[0] == 200
        make_secure(node, certificates)
        assert start_alone(node).request("GET", "/users")[0] == 200
        wrong = {"id": node.node_id, "addr": f"{node.host}:{node.http_port}"}
        assert "client port" in str(post(leader, "/join", wrong))
        assert join(leader, node)[0] == 200
        assert value_at(node) == b"v"
