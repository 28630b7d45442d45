"""What a node writes is durable before the node relies on it."""

import os
import signal

import pytest

from anchor.client import Client
from tests.durability.tracing import Trace
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster import forking
from tests.support.cluster.processes import Cluster, NodeProcess, children_of
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system


def succeeds(node, *words):
    command = [*COMMAND, *words, f"--endpoints={node.url}", "--timeout=4m"]
    return forking.run(command, env=environment()).returncode == 0


def has_archived_everything(node):
    status = node.status()
    return status["archive"]["revision"] == status["revision"]


def check_and_stop(node, trace):
    """A node is never known to be idle, so wait for a moment at which everything is durable."""

    def is_durable():
        disk = trace.disk()
        assert sorted(disk.violations) == []
        disk.finish()
        at_risk[:] = [each for each in disk.violations if not each.path.endswith(".log")]
        return not at_risk  # The Raft log's commit index may lag.

    at_risk = []
    try:
        eventually(f"the files of {node.node_id} are durable", is_durable)
    finally:
        assert at_risk == []
    (supervisor,) = children_of(node.process.pid)
    os.kill(supervisor, signal.SIGTERM)
    node.process.wait(READY_SECONDS)
    assert sorted(trace.disk().violations) == []


def test_a_bootstrap_snapshots_backups_a_join_and_a_witness(tmp_path):
    root = tmp_path.resolve() / "disk"
    (root / "backups").mkdir(parents=True)
    flags = "--snapshot-entries=20", f"--backup-to={root}/backups", "--backup-continuous"
    with Cluster(root / "data", 1, *flags) as cluster:
        (first,) = cluster.nodes
        second = NodeProcess("node2", free_ports(2), root / "data/node2", [first.address])
        traces = {node: Trace(root, tmp_path / f"{node.node_id}.trace") for node in (first, second)}
        for node, trace in traces.items():
            node.command_prefix = trace.command_prefix
            node.log_path = tmp_path / f"{node.node_id}.log"

        first.start()
        cluster.wait_until_healthy()
        with Client(first.url, timeout=READY_SECONDS) as client:
            for number in range(50):
                client.put(f"app/{number % 5}", "v" * (9000 if number % 7 == 0 else 9))
            eventually("the archive is complete", lambda: has_archived_everything(first))
            assert succeeds(first, "compact", "--erase", "--yes")  # so the join needs a snapshot

            cluster.nodes.append(second)
            second.start()
            cluster.wait_until_healthy()
            witness = "witness", "set", f"{root}/witness"
            eventually("the witness is set", lambda: succeeds(first, *witness))
            check_and_stop(second, traces[second])
            client.put("app/last", "This write needs the witness.")
        eventually("the archive is complete", lambda: has_archived_everything(first))
        check_and_stop(first, traces[first])
    assert any("receiving" in path.parts for path in traces[second].disk().changed)
