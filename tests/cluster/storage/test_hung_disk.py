"""When a node's fsync hangs, its clients fail over and lose neither events nor leases."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

import pytest

from anchor.client import Client
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster, NodeProcess
from tests.support.cluster.shims import compile_shim
from tests.support.etcd.client_programs import go_scenario
from tests.support.etcd.services import LEASE, keep_alive
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

KEYS = 5
STALLED = "etcdserver: this member cannot apply committed entries"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes, each with a disk that a test can hang."""
    directory = tmp_path_factory.mktemp("hung")
    shim = compile_shim("fsync_faults", directory)
    nodes = Cluster(directory, 3)
    try:
        for node in nodes.nodes:
            node.start(LD_PRELOAD=str(shim), FSYNC_FAULT=str(fault_file(node)))
        nodes.wait_until_healthy()
        nodes.wait_until_caught_up()  # Applying the first entry syncs a file of the state.
        yield nodes
    finally:
        nodes.kill_all()


def fault_file(node: NodeProcess) -> Path:
    """Return the file that controls the node's syncs."""
    return node.directory.parent / f"{node.node_id}.fault"


@contextmanager
def hung(node: NodeProcess) -> Iterator[None]:
    """Block the node's syncs, and afterwards wait until it is ready again."""
    fault_file(node).write_text("hang")
    try:
        yield
    finally:
        fault_file(node).unlink()
    eventually("the node is ready again", lambda: node.request("GET", "/readyz")[0] == 200)


def follower_of(cluster: Cluster) -> NodeProcess:
    """Return a node that does not lead."""
    leader = cluster.leader()
    return next(node for node in cluster.nodes if node is not leader)


def endpoints_of(*nodes: NodeProcess) -> str:
    """Return the client addresses, in this order."""
    return ",".join(f"{node.host}:{node.http_port}" for node in nodes)


def call(node: NodeProcess, method: str, path: str, body: object = None) -> tuple[int, Any]:
    """Send a JSON request; return the status and the JSON response."""
    status, _, content = node.request(method, path, json.dumps(body).encode() if body else None)
    return status, json.loads(content)


@contextmanager
def stream(
    node: NodeProcess, method: str, path: str, body: object = None
) -> Iterator[HTTPResponse]:
    """Open a streaming response."""
    with closing(node.connection(RESPONSE_SECONDS)) as connection:
        connection.request(method, path, json.dumps(body) if body else None)
        response = connection.getresponse()
        assert response.status == 200
        yield response


def assert_stalled(status: int, problem: dict[str, Any]) -> None:
    """Check that a node rejected a request because it cannot apply."""
    assert (status, problem["code"], problem["retryable"]) == (503, "overloaded", True)
    assert "applied no committed entry" in problem["detail"]


def test_a_stalled_follower_ends_watches_and_fails_requests(cluster: Cluster) -> None:
    """Stale reads continue, and the node recovers together with its disk."""
    node = follower_of(cluster)
    watch = {"create_request": {"key": "aw=="}}
    with (
        stream(node, "GET", "/watch?key=k") as native,
        stream(node, "POST", "/v3/watch", watch) as gateway,
        closing(node.connection(RESPONSE_SECONDS)) as waiting,
    ):
        assert json.loads(gateway.readline())["result"]["created"]
        waiting.request("GET", "/kv/k?wait=50s")
        with hung(node):
            status, problem = call(node, "PUT", "/kv/other", "in flight")
            assert (status, problem["code"]) == (504, "commit_unknown")
            assert "applied no committed entry" in problem["detail"], "it ran into its timeout"

            assert json.loads(native.readlines()[-1])["error"] == "overloaded"
            error = json.loads(gateway.readlines()[-1])["error"]
            assert (error["grpc_code"], error["message"]) == (14, STALLED)
            response = waiting.getresponse()
            assert_stalled(response.status, json.loads(response.read()))

            assert_stalled(*call(node, "GET", "/watch?key=k&since=1"))
            assert_stalled(*call(node, "GET", "/kv/other"))
            assert_stalled(*call(node, "PUT", "/kv/rejected", "v"))
            assert call(node, "POST", "/v3/kv/range", {"key": "aw=="})[1]["message"] == STALLED
            assert node.request("GET", "/readyz")[0] == 503
            assert node.request("GET", "/kv/k", None, {"X-Consistency": "stale"})[0] == 404
    assert node.request("GET", "/kv/rejected")[0] == 404
    with stream(node, "GET", "/watch?key=other&since=1") as native:
        assert json.loads(native.readline())["key"] == "other"


def test_renewals_through_a_hung_follower_get_the_leaders_result(cluster: Cluster) -> None:
    """That holds before the node notices the stall, and afterwards."""
    node = follower_of(cluster)
    assert call(node, "POST", "/v3/lease/grant", {"ID": LEASE, "TTL": 600})[0] == 200
    session = call(node, "POST", "/sessions", {"ttl_seconds": 600})[1]

    def renew_all() -> None:
        assert keep_alive(node) == 600
        assert call(node, "POST", "/v3/lease/keepalive", {"ID": LEASE})[1]["result"]["TTL"] == "600"
        assert call(node, "POST", f"/sessions/{session['session']}/keepalive") == (200, session)

    with hung(node):
        renew_all()
        eventually("it is stalled", lambda: b"applied no" in node.request("GET", "/readyz")[2])
        renew_all()


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_anchors_client_fails_over_and_keeps_its_lock(cluster: Cluster, role: str) -> None:
    """The watch misses no event."""
    node = cluster.leader() if role == "leader" else follower_of(cluster)
    others = [each for each in cluster.nodes if each is not node]
    keys = [f"{role}/{number}".encode() for number in range(KEYS)]
    with (
        Client(endpoints_of(node, *others)) as watcher,
        Client(endpoints_of(node, *others)) as holder,
        Client(endpoints_of(*others), timeout=RESPONSE_SECONDS) as writer,
        watcher.watch(prefix=f"{role}/") as changes,
        holder.lock(f"lock-{role}") as lock,
        hung(node),
    ):
        for key in keys:
            writer.put(key, "v")
        assert [next(changes).key for _ in keys] == keys
        assert holder.txn(if_=[lock.condition]).succeeded
        assert not lock.lost


@pytest.mark.extended
@pytest.mark.parametrize(("role", "ttl_seconds"), [("follower", 4), ("leader", 8)])
def test_the_go_client_fails_over_and_keeps_its_lease(
    cluster: Cluster, role: str, ttl_seconds: int
) -> None:
    """Its watch misses no event, and none of its writes fails."""
    node = cluster.leader() if role == "leader" else follower_of(cluster)
    others = [each for each in cluster.nodes if each is not node]
    arguments = endpoints_of(*cluster.nodes), endpoints_of(node), str(KEYS), str(ttl_seconds)
    with (
        Client(endpoints_of(*others), timeout=RESPONSE_SECONDS) as writer,
        go_scenario("stalled", *arguments) as program,
    ):
        assert program.stdin is not None
        assert program.stdout is not None
        assert program.stdout.readline() == "watching\n"
        with hung(node):
            print(file=program.stdin, flush=True)
            for number in range(KEYS):
                writer.put(f"stalled/{number}", "v")
            program.wait(RESPONSE_SECONDS)


def test_a_leader_whose_followers_store_nothing_is_unhealthy(cluster: Cluster) -> None:
    """They still confirm its heartbeats, so it stays the leader and serves reads."""
    cluster.wait_until_caught_up()
    leader = cluster.leader()
    first, second = (node for node in cluster.nodes if node is not leader)

    def is_reported() -> bool:
        """These routes omit a member that responds late."""
        summary = call(first, "GET", "/cluster")[1]["summary"]
        finding = call(first, "GET", "/doctor")[1]["findings"][0]
        has_failed = finding["result"] == "fail" and "no quorum has stored" in finding["message"]
        return has_failed and "cannot commit" in summary

    with hung(first), hung(second), closing(leader.connection(RESPONSE_SECONDS)) as writer:
        writer.request("PUT", "/kv/uncommitted", b"v")
        eventually("it is not ready", lambda: leader.request("GET", "/readyz/commit")[0] == 503)
        assert "no quorum has stored" in call(leader, "GET", "/readyz")[1]["detail"]
        assert "no quorum has stored" in call(leader, "GET", "/health")[1]["reason"]
        assert "cannot commit" in call(leader, "POST", "/v3/maintenance/status")[1]["errors"][0]
        eventually("a follower reports it", is_reported)
        assert leader.request("GET", "/livez")[0] == 200
    eventually("it is healthy again", lambda: leader.request("GET", "/health")[0] == 200)
    assert "commit_stall" not in leader.status()
