"""Opens and counts the sessions of a real cluster."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.waiting import eventually

if TYPE_CHECKING:
    from tests.support.cluster.processes import Cluster, NodeProcess


def open_session(node: NodeProcess, ttl_seconds: float = 3600) -> str:
    """Open a session and return its ID."""
    request_body = json.dumps({"ttl_seconds": ttl_seconds}).encode()

    def try_open() -> str | None:
        code, _, body = node.request("POST", "/sessions", request_body)
        document = json.loads(body)
        if code == 503 and document["code"] == "upgrade_in_progress":
            return None  # the cluster has just been bootstrapped
        assert code == 201, document
        return str(document["session"])

    return eventually("sessions can be opened", try_open)


def sessions(cluster: Cluster) -> list[int]:
    """Return each node's number of sessions."""
    return [status["sessions"] for node in cluster.nodes if (status := node.status())]
