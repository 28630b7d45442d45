"""Records traces of real clusters whose leaders are killed and paused."""

from __future__ import annotations

import itertools
import json
import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPException
from pathlib import Path
from typing import TYPE_CHECKING
from unittest import mock

from tests.cluster.processes import running_cluster
from tests.tla.traces import Step, Trace, completed

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.cluster.processes import NodeProcess

RECORDED_NODE = Path(__file__).with_name("recorded_node.py")
CLIENTS = 3
TIMEOUT_SECONDS = 6.0


def record(directory: Path, rounds: int, writes: int) -> Trace:
    """Kill and pause the leader of three nodes ``rounds`` times while clients write."""
    journals = directory / "journals"
    journals.mkdir()
    recorded = {"FILE_UNDER_TEST": str(RECORDED_NODE), "RECORD_INTO": str(journals)}
    # Frequent snapshots, so that a node that was down receives one.
    with (
        mock.patch.dict(os.environ, recorded),
        running_cluster(directory, 3, "--snapshot-entries", "40") as cluster,
    ):
        write(cluster.nodes, "first", writes)
        for number in range(rounds):
            leader = cluster.leader()
            others = [node for node in cluster.nodes if node is not leader]
            leader.kill()
            write(others, f"killed{number}", writes)
            leader.start()
            cluster.wait_until_healthy()
            leader = cluster.leader()
            others = [node for node in cluster.nodes if node is not leader]
            leader.pause()
            write(others, f"stopped{number}", writes)
            leader.resume()
            write(cluster.nodes, f"back{number}", writes)
        cluster.wait_until_caught_up()
    return read(journals)


def write(nodes: Sequence[NodeProcess], prefix: str, writes: int) -> None:
    """Have each client make ``writes`` writes, through any node that responds."""
    with ThreadPoolExecutor(CLIENTS) as clients:
        names = [f"{prefix}-{client}" for client in range(CLIENTS)]
        list(clients.map(partial(_write_some, nodes, writes), names))


def _write_some(nodes: Sequence[NodeProcess], writes: int, name: str) -> None:
    rotation = itertools.cycle(nodes)
    for number in range(writes):
        while not _is_written(next(rotation), f"/kv/{name}-{number}"):
            pass  # that node had no leader; try the next


def _is_written(node: NodeProcess, path: str) -> bool:
    try:
        return node.request("PUT", path, b"value", timeout=TIMEOUT_SECONDS)[0] == 200
    except (OSError, HTTPException):
        return False


def read(journals: Path) -> Trace:
    """Merge the journals of all processes by their shared monotonic clock."""
    written = [
        json.loads(line) for path in journals.iterdir() for line in path.read_text().splitlines()
    ]
    written.sort(key=lambda line: line[0])  # stable: each process's own order stays
    return completed(Step(by, action, fields) for _, by, action, fields in written)
