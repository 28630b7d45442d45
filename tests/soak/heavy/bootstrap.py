"""Clients that write before the cluster has formed. The first acknowledged write must survive."""

from __future__ import annotations

import http.client
import queue
import threading
import time
from collections.abc import Sequence
from contextlib import suppress

from tests.soak.hosts import HANG_TIMEOUT_SECONDS
from tests.support.cluster.processes import NodeProcess
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import POLL_SECONDS

RETRY_SECONDS = 0.005
REQUEST_TIMEOUT_SECONDS = 6.0
MAX_RECOVERY_SECONDS = 20.0


def bootstrap(nodes: Sequence[NodeProcess]) -> list[str]:
    """Start the nodes, kill the first that acknowledges a write, and read that from the others.

    Restarts the killed node, and returns the violations.
    """
    acknowledged: queue.SimpleQueue[NodeProcess] = queue.SimpleQueue()
    stopped = threading.Event()

    def write(node: NodeProcess) -> None:
        while not stopped.wait(RETRY_SECONDS):
            if _status_of(node, "PUT", f"/kv/first/{node.node_id}") == 200:
                acknowledged.put(node)
                return

    writers = [threading.Thread(target=write, args=[node], daemon=True) for node in nodes]
    for node, writer in zip(nodes, writers, strict=True):
        writer.start()
        node.start()
    try:
        first = acknowledged.get(timeout=HANG_TIMEOUT_SECONDS)
    except queue.Empty:
        raise AssertionError("no node of the new cluster acknowledged a write") from None
    finally:
        stopped.set()
    first.kill()
    violations = check_survivors([node for node in nodes if node is not first], first.node_id)
    for writer in writers:
        writer.join()
    first.start()
    return violations


def check_survivors(survivors: Sequence[NodeProcess], killed: str) -> list[str]:
    """The other nodes elect a leader and return the key that the killed node acknowledged."""
    with Stopwatch() as stopwatch:
        while stopwatch.seconds < MAX_RECOVERY_SECONDS:
            statuses = {_status_of(node, "GET", f"/kv/first/{killed}") for node in survivors}
            if 404 in statuses:
                return [f"bootstrap: the write that {killed} acknowledged is lost"]
            if statuses == {200}:
                return []
            time.sleep(POLL_SECONDS)
    return [f"bootstrap: {killed} acknowledged a write, but the others cannot serve it alone"]


def _status_of(node: NodeProcess, method: str, path: str) -> int | None:
    with suppress(OSError, http.client.HTTPException):
        return node.request(method, path, timeout=REQUEST_TIMEOUT_SECONDS)[0]
    return None
