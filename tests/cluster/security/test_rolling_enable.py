"""Enabling TLS and authorization on a running cluster."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import grpc
import pytest

from anchor.etcd import etcd_pb2
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.cluster.writers import Writers
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def restart(cluster: Cluster, node: NodeProcess, *flags: str) -> None:
    """Restart a node with other flags and wait until the cluster is healthy."""
    node.stop()
    node._flags = flags
    node.start()
    cluster.wait_until_healthy()


DENIALS = {"unauthenticated", "forbidden"}


@contextmanager
def under_load(cluster: Cluster, prefix: str, certificates: Path | None = None) -> Iterator[None]:
    """Write through all nodes during the block, and check that no write is denied or lost.

    With the ``certificates`` of ``secure new``, clients use TLS and the administrator's token.
    """
    trust, token = client_credentials(certificates) if certificates else (None, "")
    with Writers(cluster, 2, prefix, pause_seconds=0.1, tls_context=trust, token=token) as writers:
        yield
        before = len(writers.acknowledged)
        eventually("writes continue", lambda: len(writers.acknowledged) > before + 5)
    assert DENIALS.isdisjoint(error.code for error in writers.errors)
    as_lines = {"Accept": "application/x-ndjson"}
    lines = (
        cluster.nodes[0].request("GET", f"/kv?prefix={prefix}/", headers=as_lines)[2].splitlines()
    )
    assert set(writers.acknowledged) <= {json.loads(line)["key"] for line in lines}


def client_credentials(certificates: Path) -> tuple[ssl.SSLContext, str]:
    """Return the client TLS context and the administrator's token from ``secure new``."""
    trust = ssl.create_default_context(cafile=certificates / "ca.crt")
    return trust, (certificates / "admin.token").read_text().strip()


def test_running_cluster_becomes_secure_without_downtime(tmp_path: Path) -> None:
    """A rolling restart switches to permissive mode, and a second one to TLS only.

    Each node enforces authorization once it is strict. An existing session stays valid, and a
    retried write is still deduplicated. Two more rolling restarts return to plaintext.
    """
    certificates = create_pki(tmp_path / "s", "node1", "node2", "node3")
    trust, token = client_credentials(certificates)
    with running_cluster(tmp_path, 3) as cluster:
        opened = cluster.nodes[0].request("POST", "/sessions", b'{"ttl_seconds":3600}')[2]
        session = json.loads(opened)["session"]
        path, by_key = f"/kv/order?session={session}", {"Idempotency-Key": "order-7"}
        assert cluster.nodes[0].request("PUT", path, b"paid", by_key)[0] == 200
        with under_load(cluster, "plain"):
            for node in cluster.nodes:
                secure = f"--secure={certificates / node.node_id}"
                restart(cluster, node, secure, "--secure-mode=permissive")
        # warnings about the earlier clients
        for warning in ("does not use TLS yet", "sends no token yet"):
            assert f"127.0.0.1 {warning}" in node.log_path.read_text()
        with under_load(cluster, "encrypted", certificates):
            for node in cluster.nodes:
                assert anonymous_read(node) == 404  # even while other nodes already require TLS
                node.tls_context, node.token = trust, token
                restart(cluster, node, f"--secure={certificates / node.node_id}")
                assert anonymous_read(node) == 401  # even while other nodes are permissive
        assert node.request("PUT", "/kv/a", b"x")[0] == 200
        node.token = new_token(node, "billing", "order")["token"]
        assert node.request("POST", f"/sessions/{session}/keepalive")[0] == 200
        assert node.request("PUT", path, b"paid", by_key)[1]["X-Replayed"] == "true"
        node.token = token
        check_grpc_access(node, certificates, token)
        with under_load(cluster, "returning", certificates):
            for node in cluster.nodes:
                assert anonymous_read(node) == 401
                secure = f"--secure={certificates / node.node_id}"
                restart(cluster, node, secure, "--secure-mode=permissive")
                assert anonymous_read(node) == 200
        with under_load(cluster, "returned"):
            for node in cluster.nodes:
                node.tls_context, node.token = None, ""
                restart(cluster, node, "--insecure")


def test_a_member_that_is_down_during_the_last_step_opens_no_node(tmp_path: Path) -> None:
    certificates = create_pki(tmp_path / "s", "node1", "node2", "node3")
    with running_secure_cluster(certificates, 3, "--secure-mode=permissive") as cluster:
        *running, down = cluster.nodes
        warning = "clients without a token have full access"
        eventually("it is known to be open", lambda: warning in down.log_path.read_text())
        down.kill_and_wait()
        for node in running:
            node.stop()
            node._flags = (f"--secure={certificates / node.node_id}",)
            node.start()
        eventually("it serves", lambda: all(each.status() for each in running))
        cluster.leader()
        assert [anonymous_read(node) for node in running] == [401, 401]
        findings = json.loads(running[0].request("GET", "/doctor")[2])["findings"]
        results = {each["check"]: each["result"] for each in findings}
        assert (results["members"], results.get("tls")) == ("warn", None)


def anonymous_read(node: NodeProcess) -> int:
    """Read a key without a token and return the status."""
    with closing(node.connection(10.0)) as connection:
        connection.request("GET", "/kv/a")
        return connection.getresponse().status


def check_grpc_access(node: NodeProcess, certificates: Path, token: str) -> None:
    """Check that a gRPC client is served with a token and rejected without one."""
    trust = grpc.ssl_channel_credentials((certificates / "ca.crt").read_bytes())
    with grpc.secure_channel(f"localhost:{node.http_port}", trust) as channel:
        call = channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=etcd_pb2.RangeRequest.SerializeToString,
            response_deserializer=etcd_pb2.RangeResponse.FromString,
        )
        request = etcd_pb2.RangeRequest(key=b"a")
        for name, value in (("token", token), ("authorization", f"Bearer {token}")):
            (entry,) = call(request, timeout=60, metadata=((name, value),)).kvs
            assert entry.value == b"x"
        with pytest.raises(grpc.RpcError) as rejected:
            call(request, timeout=60)
        assert rejected.value.details() == "etcdserver: user name is empty"
