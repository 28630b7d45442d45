"""Permissions are enforced, and can be revoked, when the disk is full."""

from __future__ import annotations

import json
import ssl
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import new_token, request_as
from tests.support.cluster.small_disk import MIB, fill, small_disk, status_of
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@contextmanager
def secure_on_small_disks(tmp_path: Path, count: int) -> Iterator[Cluster]:
    """Yield a secure cluster whose nodes have small disks."""
    names = [f"node{number + 1}" for number in range(count)]
    certificates = create_pki(tmp_path / "s", *names)
    cluster = Cluster(tmp_path, count)
    with ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(small_disk(node.directory, 160))
            node._flags = (*node._flags, f"--secure={certificates / node.node_id}")
            node.tls_context = ssl.create_default_context(cafile=certificates / "ca.crt")
            node.token = (certificates / "admin.token").read_text().strip()
        stack.callback(cluster.kill_all)
        cluster.start()
        yield cluster


def change_permissions(node: NodeProcess, name: str, **changes: object) -> int:
    """Change a user's permissions as the administrator and return the status."""
    return node.request("POST", f"/users/{name}", json.dumps(changes).encode())[0]


def test_permissions_are_enforced_and_changeable_when_only_deletes_fit(tmp_path: Path) -> None:
    """An unauthorized write gets 403 rather than 507."""
    with secure_on_small_disks(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        billing = new_token(node, "billing", "app/")["token"]
        deploy = new_token(node, "deploy", "app/")
        for key in "abc":
            assert request_as(node, billing, "PUT", f"/kv/app/{key}", "v") == 200
            assert node.request("PUT", f"/kv/{key}", b"v")[0] == 200
        fill(node, leave_bytes=15 * MIB)
        eventually(
            "the disk is full", lambda: request_as(node, billing, "PUT", "/kv/app/a", "v") == 507
        )

        def statuses(token: str) -> list[int]:
            requests = (
                ("PUT", "/kv/app/x"),
                ("PUT", "/kv/x"),
                ("DELETE", "/kv/a"),
                ("GET", "/kv/a"),
            )
            return [request_as(node, token, *request) for request in requests]

        assert statuses(billing) == [507, 403, 403, 403]
        for key, status, etcd_status in (("app/x", 507, 429), ("x", 403, 403)):
            transaction = json.dumps({"then": [{"put": key, "value": "v"}]})
            assert request_as(node, billing, "POST", "/txn", transaction) == status
            put = json.dumps({"key": b64encode(key.encode()).decode(), "value": "dg=="})
            assert request_as(node, billing, "POST", "/v3/kv/put", put) == etcd_status
        assert statuses("wrong") == [401, 401, 401, 401]
        assert request_as(node, billing, "GET", "/kv/app/a") == 200
        assert request_as(node, billing, "DELETE", "/kv/app/a") == 200

        assert node.request("DELETE", f"/tokens/{deploy['id']}")[0] == 200
        assert statuses(deploy["token"]) == [401, 401, 401, 401]
        assert change_permissions(node, "billing", revoke={"write": [{"prefix": "app/"}]}) == 200
        assert request_as(node, billing, "DELETE", "/kv/app/b") == 403
        assert request_as(node, billing, "PUT", "/kv/app/b", "v") == 403
        assert request_as(node, billing, "GET", "/kv/app/b") == 200
        # Granting must work too, so that a user can be allowed to free space.
        assert change_permissions(node, "billing", grant={"write": [{"prefix": "app/b"}]}) == 200
        assert request_as(node, billing, "DELETE", "/kv/app/b") == 200
        assert request_as(node, new_token(node, "cleaning", "")["token"], "DELETE", "/kv/b") == 200

        node.kill()
        node.start()
        eventually("the node is the leader", lambda: status_of(node)["role"] == "leader")
        assert statuses(deploy["token"]) == [401, 401, 401, 401]
        assert request_as(node, billing, "PUT", "/kv/app/c", "v") == 403
        assert node.request("DELETE", "/users/billing")[0] == 200
        assert request_as(node, billing, "GET", "/kv/app/c") == 401


def test_node_without_any_space_does_not_serve_a_revoked_token(tmp_path: Path) -> None:
    """It cannot store the revocation, but knows that it is behind. It catches up later."""
    with secure_on_small_disks(tmp_path, 3) as cluster:
        other = cluster.leader()
        full = next(node for node in cluster.nodes if node is not other)
        billing, deploy = (new_token(other, name, "app/") for name in ("billing", "deploy"))
        assert request_as(full, billing["token"], "PUT", "/kv/app/k", "v") == 200
        assert request_as(full, deploy["token"], "GET", "/kv/app/k") == 200
        filler = fill(full)
        eventually("the node warns", lambda: "critically full" in full.log_path.read_text())
        stale_headers = {"Authorization": f"Bearer {deploy['token']}", "X-Consistency": "stale"}
        assert full.request("GET", "/kv/app/k", None, stale_headers)[0] == 200
        # A denial is confirmed against the latest state first, which this node may be unable to
        # apply.
        assert request_as(full, "wrong", "GET", "/kv/app/k") in {401, 503, 504}
        assert request_as(full, deploy["token"], "DELETE", "/kv/k") in {403, 503, 504}
        assert full.request("DELETE", f"/tokens/{deploy['id']}")[0] in {503, 504, 507}
        eventually(
            "the token is revoked",
            lambda: other.request("DELETE", f"/tokens/{deploy['id']}")[0] < 500,
        )
        assert request_as(other, deploy["token"], "GET", "/kv/app/k") == 401
        assert request_as(full, deploy["token"], "GET", "/kv/app/k") in {401, 503, 504}
        assert request_as(full, deploy["token"], "DELETE", "/kv/app/k") in {401, 503, 504, 507}
        filler.unlink()
        eventually(
            "the revocation arrives",
            lambda: request_as(full, deploy["token"], "GET", "/kv/app/k") == 401,
        )
        eventually(
            "the node serves", lambda: request_as(full, billing["token"], "GET", "/kv/app/k") == 200
        )
