"""Makes the members of a mixed cluster depend on each other's snapshots."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tests.support.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cluster.processes import Cluster, NodeProcess

FLAGS = ("--snapshot-entries", "50")


def compact_log(cluster: Cluster) -> None:
    """Write more than the log cache holds, until every node has compacted its log."""
    for _ in range(17):
        assert cluster.nodes[0].request("PUT", "/kv/large", bytes(1 << 20))[0] == 200

    def is_compacted() -> bool:
        assert cluster.nodes[0].request("PUT", "/kv/small", b"x")[0] == 200
        return all(status_of(node)["first_log_index"] > 1 for node in cluster.nodes)

    eventually("the log is compacted", is_compacted)


def replace(node: NodeProcess, sources: Path | None) -> None:
    """Wipe a node's disk and start the given version with ``--replace``."""
    node.lose_disk()
    node.sources = sources
    node._flags = (*FLAGS, "--replace")
    node.start()
    node._flags = FLAGS
    message = re.compile("has the state as of|installed a snapshot from")
    eventually("it has installed a snapshot", lambda: message.search(node.log_path.read_text()))


def protocols(cluster: Cluster) -> set[int]:
    """Return the cluster protocol versions that the nodes report."""
    return {status_of(node)["protocol_version"] for node in cluster.nodes}


def status_of(node: NodeProcess) -> dict[str, int]:
    """Return the status of a running node."""
    return eventually(f"{node.node_id} responds", node.status)
