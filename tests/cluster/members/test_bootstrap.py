"""The first acknowledged write of a new or restored cluster survives the loss of any one node."""

from __future__ import annotations

import http.client
import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from anchor.system import failpoints
from tests.support.cluster.processes import ROOT, Cluster, NodeProcess, command, running_cluster
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

FLAGS = ("--replace-lost", "--request-timeout=1s")


@contextmanager
def stopped_cluster(directory: Path) -> Iterator[Cluster]:
    """Yield three nodes with ``--bootstrap-expect 3`` that the test starts itself."""
    cluster = Cluster(directory, 3, *FLAGS)
    try:
        yield cluster
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        cluster.kill_all()


def send(node: NodeProcess, method: str, path: str, body: bytes | None = None) -> tuple[int, str]:
    """Return the response's status and body; the status is 0 if the node is unreachable."""
    try:
        status, _, content = node.request(method, path, body)
    except OSError, http.client.HTTPException:
        return 0, ""
    return status, content.decode()


def put_until_acknowledged(node: NodeProcess) -> None:
    """Repeat a put as a client does that starts before the cluster."""
    eventually("a put succeeds", lambda: send(node, "PUT", "/kv/first", b"v")[0] == 200, 120, 0.02)


def assert_key_is_readable(node: NodeProcess) -> None:
    """Check the result of the first read that the node can serve."""
    response = eventually(
        "a read is served",
        lambda: result if (result := send(node, "GET", "/kv/first"))[0] in {200, 404} else None,
    )
    assert response == (200, "v")


def assert_waits_for(node: NodeProcess, reason: str) -> None:
    """Check that the node rejects writes, and that the error and ``/readyz`` give the reason."""
    eventually(f"/readyz reports: {reason}", lambda: reason in send(node, "GET", "/readyz")[1])
    status, error = send(node, "PUT", "/kv/early", b"v")
    assert (status, json.loads(error)["code"]) == (503, "no_leader")
    assert reason in error


def cluster_ids(cluster: Cluster) -> set[str]:
    """Return the cluster ids of the running nodes."""
    return {status["cluster_id"] for node in cluster.nodes if (status := node.status())}


def test_first_acknowledged_write_survives_the_loss_of_the_bootstrap_node(tmp_path: Path) -> None:
    """The client starts first, and the node loses its disk right after its first response.

    With ``--replace-lost``, neither that node nor a later leader needs new flags to be replaced.
    """
    with stopped_cluster(tmp_path) as cluster, ThreadPoolExecutor() as clients:
        first, second, third = cluster.nodes
        client = clients.submit(put_until_acknowledged, first)
        first.start()
        second.start()
        assert_waits_for(first, f"3 nodes to bootstrap a cluster: no response from {third.address}")
        assert third.address in send(first, "GET", "/kv/first")[1]
        assert send(first, "POST", "/v3/kv/put", b'{"key": "YQ=="}')[0] == 503
        assert not client.done()
        third.start()
        client.result()
        first.lose_disk()
        first.start()
        assert_key_is_readable(second)
        cluster.wait_until_healthy()
        assert_key_is_readable(first)
        assert len(cluster_ids(cluster)) == 1
        assert "another cluster" not in second.log_path.read_text() + third.log_path.read_text()

        leader = cluster.leader()
        leader.lose_disk()
        leader.start()
        cluster.wait_until_healthy()
        assert_key_is_readable(leader)
        newest_log = leader.log_path.read_text().rpartition("starting anchor")[2]
        assert "bootstrapped cluster" not in newest_log


def test_bootstrap_finishes_after_crashes_and_the_loss_of_the_bootstrap_node(
    tmp_path: Path,
) -> None:
    """One node has only the first entry, one has nothing, and the third has lost its disk."""
    with stopped_cluster(tmp_path) as cluster:
        first, second, third = cluster.nodes
        first.start()
        second.sources = third.sources = ROOT  # the built file has no crash points
        # A node writes the directory format, the first entry and the cluster id, in this order.
        second.start(**{failpoints.VARIABLE: "append.before:3"})
        third.start(**{failpoints.VARIABLE: "append.before:1"})
        eventually("both have crashed", lambda: second.has_exited and third.has_exited)
        assert_waits_for(first, "a majority of node1, node2, node3 to elect the first leader")
        original_ids = cluster_ids(cluster)
        first.lose_disk()
        second.start()
        third.start()
        put_until_acknowledged(third)
        assert "resumed the interrupted bootstrap" in second.log_path.read_text()
        first.start()
        cluster.wait_until_healthy()
        assert cluster_ids(cluster) == original_ids


def run_cli(*arguments: object) -> None:
    """Run a subcommand that must succeed."""
    subprocess.run([*command(), *map(str, arguments)], check=True, timeout=READY_SECONDS)


def test_a_restored_cluster_waits_for_all_voters_once(tmp_path: Path) -> None:
    """The wait survives a restart. After the cluster is shrunk, the same flags do not renew it."""
    backup = tmp_path / "all.backup"
    with running_cluster(tmp_path, 1) as old:
        run_cli("snapshot", "save", backup, "--endpoints", f"127.0.0.1:{old.nodes[0].http_port}")
    (tmp_path / "new").mkdir()
    with stopped_cluster(tmp_path / "new") as cluster:
        first, second, third = cluster.nodes
        ports = ("--port", first.port, "--http-port", first.http_port)
        run_cli("snapshot", "restore", backup, "--id", "node1", *ports, "--dir", first.directory)
        first.start()
        second.start()
        assert_waits_for(first, "accepts writes once 3 members vote; 2 of them are up to date")
        assert send(second, "PUT", "/kv/early", b"v")[0] != 200
        first.kill()
        first.start()
        assert_waits_for(first, "accepts writes once 3 members vote")
        third.start()
        put_until_acknowledged(first)
        first.kill()
        assert_key_is_readable(second)
        assert send(second, "GET", "/kv/early")[0] != 200

        first.start()
        cluster.wait_until_healthy()
        for node in (third, second):
            run_cli("member", "remove", node.node_id, "--endpoints", f"127.0.0.1:{first.http_port}")
            node.kill()
        first.kill()
        first.start()
        put_until_acknowledged(first)
