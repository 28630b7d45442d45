"""Leases on a real cluster, with grpcio as the client."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.etcd.servers import Stubs
from tests.support.etcd.services import LEASE, keep_alive
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

TTL_SECONDS = 5  # a busy machine may delay renewals


def test_lease_survives_a_failover_while_renewed_and_then_expires(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3) as cluster:
        with stubs_of(cluster.nodes[0]) as stubs:
            stubs.call(pb.LeaseGrantRequest(ID=LEASE, TTL=TTL_SECONDS))
            stubs.call(pb.PutRequest(key=b"k", lease=LEASE))
        leader = cluster.leader()
        others = [node for node in cluster.nodes if node is not leader]
        for node in cluster.nodes:
            assert keep_alive(node) == TTL_SECONDS
        leader.kill()
        deadline = time.monotonic() + 1.5 * TTL_SECONDS
        while time.monotonic() < deadline:
            for node in others:
                kept = eventually("a member keeps it", lambda node=node: keep_alive(node))
                assert kept == TTL_SECONDS
            time.sleep(0.2)  # the renewal interval
        with stubs_of(others[0]) as stubs:
            assert has_key(stubs)
            eventually("its key ends", lambda: not has_key(stubs))
            with pytest.raises(EtcdError) as raised:
                stubs.call(pb.LeaseRevokeRequest(ID=LEASE))
        assert raised.value.code is Code.NOT_FOUND
        assert keep_alive(others[1]) == 0


def stubs_of(node: NodeProcess) -> Stubs:
    """Return a unary client for a node."""
    return Stubs(f"{node.host}:{node.http_port}")


def has_key(stubs: Stubs) -> bool:
    """Return whether the lease's key exists."""
    response = stubs.call(pb.RangeRequest(key=b"k"))
    assert isinstance(response, pb.RangeResponse)
    return response.count == 1
