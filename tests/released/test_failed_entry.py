"""The directories of clusters that a request has stopped can be read and recovered."""

import json
import shlex
import shutil
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPException

import grpc
import pytest

from anchor.client import Client
from anchor.etcd import etcd_pb2 as pb
from anchor.fsm.transaction import MAX_NESTING
from tests.support.cluster.processes import running_cluster
from tests.support.released.running import run_snapshot, run_subcommand, single_node, start
from tests.support.released.versions import VERSION_0_6, VERSION_0_7
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

KEYS = 60


def post(node, path, body):
    return node.request("POST", path, json.dumps(body).encode())[0]


def put(key, **fields):
    return {"request_put": {"key": b64encode(key).decode(), **fields}}


def stop_with_nested_transaction(leader):
    request = innermost = pb.TxnRequest()
    for _ in range(MAX_NESTING + 1):
        innermost = innermost.success.add().request_txn
    innermost.success.add().request_put.key = b"nested"
    address = f"{leader.host}:{leader.http_port}"
    with grpc.insecure_channel(address) as channel, pytest.raises(grpc.RpcError):
        channel.unary_unary("/etcdserverpb.KV/Txn")(request.SerializeToString(), timeout=60)
    eventually("the leader stops", lambda: leader.has_exited)


def count_keys(node, consistency="linearizable"):
    with Client(node.url) as client:
        return len(client.keys("k", consistency=consistency).entries)


@pytest.mark.parametrize("released", [VERSION_0_6], ids=str)
def test_no_key_before_a_nested_transaction_is_lost(tmp_path, released, sources):
    backup = tmp_path / "stale.backup"
    save = "save", backup, "--consistency=stale", "--endpoints"
    with running_cluster(tmp_path, 3, sources=sources) as cluster:
        leader = cluster.leader()
        for number in range(KEYS):
            assert leader.request("PUT", f"/kv/k{number}", b"v")[0] == 200
        stop_with_nested_transaction(leader)
        cluster.kill_all()
        for node in cluster.nodes:
            node.sources = None

        # Alone, a node cannot know which entries are committed.
        leader.start()
        eventually("the node responds", leader.status)
        assert leader.request("GET", "/kv/k0", headers={"X-Consistency": "stale"})[0] == 503
        assert leader.request("GET", "/health?serializable=true")[0] == 200
        refused = run_subcommand(None, "snapshot", *save, leader.url, "--timeout=2s")
        assert (refused.returncode, backup.exists()) == (5, False)
        assert b"recover --show" in refused.stderr

        pair = leader, next(node for node in cluster.nodes if node is not leader)
        pair[1].start()
        stopped = eventually("a node stops", lambda: [n for n in pair if n.has_exited])[0]
        cluster.kill_all()
        assert f"recover --dir {stopped.directory} --show" in stopped.log_path.read_text()
        stopped.start()
        eventually("the node responds", stopped.status)
        assert count_keys(stopped, "stale") == KEYS
        assert b"has 60 keys" in run_snapshot(None, *save, stopped.url)
        stopped.stop()

        shown = run_subcommand(None, "recover", "--dir", stopped.directory, "--show").stdout
        offered = shlex.split(shown.decode().splitlines()[-1])
        refused = run_subcommand(None, *offered[:-2], "--yes")
        assert (refused.returncode, refused.stdout) == (1, shown)
        done = run_subcommand(None, *offered, "--yes")
        assert done.returncode == 0, done.stderr
        assert b"1 unreadable entry" in b" ".join(done.stdout.split())
        start(stopped, None, released.protocol)
        for node in cluster.nodes:
            if node is not stopped:
                shutil.rmtree(node.directory)
                node.start()
        cluster.wait_until_healthy()
        assert stopped.request("PUT", "/kv/k-new", b"v")[0] == 200
        assert [count_keys(node) for node in cluster.nodes] == [KEYS + 1] * 3


@pytest.mark.parametrize("released", [VERSION_0_7], ids=str)
def test_node_that_listing_the_locks_stopped_starts_and_recovers(tmp_path, released, sources):
    with single_node(tmp_path / "cluster", sources, released.protocol) as node:
        assert node.request("PUT", "/kv/k", b"v")[0] == 200
        assert post(node, "/v3/lease/grant", {"ID": 7, "TTL": 600}) == 200
        keys = [b"app/leader/7", *(b"app/shards/%d" % number for number in range(1100))]
        for first in range(0, len(keys), 100):
            puts = [put(key, lease=7) for key in keys[first : first + 100]]
            assert post(node, "/v3/kv/txn", {"success": puts}) == 200
        assert post(node, "/v3/lease/revoke", {"ID": 7}) == 200

        def stops():
            with suppress(OSError, HTTPException):
                node.request("GET", "/locks")
            return node.has_exited

        eventually("the listing stops the release", stops)
        start(node, None, released.protocol)
        assert node.request("GET", "/locks")[0] == 200
        node.kill_and_wait()
        words = "recover", "--dir", node.directory, f"--members=node1={node.address}", "--yes"
        assert b"cannot apply its log" in run_subcommand(sources, *words).stderr
        assert run_subcommand(None, *words).returncode == 0
        start(node, None, released.protocol)
        assert count_keys(node) == 1
