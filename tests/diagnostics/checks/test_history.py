"""``doctor`` notices that one client has pushed out everybody's history."""

import json
import random

import pytest

from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.diagnostics.fixing import apply, wait_for
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

LIMIT = "--history-bytes=1MiB"


def put(node, key, size_bytes):
    status, headers, _ = node.request("PUT", f"/kv/{key}", random.randbytes(size_bytes))
    assert status == 200
    return headers


@pytest.mark.parametrize(("value_bytes", "writes"), [(20_000, 80), (700_000, 5), (1_200_000, 4)])
def test_the_key_with_the_most_bytes_is_named(tmp_path, value_bytes, writes):
    with running_cluster(tmp_path, 1, LIMIT) as cluster:
        (node,) = cluster.nodes
        put(node, "hot", value_bytes)
        wait_for(node, "history", "pass", "to the cluster's first change")
        for _ in range(writes):
            for _ in range(3):
                put(node, "frequent", 10)
            put(node, "hot", value_bytes)
        finding = wait_for(node, "history", "warn", "the key 'hot'")
        assert "--history-bytes limits it to 1.0 MiB" in finding["message"]
        if value_bytes < 100_000:
            apply(finding, cluster)
            cluster.wait_until_healthy()
            wait_for(node, "history", "pass")


def test_no_key_is_blamed_for_an_even_load_and_a_compaction_is_no_problem(tmp_path):
    with running_cluster(tmp_path, 1, LIMIT) as cluster:
        (node,) = cluster.nodes
        for number in range(150):
            put(node, number % 50, 20_000)
        assert "key" not in wait_for(node, "history", "warn")["message"]
        body = json.dumps({"revision": node.status()["revision"]})
        assert node.request("POST", "/compact", body)[0] == 200
        assert "first change" not in wait_for(node, "history", "pass", "reaches back")["message"]


@pytest.mark.parametrize(
    ("key", "kind", "name"),
    [("secret/hot", "key", "secret/hot"), ("secret/locks/{}", "prefix", "secret/locks/")],
)
def test_only_a_caller_who_may_read_the_key_learns_it(tmp_path, key, kind, name):
    create_pki(tmp_path / "pki", "node1", "node2")
    with running_secure_cluster(tmp_path / "pki", 2, LIMIT) as cluster:
        leader = cluster.leader()
        owner = new_token(leader, "owner", "secret/", sees_state=True)["token"]
        other = new_token(leader, "other", "public/", sees_state=True)["token"]
        for number in range(60):
            put(leader, key.format(number // 2), 50_000)
        cluster.wait_until_caught_up()
        for node in cluster.nodes:
            node.token = owner
            wait_for(node, "history", "warn", f"the {kind} '{name}'")
            node.token = other
            wait_for(node, "history", "warn", f"a {kind} that you may not read")
            body = node.request("GET", "/doctor?reports=true")[2].decode()
            assert "secret/" not in body
            assert b"secret/".hex() not in body
