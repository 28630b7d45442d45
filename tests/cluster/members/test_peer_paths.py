"""Members keep working over unusual paths: a wrong advertised address, or a proxy."""

import json
from contextlib import contextmanager

import pytest

from tests.support.cluster.processes import Cluster
from tests.support.cluster.relay import Relay
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@contextmanager
def joined_cluster(cluster, advertised):
    """Start the first node alone with this advertised address, and let the others join it."""
    first, *others = cluster.nodes
    first._peers, first._flags = [], ("--advertise", advertised, "--http-advertise", first.host)
    with cluster:
        first.start()
        cluster.leader()
        for node in others:
            node._peers, node._flags = [first.address], ()
            node.start()
        cluster.wait_until_healthy()
        yield cluster


def lead_with_first(cluster):
    first = cluster.nodes[0]

    def is_leading():
        leader = cluster.leader()
        if leader is not first:
            leader.request("POST", "/leader", json.dumps({"id": first.node_id}).encode())
        return leader is first

    eventually("the first node leads", is_leading)
    cluster.wait_until_healthy()


def check_followers(cluster):
    for node in cluster.nodes[1:]:
        assert node.request("PUT", "/kv/key", node.node_id.encode())[0] == 200
        assert node.request("GET", "/kv/key")[2] == node.node_id.encode()
        eventually("it is ready", lambda node=node: node.request("GET", "/readyz")[0] == 200)


def test_the_first_node_advertises_an_ip_address_that_its_peers_cannot_reach(tmp_path):
    cluster = Cluster(tmp_path, 3)
    with joined_cluster(cluster, f"127.0.0.2:{cluster.nodes[0].port}"):
        lead_with_first(cluster)
        check_followers(cluster)


def test_a_proxy_closes_idle_connections_to_the_leader(tmp_path):
    cluster = Cluster(tmp_path, 3)
    with Relay(cluster.nodes[0].port) as proxy, joined_cluster(cluster, proxy.endpoint):
        proxy.idle_ms = 3000  # Only the connections for pings stay open.
        check_idle_streams(cluster, proxy)


def check_idle_streams(cluster, proxy):
    lead_with_first(cluster)
    check_followers(cluster)
    logs = {node.log_path: node.log_path.stat().st_size for node in cluster.nodes[1:]}
    connections = proxy.clients.copy()
    eventually("only two for pings remain", lambda: len(connections & proxy.clients) <= 2)
    check_followers(cluster)
    for path, start in logs.items():
        assert b"socket closed" not in path.read_bytes()[start:]
