"""What an application's user reads, and what its client leaves in the audit log."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from anchor.client import Client
from tests.support.cli.processes import run
from tests.support.cluster.manual_setup import cluster_from_manual
from tests.support.cluster.processes import Cluster
from tests.support.cluster.secure import new_token
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_a_user_who_may_not_see_the_state(tmp_path: Path) -> None:
    with cluster_from_manual(tmp_path, "--request-timeout=2s") as cluster:
        node = cluster.nodes[0]
        settings = {
            "ANCHOR_ENDPOINTS": f"https://localhost:{node.http_port}",
            "ANCHOR_CA": str(tmp_path / "secure" / "ca.crt"),
            "ANCHOR_TOKEN": new_token(node, "shop", "app/")["token"],
        }
        check_that_nothing_is_denied(cluster, settings)
        check_removal_of_an_unknown_member(cluster)
        check_errors_without_a_quorum(cluster, settings)


def check_that_nothing_is_denied(cluster: Cluster, settings: dict[str, str]) -> None:
    endpoint, ca, token = settings.values()
    with Client(endpoint, ca=ca, token=token, timeout=60) as client:
        client.put("app/k", "1")
        assert len(client.members()) == 3
    line = b'{"key": "app/imported", "value": "1"}\n'
    for command in (
        "put app/k 2",
        "import -",
        "export --prefix app/",
        "members",
        "log app/",
        "del app/k",
    ):
        result = run(*command.split(), "--timeout=50s", stdin=line, **settings)
        assert result.returncode == 0, result.stderr
    for node in cluster.nodes:
        assert not re.findall(rb'denied [^"]*', node.request("GET", "/events")[2])


def check_removal_of_an_unknown_member(cluster: Cluster) -> None:
    status, headers, body = cluster.nodes[0].request("POST", "/remove", b'{"id": "nod3"}')
    assert (status, headers["x-removed"], body) == (200, "0", b"OK")


def check_errors_without_a_quorum(cluster: Cluster, settings: dict[str, str]) -> None:
    node, *others = cluster.nodes
    for other in others:
        other.kill()
    cause = "node1 cannot reach node2 or node3; an administrator can run 'doctor'"

    def put(token: str) -> bytes:
        return node.request("PUT", "/kv/app/k", b"3", {"Authorization": f"Bearer {token}"})[2]

    token = settings["ANCHOR_TOKEN"]
    eventually("the error names the voters", lambda: cause in json.loads(put(token))["detail"])
    assert b"node" not in put("unknown")
    result = run("put", "app/k", "3", **settings)
    assert result.returncode == 5
    assert cause.encode() in result.stderr
