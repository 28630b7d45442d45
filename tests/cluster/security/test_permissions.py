"""Permissions on a real cluster apply immediately on every node and survive restarts."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from itertools import cycle
from pathlib import Path

import pytest

from anchor.client import Client, Refused
from anchor.security.pki_directory import replace_administrator
from tests.support.cluster.backups import run_cli
from tests.support.cluster.manual_setup import cluster_from_manual
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import compact_log, new_token, request_as
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory that will hold the certificates of three nodes."""
    return tmp_path_factory.mktemp("rights") / "secure"


@pytest.fixture(scope="module")
def cluster(certificates: Path) -> Iterator[Cluster]:
    """Yield three secure nodes, set up with the manual's commands."""
    with cluster_from_manual(certificates.parent, "--snapshot-entries=10") as running:
        yield running


def test_token_creation_and_revocation_apply_immediately_on_every_node(cluster: Cluster) -> None:
    for number in range(10):
        first, second, third = cluster.nodes[number % 3 :] + cluster.nodes[: number % 3]
        created = new_token(first, f"user{number}", "app/")
        token = created["token"]
        assert request_as(second, token, "PUT", "/kv/app/k", "x") == 200
        assert request_as(third, token, "GET", "/kv/app/k") == 200
        assert request_as(third, token, "GET", "/kv/other") == 403
        assert first.request("DELETE", f"/tokens/{created['id']}")[0] == 200
        assert request_as(second, token, "PUT", "/kv/app/k", "y") == 401
        assert request_as(third, token, "GET", "/kv/app/k") == 401
        assert first.request("GET", "/kv/app/k")[2] == b"x"


def test_ticks_need_only_their_key_and_check_the_permission_at_the_start(cluster, certificates):
    node = cluster.nodes[0]
    endpoint, ca = f"https://localhost:{node.http_port}", certificates / "ca.crt"
    token = new_token(node, "scheduler", "job.ticks")["token"]
    grant = b'{"read": [{"key": "other.ticks"}]}'
    with Client(endpoint, ca=ca, token=token) as client:
        assert next(client.ticks("job", every=0.01))
    token = json.loads(node.request("POST", "/users/observer/tokens", grant)[2])["token"]
    with Client(endpoint, ca=ca, token=token) as client:
        assert client.get("other.ticks") is None
        with pytest.raises(Refused, match="forbidden"):
            next(client.ticks("other", cron="@yearly"))


def test_permissions_survive_failover_and_restart(cluster: Cluster) -> None:
    token = new_token(cluster.nodes[0], "lasting", "app/")["token"]
    leader = cluster.leader()
    leader.stop()
    other = next(node for node in cluster.nodes if node is not leader)
    eventually("a write succeeds", lambda: request_as(other, token, "PUT", "/kv/app/k", "z") == 200)
    assert request_as(other, token, "PUT", "/kv/k", "z") == 403
    leader.start()
    cluster.wait_until_healthy()
    assert request_as(leader, token, "GET", "/kv/app/k") == 200
    assert request_as(leader, "wrong", "GET", "/kv/app/k") == 401
    assert request_as(leader, "", "GET", "/version") == 200  # probes have no token


def test_admin_token_can_be_reset_with_access_to_one_node(
    cluster: Cluster, certificates: Path
) -> None:
    """A new token in one node's directory takes effect while the cluster is running."""
    replace_administrator(certificates / "node2")
    token = (certificates / "node2" / "admin.token").read_text().strip()
    for node in cluster.nodes:
        eventually("the token is accepted", lambda: request_as(node, token, "GET", "/users") == 200)  # noqa: B023


@pytest.mark.usefixtures("long_discovery_timeout")
def test_authenticated_client_discovers_members_and_fails_over(
    cluster: Cluster, certificates: Path
) -> None:
    """This works with and without the permission to read the cluster's state."""
    leader = cluster.leader()
    endpoint = f"https://localhost:{leader.http_port}"
    with ExitStack() as stack:
        clients = []
        for sees_state in (True, False):
            token = new_token(leader, f"going{sees_state}", "app/", sees_state=sees_state)["token"]
            client = Client(endpoint, ca=certificates / "ca.crt", token=token, timeout=30)
            clients.append(stack.enter_context(client))
            client.put("app/going", b"1")
        leader.kill()
        for client in clients:
            client.put("app/going", b"2")
            assert client.get("app/going") == b"2"
            with pytest.raises(Refused, match="forbidden"):
                client.get("going")
    leader.start()
    cluster.wait_until_healthy()


def test_revocation_during_an_election_applies_to_a_pending_write(cluster: Cluster) -> None:
    """The write is applied before the revocation or not at all. Its outcome may be unknown."""
    created = new_token(cluster.nodes[0], "waiting", "app/")
    leader = cluster.leader()
    one, other = (node for node in cluster.nodes if node is not leader)
    leader.pause()
    try:
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(request_as, one, created["token"], "PUT", "/kv/app/waits", "x")
            path = f"/tokens/{created['id']}"
            eventually(
                "the token is revoked", lambda: other.request("DELETE", path)[0] in {200, 404}
            )
            assert request_as(one, created["token"], "PUT", "/kv/app/later", "x") == 401
            was_applied = one.request("GET", "/kv/app/waits")[0] == 200
            assert waiting.result() in ({200, 504} if was_applied else {401, 504})
    finally:
        leader.resume()
    cluster.wait_until_healthy()


def test_permissions_survive_restore_and_recovery(
    cluster: Cluster, certificates: Path, tmp_path: Path
) -> None:
    """They revert to the time of the backup, and anonymous requests are never accepted."""
    first = cluster.nodes[0]
    kept, revoked = (new_token(first, name, "app/") for name in ("kept", "taken"))
    assert request_as(first, kept["token"], "PUT", "/kv/app/k", "saved") == 200
    credentials = "--ca", certificates / "ca.crt", "--token-file", certificates / "admin.token"
    endpoint = f"https://localhost:{first.http_port}"
    assert (
        run_cli(
            "snapshot", "save", tmp_path / "f", "--endpoints", endpoint, *credentials
        ).returncode
        == 0
    )
    assert first.request("DELETE", f"/tokens/{revoked['id']}")[0] == 200

    port, http_port = free_ports(2)
    secure = f"--secure={certificates / first.node_id}"
    node = NodeProcess(first.node_id, (port, http_port), tmp_path / "new", [], secure)
    node.tls_context, node.token = first.tls_context, first.token
    identity_flags = ("--id", node.node_id, "--port", port, "--http-port", http_port)
    restored = run_cli(
        "snapshot", "restore", tmp_path / "f", *identity_flags, "--dir", node.directory
    )
    assert "check 'token list', 'user list' and 'issuer list'" in restored.stdout
    assert "this node starts only with --secure" in restored.stdout
    members = f"{node.node_id}={node.address}"
    recovery = "recover", "--dir", node.directory, "--members", members, "--yes"
    for result in (restored, None):
        assert (result or run_cli(*recovery)).returncode == 0
        node.start()
        try:
            eventually(
                "the node is the leader", lambda: (node.status() or {}).get("role") == "leader"
            )
            statuses = {
                token: request_as(node, token, "GET", "/kv/app/k") for token in ("", "wrong")
            }
            assert statuses == {"": 401, "wrong": 401}
            assert {
                request_as(node, each["token"], "GET", "/kv/app/k") for each in (kept, revoked)
            } == {200}
            assert request_as(node, kept["token"], "GET", "/kv/other") == 403
        finally:
            node.stop()


def test_replaced_member_receives_permissions_in_its_snapshot(cluster: Cluster) -> None:
    token = new_token(cluster.nodes[0], "known", "app/")["token"]
    wiped = next(node for node in cluster.nodes if node is not cluster.leader())
    wiped.lose_disk()
    assert request_as(cluster.leader(), token, "PUT", "/kv/app/1", "x") == 200
    compact_log(cluster.leader())
    flags = wiped._flags
    wiped._flags = (*flags, "--replace")
    wiped.start()
    wiped._flags = flags
    cluster.wait_until_healthy()
    assert request_as(wiped, token, "GET", "/kv/app/1") == 200
    assert request_as(wiped, token, "GET", "/kv/k") == 403
    assert request_as(wiped, "wrong", "GET", "/kv/app/1") == 401


def test_the_history_is_paged_across_nodes_and_limited_to_readable_keys(cluster):
    first = cluster.nodes[0]
    token = new_token(first, "historian", "past/")["token"]
    headers = {"Authorization": f"Bearer {token}"}

    def get(node, target):
        status, _, body = node.request("GET", target, None, headers)
        assert status == 200, body
        return json.loads(body)

    def get_all(nodes, target, field):
        """Follow the cursor. A page has a time limit, so even the first one may be empty."""
        items, after, turns = [], "", cycle(nodes)
        while after is not None:
            page = get(next(turns), f"{target}&after={after}")
            items, after = items + page[field], page["next"]
        return items

    since = get(first, "/revision")["revision"]
    assert request_as(first, token, "PUT", "/kv/past/flag", "1") == 200
    between = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    assert first.request("PUT", "/kv/hidden", b"2")[0] == 200
    session = json.loads(first.request("POST", "/sessions", b"{}")[2])["session"]
    lines = [json.dumps({"key": f"past/{n}", "value": "", "session": session}) for n in range(1200)]
    ndjson = {"Content-Type": "application/x-ndjson"}
    assert first.request("POST", "/kv", "\n".join(lines).encode(), ndjson)[0] == 200
    assert first.request("DELETE", f"/sessions/{session}")[0] == 200
    assert request_as(first, token, "DELETE", "/kv/past/flag") == 200

    changes = get_all(cluster.nodes, f"/history?since={since}&readable=true&limit=500", "changes")
    assert Counter(each["type"] for each in changes) == {"put": 1201, "expire": 1200, "delete": 1}
    assert changes[0]["author"] == changes[-1]["author"] == "historian"
    for node in cluster.nodes:
        assert len(get_all([node], "/history?key=past/flag&since=1h", "changes")) == 2
        assert get(node, f"/kv/past/flag?at={between}") == 1
        (difference,) = get_all([node], f"/diff?prefix=past/&from={between}", "differences")
        assert (difference["type"], difference["old"]["value"]) == ("removed", "1")
        assert request_as(node, token, "GET", "/history?prefix=pas") == 403
