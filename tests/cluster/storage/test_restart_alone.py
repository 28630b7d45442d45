"""What a crashed node serves before it has a leader."""

import json

import pytest

from anchor.storage.directory import APPLIED_FILE
from tests.support.cluster.passwords import RECIPE, log_in, provision
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

STALE = {"X-Consistency": "stale"}


def crash_when_marked(cluster, node):
    index, mark = node.status()["applied_index"], node.directory / APPLIED_FILE
    eventually(
        "the mark is current",
        lambda: mark.exists() and int.from_bytes(mark.read_bytes()[:8]) >= index,
    )
    for each in cluster.nodes:
        each.kill_and_wait()


def test_a_crash_undoes_no_settled_write_or_revocation(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:
        node, other = cluster.nodes
        provision(node, *RECIPE, "put app/k old", "auth enable")
        node.token = log_in(node, "root")
        node.token = other.token = json.loads(node.request("POST", "/users/root/tokens")[2])[
            "token"
        ]
        revoked = new_token(node, "job", "app/")
        node.stop()  # This flushes the state.
        node.start()
        cluster.wait_until_healthy()
        for number in range(20):
            assert node.request("PUT", "/kv/app/k", b"value-%d" % number)[0] == 200
        assert node.request("DELETE", f"/tokens/{revoked['id']}")[0] == 200
        crash_when_marked(cluster, node)

        node.start()
        assert eventually("the node responds", node.status)["leader_id"] is None
        assert node.request("GET", "/kv/app/k", b"", STALE)[2] == b"value-19"
        headers = STALE | {"Authorization": f"Bearer {revoked['token']}"}
        assert node.request("GET", "/kv/app/k", b"", headers)[0] in {401, 503}


def test_the_revision_and_a_snapshot_are_from_the_time_of_the_crash(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:
        node = cluster.nodes[0]
        provision(node, "put k first", "put k before-the-crash")
        revision = node.status()["revision"]
        crash_when_marked(cluster, node)

        node.start()
        assert eventually("the node responds", node.status)["revision"] == revision
        provision(node, f"snapshot save {tmp_path}/saved.db")
        assert b"before-the-crash" in (tmp_path / "saved.db").read_bytes()
