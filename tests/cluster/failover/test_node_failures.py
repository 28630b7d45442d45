"""Node failures. ``python -m tests.cluster.kill`` is the long-running version."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.kill import MAX_FAILOVER_SECONDS, check_no_loss, kill_all_once, kill_leader_once
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Yield three nodes. Their long timeout avoids ``no_leader`` errors on a busy machine."""
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(directory, 3, "--request-timeout", "30s") as running:
        yield running


def test_killing_the_leader_or_all_nodes_loses_nothing(cluster: Cluster) -> None:
    rng = random.Random(1)
    with Stopwatch() as stopwatch:
        result = kill_leader_once(cluster, "leader")
    check_no_loss(cluster, result.acknowledged, [], rng)
    gap_ended = result.killed_at + result.gap_seconds
    assert stopwatch.seconds_between(result.killed_at, gap_ended) < MAX_FAILOVER_SECONDS
    assert result.errors == []  # writes through followers must succeed
    check_no_loss(cluster, kill_all_once(cluster, "all"), result.acknowledged, rng)


def test_killed_leader_receives_only_the_entries_it_lacks(cluster: Cluster) -> None:
    """Its successor has had no response from it, and must not resend the log from the start."""
    cluster.wait_until_healthy()
    killed, value = cluster.leader(), random.Random(1).randbytes(512 << 10)
    for _ in range(8):
        assert killed.request("PUT", "/kv/large", value)[0] == 200
    cluster.wait_until_caught_up()
    killed.kill()
    assert cluster.leader().request("PUT", "/kv/missed", b"x")[0] == 200
    killed.start()
    cluster.wait_until_caught_up()
    metrics = killed.request("GET", "/metrics")[2].decode()
    (received,) = re.findall(r"(?m)^anchor_network_peer_received_bytes_total (\S+)", metrics)
    assert 0 < float(received) < len(value)


def test_leader_transfers_leadership_on_sigterm(cluster: Cluster) -> None:
    """It exits with 0 within 5 s, and the others continue without an election timeout."""
    leader = cluster.leader()
    others = [node for node in cluster.nodes if node is not leader]
    earlier_log = leader.log_path.read_text()
    with Stopwatch() as stopwatch:
        assert leader.stop() == 0
    assert stopwatch.seconds < 5
    assert others[0].request("PUT", "/kv/after", b"x")[0] == 200
    assert "transferring leadership to" in leader.log_path.read_text().removeprefix(earlier_log)
    leader.start()
    cluster.wait_until_healthy()


def test_leader_can_be_removed_but_the_last_voter_cannot(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3) as cluster:
        first = cluster.leader()
        remaining = [node for node in cluster.nodes if node is not first]
        assert remove(remaining[0], first.node_id) == 200
        assert first.status() is not None
        eventually("the leader reports its removal", lambda: role(first) == "removed")
        assert first.request("GET", "/kv/x")[0] == 410
        small = Cluster(tmp_path, 0)
        small.nodes = remaining
        last = small.leader()
        gone = next(node for node in remaining if node is not last)
        assert remove(last, gone.node_id) == 200
        assert last.request("PUT", "/kv/alone", b"x")[0] == 200
        assert remove(last, last.node_id) == 409
        assert last.request("PUT", "/kv/alone", b"y")[0] == 200


def remove(via: NodeProcess, node_id: str) -> int:
    """Send ``POST /remove`` to a node and return the status."""
    return via.request("POST", "/remove", f'{{"id": "{node_id}"}}'.encode())[0]


def role(node: NodeProcess) -> str:
    """Return the role in a node's status."""
    status = node.status()
    return str(status["role"]) if status else ""


def test_node_without_a_quorum_serves_only_stale_reads(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, "--request-timeout", "1s") as cluster:
        survivor, other = cluster.nodes
        assert survivor.request("PUT", "/kv/before", b"x")[0] == 200
        cluster.wait_until_caught_up()
        other.kill()
        eventually("the survivor has no leader", lambda: leader_of(survivor) is None)
        code, _, body = survivor.request("PUT", "/kv/alone", b"x")
        assert code == 503
        assert b"no_leader" in body
        assert survivor.request("GET", "/kv/before")[0] == 503
        stale = survivor.request("GET", "/kv/before", headers={"X-Consistency": "stale"})
        assert stale[0] == 200
        other.start()
        cluster.wait_until_healthy()
        assert survivor.request("GET", "/kv/alone")[0] == 404


def leader_of(node: NodeProcess) -> object:
    """Return the leader ID in a node's status."""
    status = node.status()
    assert status is not None
    return status["leader_id"]
