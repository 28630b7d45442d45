"""Followers replace a lost leader at once, unless it may still serve lease reads."""

from __future__ import annotations

import json

import pytest

from tests.support.cluster.network import Network, unavailable_reason
from tests.support.cluster.processes import Cluster, running_cluster
from tests.support.cluster.shims import compile_shim
from tests.support.released.running import require_sources
from tests.support.released.versions import RELEASED
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def put(node, value):
    eventually("a write commits", lambda: node.request("PUT", "/kv/key", value)[0] == 200)


def lease_read(node):
    status, _, body = node.request("GET", "/kv/key", headers={"X-Consistency": "lease"})
    return body if status == 200 else None


def make_leader(cluster, node):
    body = json.dumps({"id": node.node_id}).encode()
    eventually("it leads", lambda: cluster.leader().request("POST", "/leader", body)[0] == 200)


def test_a_killed_leader_is_replaced_without_an_election_timeout(tmp_path):
    with running_cluster(tmp_path, 3, "--election-timeout=10m") as cluster:
        leader = cluster.leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        for node in cluster.nodes:
            put(node, b"old")
        leader.kill_and_wait()
        put(follower, b"new")
        cause = f"connections to the leader, {leader.node_id}, fail"
        eventually("the cause is logged", lambda: cause in follower.log_path.read_text())


@pytest.mark.parametrize("is_mixed", [False, True], ids=["one version", "with the last release"])
def test_a_leader_behind_a_rejecting_firewall_serves_no_stale_lease_read(tmp_path, is_mixed):
    """To its followers, it looks as if it had been killed. The release leads, and then follows."""
    if reason := unavailable_reason():
        pytest.skip(reason)
    shim = str(compile_shim("own_address", tmp_path))
    with Network() as network:
        hosts = [network.address(number) for number in (1, 2, 3)]
        with Cluster(tmp_path, 3, "--request-timeout=1s", hosts=hosts) as cluster:
            cluster.nodes[0].sources = require_sources(RELEASED[-1]) if is_mixed else None
            for node in cluster.nodes:
                node.start(LD_PRELOAD=shim, OWN_ADDRESS=node.host)
            for leader in cluster.nodes[: 2 if is_mixed else 1]:
                cluster.wait_until_healthy()
                make_leader(cluster, leader)
                put(leader, b"old")
                eventually("it takes a lease", lambda: lease_read(leader) == b"old")  # noqa: B023
                with network.reject((host, leader.host) for host in hosts):
                    put(cluster.nodes[2], b"new")
                    assert lease_read(leader) is None
