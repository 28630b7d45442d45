"""A node as a systemd service of ``Type=notify``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.cluster.processes import NodeProcess, children_of
from tests.support.ports import free_ports
from tests.support.programs.fake_systemd import FakeServiceManager

pytestmark = pytest.mark.system


def test_node_sends_ready_watchdog_and_stopping_notifications(tmp_path: Path) -> None:
    """Only the main process notifies, and it does not wait for peers that are down."""
    http_port, port, *others = free_ports(4)
    peers = [f"127.0.0.1:{other}" for other in others]
    node = NodeProcess(
        "node1", (port, http_port), tmp_path / "node1", peers, "--bootstrap-expect=3"
    )
    with FakeServiceManager(tmp_path / "notify", watchdog_seconds=1) as manager:
        node.start(**manager.variables)
        assert node.process is not None
        notification = manager.receive()
        assert [notification.process_id] == children_of(node.process.pid)
        status = "STATUS=not ready: this node is not in a cluster yet"
        assert notification.lines == ["READY=1", status]
        assert node.request("GET", "/livez")[0] == 200
        for _ in range(3):
            assert manager.receive().lines[0] == "WATCHDOG=1"
        assert node.stop() == 0
        assert manager.wait_for("STOPPING=1").process_id == notification.process_id
