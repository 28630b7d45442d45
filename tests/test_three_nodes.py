"""One real cluster, used through HTTP, gRPC and the CLI, whose leader is killed.

These are the only tests of the default tier that start processes. They show that the parts that the
other tests check one by one work together on this machine and this Python.
"""

import random

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.cluster.kill import check_no_loss, kill_leader_once
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import Stubs

pytestmark = pytest.mark.long  # they share a worker, and so the cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Yield three nodes. Their long timeout avoids ``no_leader`` errors on a busy machine."""
    directory = tmp_path_factory.mktemp("cluster")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TEST_FORK", "0")  # each node starts as it does for a user
        with running_cluster(directory, 3, "--request-timeout", "30s") as running:
            yield running


def anchor(node, *arguments):
    """Run a subcommand against a node, and return its output."""
    result = run(*arguments, "--endpoints", f"{node.host}:{node.http_port}")
    assert result.returncode == 0, result.stderr
    return result.stdout


def grpc_client(node):
    return Stubs(f"{node.host}:{node.http_port}")


def test_each_interface_reads_what_the_others_wrote_on_another_node(cluster):
    first, second, third = cluster.nodes
    written = {"http": b"over HTTP", "grpc": b"over gRPC", "cli": b"from a shell"}
    with grpc_client(second) as etcd:
        assert first.request("PUT", "/kv/http", written["http"])[0] == 200
        etcd.call(pb.PutRequest(key=b"grpc", value=written["grpc"]))
        anchor(third, "put", "cli", written["cli"])
        for key, value in written.items():
            assert first.request("GET", f"/kv/{key}")[2] == value
            assert [each.value for each in etcd.call(pb.RangeRequest(key=key.encode())).kvs] == [
                value
            ]
            assert anchor(third, "get", key) == value


def test_killing_the_leader_under_load_loses_no_write(cluster):
    killed = cluster.leader()
    result = kill_leader_once(cluster, "leader")
    assert result.acknowledged
    assert result.errors == []  # writes through followers must succeed
    check_no_loss(cluster, result.acknowledged, [], random.Random(1))
    anchor(killed, "put", "after", "the failover")
    with grpc_client(cluster.leader()) as etcd:
        assert etcd.call(pb.RangeRequest(key=b"after")).kvs[0].value == b"the failover"
