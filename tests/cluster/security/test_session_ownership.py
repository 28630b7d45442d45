"""Sessions, leases and idempotency keys belong to one user and are off limits to others.

This is tested on every node of a real cluster, over HTTP, etcd's JSON gateway and gRPC.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Any, NamedTuple, cast

import grpc
import pytest

from anchor.client import Client
from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.backups import run_cli
from tests.support.cluster.passwords import ETCDCTL_TIMEOUTS
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import compact_log, new_token, request_as, running_secure_cluster
from tests.support.etcd.servers import program
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class User(NamedTuple):
    """A user who may read and write the prefix ``app/``."""

    name: str
    token: str


class UserPair(NamedTuple):
    """Two new users and an unused lease ID."""

    owner: User
    other: User
    lease: int


PUT = {"put": "app/k", "value": "x"}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory with the certificates of three nodes."""
    return create_pki(tmp_path_factory.mktemp("owners") / "s", "node1", "node2", "node3")


@pytest.fixture(scope="module")
def cluster(certificates: Path) -> Iterator[Cluster]:
    """Yield three secure nodes that compact their logs early."""
    with running_secure_cluster(certificates, 3, "--snapshot-entries=10") as running:
        yield running


_NUMBERS = itertools.count(1)


@pytest.fixture
def pair(cluster: Cluster) -> UserPair:
    """Return two users that no other test uses."""
    number = next(_NUMBERS)
    owner, other = (
        User(name, new_token(cluster.nodes[0], name, "app/")["token"])
        for name in (f"billing{number}", f"deploy{number}")
    )
    return UserPair(owner, other, 7_000_000 + number)


def etcd(node: NodeProcess, user: User, call: str, **fields: object) -> dict[str, Any]:
    """Send a request to etcd's JSON gateway and return the response or error document."""
    body = json.dumps(fields).encode()
    response = node.request("POST", f"/v3/{call}", body, {"Authorization": user.token})[2]
    document: dict[str, Any] = json.loads(response)
    return document


DENIED = 7


def test_session_ownership_is_enforced_immediately_on_every_node(
    cluster: Cluster, pair: UserPair
) -> None:
    """This includes a node that has not applied the session's creation yet."""
    for number in range(9):
        first, second, third = cluster.nodes[number % 3 :] + cluster.nodes[: number % 3]
        by_owner = {"Authorization": f"Bearer {pair.owner.token}"}
        session = json.loads(first.request("POST", "/sessions", b"", by_owner)[2])["session"]
        for method, path, body in (
            ("PUT", f"/kv/app/k?session={session}", "x"),
            ("POST", f"/sessions/{session}/keepalive", ""),
            ("POST", "/txn", json.dumps({"then": [{**PUT, "session": session}]})),
            ("DELETE", f"/sessions/{session}", ""),
        ):
            assert request_as(second, pair.other.token, method, path, body) == 403, path
            assert request_as(third, pair.owner.token, method, path, body) == 200, path


def test_lease_ownership_is_enforced_immediately_on_every_node(
    cluster: Cluster, pair: UserPair
) -> None:
    """Knowing the ID is not enough. After a revoke, another user can reuse the ID."""
    own, others, lease = pair
    for number in range(9):
        first, second, third = cluster.nodes[number % 3 :] + cluster.nodes[: number % 3]
        assert "code" not in etcd(first, own, "lease/grant", ID=lease, TTL=60)
        key = {"key": "YXBwL2xvY2s=", "value": "eA==", "lease": lease}  # app/lock
        assert etcd(second, others, "kv/put", **key)["code"] == DENIED
        put = {"success": [{"request_put": key}]}
        assert etcd(second, others, "kv/txn", **put)["code"] == DENIED
        assert "TTL" not in etcd(second, others, "lease/keepalive", ID=lease)["result"]
        assert etcd(second, others, "lease/revoke", ID=lease)["code"] == DENIED
        assert "leases" not in etcd(second, others, "lease/leases")
        assert etcd(third, others, "lease/timetolive", ID=lease)["grantedTTL"] == "60"
        assert "code" not in etcd(third, own, "kv/put", **key)
        assert etcd(third, own, "lease/keepalive", ID=lease)["result"]["TTL"] == "60"
        assert etcd(third, own, "lease/leases")["leases"] == [{"ID": str(lease)}]
        assert "code" not in etcd(second, own, "lease/revoke", ID=lease)
        assert request_as(first, own.token, "GET", "/kv/app/lock") == 404
        own, others = others, own


def test_other_user_cannot_keep_a_dead_holders_lock_alive(
    cluster: Cluster, certificates: Path, pair: UserPair
) -> None:
    node = cluster.nodes[0]
    endpoint, ca_file = f"https://localhost:{node.http_port}", certificates / "ca.crt"
    credentials = grpc.ssl_channel_credentials(ca_file.read_bytes())
    with (
        grpc.secure_channel(f"localhost:{node.http_port}", credentials) as channel,
        Client(endpoint, ca=ca_file, token=pair.other.token) as waiting,
    ):
        granted = json.loads(
            node.request(
                "POST",
                "/sessions",
                b'{"ttl_seconds":4}',
                {"Authorization": f"Bearer {pair.owner.token}"},
            )[2]
        )
        session = granted["session"]
        entry_path = f"/kv/app/nightly/{session[:16]}?session={session}"
        assert request_as(node, pair.owner.token, "PUT", entry_path, "held") == 200

        def requests() -> Iterator[pb.LeaseKeepAliveRequest]:
            while True:
                yield pb.LeaseKeepAliveRequest(ID=int(session[:16], 16))
                time.sleep(0.2)  # a client's keep-alive interval

        renew = channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )
        call = renew(requests(), metadata=(("token", pair.other.token),))
        renewals = cast("Iterator[pb.LeaseKeepAliveResponse]", call)
        assert next(renewals).TTL == 0
        with waiting.lock("app/nightly", wait=30) as lock:
            assert lock.token
        assert next(renewals).TTL == 0
        call.cancel()  # type: ignore[no-untyped-call]


def test_etcdctl_lock_belongs_to_its_user(
    cluster: Cluster, certificates: Path, pair: UserPair
) -> None:
    """It uses a session of etcd's Go client. Other users can wait for it but not revoke it."""
    owner, other, _ = pair
    endpoint = f"https://localhost:{cluster.nodes[0].http_port}"
    base_command = (
        program("etcdctl"),
        f"--cacert={certificates / 'ca.crt'}",
        f"--endpoints={endpoint}",
        *ETCDCTL_TIMEOUTS,
    )

    @contextmanager
    def etcdctl(user: User, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        command = [*base_command, f"--user={user.name}:{user.token}", *arguments]
        with subprocess.Popen(command, stdout=PIPE, stderr=STDOUT, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def output_of(user: User, *arguments: str) -> str:
        with etcdctl(user, *arguments) as process:
            return process.communicate(timeout=60)[0]

    lock = "lock", "--ttl=600", "app/etcdctl"
    with etcdctl(owner, *lock) as holding:
        assert holding.stdout is not None
        lease = holding.stdout.readline().strip().rpartition("/")[2]
        assert lease in output_of(owner, "lease", "list")
        assert lease not in output_of(other, "lease", "list")
        assert "permission denied" in output_of(other, "lease", "revoke", lease)
        assert "permission denied" in output_of(other, "put", f"--lease={lease}", "app/k", "x")
        assert "lease not found" in output_of(other, "lease", "keep-alive", "--once", lease)
        with etcdctl(other, *lock) as waiting:
            assert waiting.stdout is not None
            holding.kill()
            assert "revoked" in output_of(owner, "lease", "revoke", lease)
            assert waiting.stdout.readline().startswith("app/etcdctl/")


@pytest.mark.usefixtures("long_discovery_timeout")
def test_client_continues_after_switching_to_another_users_token(
    cluster: Cluster, certificates: Path, pair: UserPair, tmp_path: Path
) -> None:
    """It uses the new token on its next connection, and opens new sessions for the new user."""
    file = tmp_path / "token"
    file.write_text(pair.owner.token)
    node = cluster.nodes[0]
    endpoint = f"https://localhost:{node.http_port}"
    with Client(endpoint, ca=certificates / "ca.crt", token_file=file, timeout=30) as client:
        client.put("app/k", b"first")
        file.write_text(pair.other.token)
        node.kill()
        assert client.get("app/k") == b"first"
        client.put("app/k", b"second")
        assert client.get("app/k") == b"second"
    node.start()
    cluster.wait_until_healthy()


def test_idempotency_keys_are_scoped_to_their_user(cluster: Cluster, pair: UserPair) -> None:
    """Another user's request with the same key is applied and reveals nothing."""
    owner, other, _ = pair

    def write(node: NodeProcess, user: User, key: str) -> str:
        headers = {"Authorization": f"Bearer {user.token}", "Idempotency-Key": key}
        status, response_headers, _ = node.request("PUT", "/kv/app/once", b"paid", headers)
        assert status == 200
        return response_headers.get("X-Replayed", "")

    for number in range(3):
        first, second, third = cluster.nodes[number % 3 :] + cluster.nodes[: number % 3]
        assert write(first, owner, f"order-{number}") == ""
        assert write(second, other, f"order-{number}") == ""
        assert write(third, owner, f"order-{number}") == write(first, other, f"order-{number}")
        assert write(third, owner, f"order-{number}") == "true"


def is_still_owned(node: NodeProcess, pair: UserPair) -> bool:
    """Return whether the lease exists and only its owner can use it."""
    owner, other, lease = pair
    assert "TTL" not in etcd(node, other, "lease/keepalive", ID=lease)["result"]
    assert etcd(node, other, "lease/revoke", ID=lease)["code"] == DENIED
    renewed = etcd(node, owner, "lease/keepalive", ID=lease)
    return bool(renewed["result"]["TTL"] == "600")


def test_lease_ownership_survives_restarts_snapshots_and_backups(
    cluster: Cluster, certificates: Path, pair: UserPair, tmp_path: Path
) -> None:
    leader = cluster.leader()
    assert "code" not in etcd(leader, pair.owner, "lease/grant", ID=pair.lease, TTL=600)
    wiped = next(node for node in cluster.nodes if node is not leader)
    wiped.lose_disk()
    compact_log(leader)
    flags = wiped._flags
    wiped._flags = (*flags, "--replace")
    wiped.start()
    wiped._flags = flags
    cluster.wait_until_healthy()
    assert is_still_owned(wiped, pair)
    leader.stop()
    eventually("a new leader is elected", lambda: cluster.leader() is not leader)
    assert is_still_owned(wiped, pair)
    leader.start()
    cluster.wait_until_healthy()
    assert is_still_owned(leader, pair)

    file = tmp_path / "all.backup"
    file.write_bytes(leader.request("GET", "/snapshot")[2])
    with restored_node(leader, certificates, file) as node:
        assert is_still_owned(node, pair)


@contextmanager
def restored_node(original: NodeProcess, certificates: Path, file: Path) -> Iterator[NodeProcess]:
    """Restore a backup as a separate single-node cluster with this node's certificate."""
    directory = file.with_name("restored")
    secure = f"--secure={certificates / original.node_id}"
    port, http_port = free_ports(2)
    node = NodeProcess(original.node_id, (port, http_port), directory, [], secure)
    node.tls_context, node.token = original.tls_context, original.token
    target_flags = (
        "--id",
        node.node_id,
        "--port",
        port,
        "--http-port",
        http_port,
        "--dir",
        directory,
    )
    assert run_cli("snapshot", "restore", file, *target_flags).returncode == 0
    node.start()
    try:
        eventually("the node is the leader", lambda: (node.status() or {}).get("role") == "leader")
        yield node
    finally:
        node.kill()
